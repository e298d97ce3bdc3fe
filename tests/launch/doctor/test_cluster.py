"""Test how `harness doctor` checks Ray: whether runs fit on its nodes, and what happens if Ray does not answer."""

from __future__ import annotations

import pickle
import socket
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expanded_table import ExpandedTable
from harness.core.check_result import CheckResult
from harness.launch.doctor import cluster
from harness.launch.doctor.cluster import check_local_ray, check_ray_cluster, check_runs_fit
from harness.launch.doctor.machine import NodeCheckSettings
from harness.launch.machines import find_machine
from harness.launch.plan import Plan
from harness.launch.site import Site

QUESTION = NodeCheckSettings(machine="cpu", scratch=None)
IMPATIENT = "from harness.launch.doctor import node_probe as probe; probe.CONNECT_TIMEOUT_S = 2; probe.main()"


@pytest.fixture
def here(tmp_path: Path) -> Site:
    """Return the settings of a machine, with folders that do not exist yet."""
    return Site(home=tmp_path / "home", data=tmp_path / "data", tracking_uri="")


@pytest.fixture
def plan(planned: Callable[..., Plan], two_cells: ExpandedTable) -> Plan:
    """Return a plan of five runs."""
    return planned(two_cells)


def test_runs_that_fit_on_no_node_are_reported(plan: Plan, here: Site) -> None:
    """Check that `harness doctor` reports runs that fit on no node, by the same calculation as a sweep."""
    has = [{"CPU": 2.0}]
    assert (check_runs_fit(plan, here, has).state, check_runs_fit(plan, here, has).found) == (
        "ok",
        "every run fits: 1 x (1 CPU, 0 GPU)",
    )
    found = check_runs_fit(plan, replace(here, threads=64), has)
    assert (found.state, found.remedy) == ("fail", "lower HARNESS_WORKERS or HARNESS_THREADS")
    assert "1 worker of 64 CPU, but Ray's nodes have 2 CPU: room for 0" in found.found
    assert check_runs_fit(plan, here, [{"CPU": 8.0, "GPU": 4.0}]).found == "every run fits: 1 x (2 CPU, 1 GPU)"


def test_a_login_node_without_a_gpu(plan: Plan, here: Site) -> None:
    """Check that a login node without a GPU gives a warning rather than "every run fits"."""
    planned = replace(plan, speeds=replace(plan.speeds, machine=find_machine("a100", "here")))
    found = check_runs_fit(planned, here, [{"CPU": 4.0}])
    assert (found.state, "no GPU found" in found.found) == ("warn", True)


def test_plans_without_runs_and_clusters_without_nodes(plan: Plan, here: Site) -> None:
    """Check that a plan without runs fits on any cluster, and that runs do not fit if the cluster has no nodes."""
    assert check_runs_fit(replace(plan, runs=()), here, []).state == "ok"
    assert check_runs_fit(plan, here, []).state == "fail"


@pytest.mark.ray
def test_the_resources_of_a_local_ray() -> None:
    """Check that `harness doctor` reports the CPUs of this machine if a sweep would start Ray here."""
    found = check_local_ray()
    assert [one.state for one in found.results] == ["ok"]
    assert found.resources[0]["CPU"] >= 1


@pytest.mark.slow
@pytest.mark.ray
def test_an_address_without_ray(here: Site) -> None:
    """Check the reported problem and remedy if no Ray listens at RAY_ADDRESS."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{free.getsockname()[1]}"
        seen = check_ray_cluster(replace(here, ray_address=address), QUESTION)
    (found,) = seen.results
    assert (found.name, found.state, seen.resources) == ("ray", "fail", [])
    assert f"RAY_ADDRESS={address}: no Ray answers there" in found.found
    assert "unset RAY_ADDRESS" in found.remedy


@pytest.mark.slow
@pytest.mark.ray
def test_an_address_that_never_answers(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a connection that is accepted but never answered ends after the timeout.

    Ray would wait for an answer for minutes, so `harness doctor` connects in a separate process, which is
    killed after a timeout. The test shortens the timeout of 30 s to 2 s.
    """
    monkeypatch.setattr(cluster, "PROBE_COMMAND", [sys.executable, "-c", IMPATIENT])
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        seen = check_ray_cluster(replace(here, ray_address=f"127.0.0.1:{silent.getsockname()[1]}"), QUESTION)
    (found,) = seen.results
    assert (found.state, "the port is open, but Ray does not respond" in found.found) == ("fail", True)


def test_the_error_of_a_failed_visit(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the error message quotes the last line of output if the process that checks the nodes fails."""
    monkeypatch.setattr(cluster, "PROBE_COMMAND", [sys.executable, "-c", "raise SystemExit('out of luck')"])
    with pytest.raises(Exception, match="checking the nodes failed with exit code 1: out of luck"):
        check_ray_cluster(replace(here, ray_address="head:6379"), QUESTION)


def test_findings_are_read_back(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the results of checks in a separate process are passed to the main process unchanged."""
    finding = CheckResult(name="gpus", state="warn", found="none", remedy="a cluster", node="node-1")
    told = pickle.dumps(cluster.ClusterReport(resources=[{"CPU": 4.0}], results=[finding]))
    monkeypatch.setattr(
        cluster, "PROBE_COMMAND", [sys.executable, "-c", f"import sys; sys.stdout.buffer.write({told!r})"]
    )
    seen = check_ray_cluster(replace(here, ray_address="head:6379"), QUESTION)
    assert seen.results == [finding]
    assert seen.resources == [{"CPU": 4.0}]


def test_threads_that_leave_gpus_idle_are_reported(plan: Plan, here: Site) -> None:
    """Check that 12 threads on nodes with 94 cores and 8 GPUs give a warning, because only seven workers fit there."""
    nodes = [{"CPU": 94.0, "GPU": 8.0}, {"CPU": 94.0, "GPU": 8.0}, {"CPU": 0.0}]
    found = check_runs_fit(plan, replace(here, threads=12), nodes)
    assert (found.state, "no cores are left for 2 of 16 GPUs" in found.found) == ("warn", True)
    assert [check_runs_fit(plan, replace(here, threads=count), nodes).state for count in (11, None)] == ["ok", "ok"]
