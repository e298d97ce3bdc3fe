"""Test how `harness doctor` checks free disk space, with plans that exceed the space of this file system."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.config.expanded_table import ExpandedTable
from harness.launch.doctor import free_space as subject
from harness.launch.doctor.free_space import check_free_space
from harness.launch.plan import Plan
from harness.launch.site import Site


@pytest.fixture
def here(tmp_path: Path) -> Site:
    """Return the settings of a machine, with folders that do not exist yet."""
    return Site(home=tmp_path / "home", data=tmp_path / "home" / "data", tracking_uri="")


@pytest.fixture
def plan(planned: Callable[..., Plan], two_cells: ExpandedTable) -> Plan:
    """Return a plan of five runs."""
    return planned(two_cells)


def of_size(plan: Plan, each: float) -> Plan:
    """Return a copy of the plan in which the results of each run take `each` bytes of disk space."""
    costs = [replace(run.cost, temporary_bytes=0, kept_bytes=int(each)) for run in plan.runs]
    return replace(plan, runs=tuple(replace(run, cost=cost) for run, cost in zip(plan.runs, costs, strict=True)))


def test_too_little_space_for_all_runs_or_for_one(plan: Plan, here: Site, tmp_path: Path) -> None:
    """Check that too little space for all runs together gives a warning, and too little for a single run a failure."""
    room = os.statvfs(tmp_path)
    free = room.f_bavail * room.f_frsize
    assert [one.state for one in check_free_space(plan, here)] == ["ok"], "one file system must give one line"
    assert [one.state for one in check_free_space(of_size(plan, free / 4), here)] == ["warn"]
    (found,) = check_free_space(of_size(plan, free), here)
    assert (found.state, "`harness clean`" in found.remedy) == ("fail", True)
    assert "5 runs need " in found.found


def test_a_plan_without_runs(plan: Plan, here: Site) -> None:
    """Check that a plan without runs needs no disk space."""
    (found,) = check_free_space(replace(plan, runs=()), here)
    assert (found.state, "0 runs need 0 GB" in found.found) == ("ok", True)


def test_too_few_inodes(plan: Plan, here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a lack of inodes is reported as a failure, and that file systems that do not count inodes pass."""
    room = {"f_bavail": 10**9, "f_frsize": 4096, "f_favail": 99, "f_files": 1000}
    monkeypatch.setattr(subject.os, "statvfs", lambda _: SimpleNamespace(**room))
    (found,) = check_free_space(plan, here)
    assert (found.state, "only 99 of 100 files can be created" in found.found) == ("fail", True)
    room |= {"f_favail": 0, "f_files": 0}
    assert [one.state for one in check_free_space(plan, here)] == ["ok"]


@pytest.mark.skipif(not os.path.ismount("/dev/shm"), reason="there is no second file system")
def test_data_on_another_file_system(plan: Plan, here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that `harness doctor` has a separate line for the file system of datasets, and warns if it is full."""
    apart = replace(here, data=Path("/dev/shm/no-such-data"))
    assert [one.found.split()[0] for one in check_free_space(plan, apart)] == ["HARNESS_HOME", "HARNESS_DATA"]
    monkeypatch.setattr(subject, "SPARE_BYTES", 10**18)
    assert [one.state for one in check_free_space(replace(plan, runs=()), apart)] == ["fail", "warn"]
