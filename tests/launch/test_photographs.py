"""Check the predicted disk space and CPU cores for datasets of photographs against docs/notes/speed.md."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.launch.cost_model import SPEED_WITHOUT_FFCV, MachineSpeeds, read_network_costs
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, make_plan
from harness.tracking.runs_folder import RunsFolder


def plan_of(runs: RunsFolder, profile: str) -> Plan:
    """Return a plan of Table 5b on H100s in which no run has finished."""
    return make_plan([expand_table("5b", profile, seeds=1)], runs, MachineSpeeds(find_machine("h100", "test")))


def test_imagenet_on_h100s(runs: RunsFolder) -> None:
    """Check disk space and CPU cores per GPU for ImageNet on H100s.

    For BYOL on an H100, docs/notes/speed.md predicts 2,426 images/s, and the plan expects 0.85 of that. To load the
    images for one H100, BYOL needs 3.2 CPU cores, each of which prepares 660 images/s. SimCLR, which has no target
    network, processes a third more images; the plan reports the number of cores that SimCLR needs.
    """
    plan = plan_of(runs, "imagenet")
    byol = plan.runs[0].images_per_s
    assert byol == pytest.approx(0.85 * 2426, rel=0.02)
    original, *smaller = plan.dataset_footprints()
    assert original.dataset == "imagenet"
    assert original.cores_a_gpu == pytest.approx(4 / 3 * byol / 660, rel=0.02)
    assert original.disk_bytes == pytest.approx(150e9, rel=0.01)
    disks = [one.disk_bytes for one in (original, *smaller)]
    cores = [one.cores_a_gpu for one in (original, *smaller)]
    assert (disks, cores) == (sorted(disks, reverse=True), sorted(cores, reverse=True))


def test_a_plan_without_ffcv_needs_more_cores_and_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HARNESS_HOME", str(tmp_path))
    cores = []
    for installed in ({"ffcv": True}, {}):
        monkeypatch.setattr("harness.study.plans.find_spec", installed.get)
        assert main(["plan", "5b", "--profile", "imagenet", "--seeds", "1", "--gpu", "h100"]) == 0
        printed = capsys.readouterr().out
        assert ("FFCV" in printed) == (not installed)
        cores.append(float(re.findall(r"imagenet-500px +\d+ +([\d.]+)", printed)[0]))
    assert cores[0] / cores[1] == pytest.approx(SPEED_WITHOUT_FFCV, rel=0.03)


def test_a_slower_loader_takes_more_hours(runs: RunsFolder) -> None:
    fast = plan_of(runs, "imagenet")
    slow = make_plan(fast.expansions, runs, MachineSpeeds(fast.speeds.machine, loader_speed=0.5))
    assert slow.runs[0].cost.loader_hours == 2 * fast.runs[0].cost.loader_hours > 0


def test_datasets_in_memory_are_not_listed(runs: RunsFolder) -> None:
    """Check that the plan lists no disk space or CPU cores for the digits dataset, which fits in memory."""
    assert read_network_costs().photographs
    assert plan_of(runs, "laptop").dataset_footprints() == []
