"""Test how `harness doctor` checks each node of a Ray cluster, with a real cluster on this machine."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("ray")
from ray.cluster_utils import Cluster

from harness.core.atomic_write import write_json
from harness.core.check_result import CheckResult
from harness.launch.doctor import node_probe
from harness.launch.doctor.cluster import check_ray_cluster
from harness.launch.doctor.machine import NodeCheckSettings, check_node
from harness.launch.doctor.packages import check_node_versions
from harness.launch.doctor.storage import open_folder_probe, reply_path
from harness.launch.site import Site
from harness.launch.versions import package_versions
from tests.support.ray_settings import RAY_HEAD_OPTIONS

OWN = ["open files", "shared memory", "memory", "gpus"]
QUESTION = NodeCheckSettings(machine="cpu", scratch=None)


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """Return the address of a Ray cluster with two worker nodes and a head that executes no runs."""
    cluster = Cluster(initialize_head=True, head_node_args=RAY_HEAD_OPTIONS)
    cluster.add_node(num_cpus=1)
    cluster.add_node(num_cpus=1)
    yield cluster.address
    cluster.shutdown()


@pytest.mark.slow
@pytest.mark.ray
@pytest.mark.timeout(900)
def test_every_node_reports_its_findings(address: str, tmp_path: Path) -> None:
    """Check that every node reports its folders, limits and versions, that workers connect, and that no file stays."""
    here = Site(home=tmp_path / "home", data=tmp_path / "data", tracking_uri="", ray_address=address)
    cluster = check_ray_cluster(here, replace(QUESTION, scratch=tmp_path / "scratch"))
    told = {one.name: one for one in cluster.results}
    on_nodes = ["HARNESS_HOME", "HARNESS_DATA", *OWN, "HARNESS_SCRATCH", "versions"]
    assert list(told) == ["ray", *on_nodes, "network"]
    assert re.fullmatch(
        r"all-reduce of 2 processes on 2 nodes: \S+ GB/s, latency \d+ us, over TCP", told["network"].found
    )
    assert {one.state for one in cluster.results} <= {"ok", "warn"}, cluster.results
    assert f" at {address}: 3 nodes, 2 CPU, " in told["ray"].found
    for name in on_nodes:
        seen = [one.node for one in cluster.results if one.name == name]
        assert len(seen) == len(set(seen)) == 3, "the nodes must have different names"
    assert sorted(one.get("CPU", 0) for one in cluster.resources) == [0, 1, 1]
    assert list(tmp_path.iterdir()) == []


def test_a_read_only_folder_is_reported_once(tmp_path: Path) -> None:
    """Check that a folder that cannot be written on this machine is reported once, not by every node."""
    (tmp_path / "file").write_text("")
    entered = node_probe.run_in_thread(open_folder_probe("HARNESS_HOME", tmp_path / "file").__enter__)
    found = node_probe._await_probe("HARNESS_HOME", tmp_path, entered)
    assert isinstance(found, CheckResult)
    assert (found.state, "cannot be written (Not a directory)" in found.found) == ("fail", True)


def test_partly_shared_storage_is_detected(tmp_path: Path) -> None:
    """Check that storage that is only partly shared is detected.

    The test deletes the file that one node has written. The test also pretends that two nodes have created the same
    file, which is impossible on shared storage.
    """
    nodes = {"one": "1", "two": "2", "three": "3"}
    with open_folder_probe("HARNESS_HOME", tmp_path) as place:
        answers = {
            name: check_node(QUESTION, [place], package_versions(), name, number) for name, number in nodes.items()
        }
        assert list(node_probe._check_replies(place, answers, nodes)) == []
        reply_path(place, "3").unlink()
        write_json(reply_path(place, "2"), {"token": place.token, "first": True})
        lost, twice = node_probe._check_replies(place, answers, nodes)
    assert (lost.node, lost.state, "cannot be read here" in lost.found) == ("three", "fail", True)
    assert (twice.state, "one, two each created the same file" in twice.found) == ("fail", True)


def test_other_versions_on_a_node_are_a_failure() -> None:
    """Check that a node with another version of torch or Ray is reported as a failure that names both versions."""
    ours = package_versions()
    assert ours["torch"]
    assert check_node_versions(ours).state == "ok"
    found = check_node_versions({**ours, "torch": "2.0", "ray": "1.0"})
    assert (found.state, found.found) == (
        "fail",
        f"torch {ours['torch']} instead of 2.0 and ray {ours['ray']} instead of 1.0",
    )


def node(host: str, number: str, alive: bool = True) -> dict[str, Any]:
    """Return the description of a node in Ray's format."""
    return {"NodeManagerHostname": host, "NodeID": number, "Alive": alive, "Resources": {"CPU": 8.0} if alive else {}}


def test_how_nodes_are_named() -> None:
    """Check that nodes are named by host, with a part of the node id if a host has several nodes."""
    assert node_probe._node_ids_by_name([node("a", "0123456789"), node("b", "1"), node("b", "2")]) == {
        "a": "0123456789",
        "b-1": "1",
        "b-2": "2",
    }


def test_machines_that_left_are_named() -> None:
    """Check that machines that left the cluster are named, but not those that have come back."""
    found = node_probe._check_cluster_size("head:6379", [node("a", "1"), node("a", "0", False), node("b", "2", False)])
    assert (found.state, found.found.endswith("1 node, 8 CPU, 0 GPU; gone: b")) == ("warn", True)
    assert node_probe._check_cluster_size("head:6379", [node("a", "1"), node("a", "0", False)]).state == "ok"


def test_findings_are_grouped_by_name() -> None:
    """Check that results are grouped by the name of the check, in the order in which the names first appear."""
    told = [
        replace(found, node=name)
        for name in "ab"
        for found in (node_probe.ok_result("memory", ""), node_probe.ok_result("gpus", ""))
    ]
    assert [(one.name, one.node) for one in node_probe._group_by_check(told)] == [
        ("memory", "a"),
        ("memory", "b"),
        ("gpus", "a"),
        ("gpus", "b"),
    ]


def test_an_answer_has_all_findings_of_a_node(tmp_path: Path) -> None:
    """Check that a node reports the results of all checks, including that of HARNESS_SCRATCH if this folder is set."""
    told = check_node(replace(QUESTION, scratch=tmp_path), [], package_versions(), "node-7", "7")
    assert [one.name for one in told] == [*OWN, "HARNESS_SCRATCH", "versions"]
    assert {one.node for one in told} == {"node-7"}
    assert list(tmp_path.iterdir()) == []
