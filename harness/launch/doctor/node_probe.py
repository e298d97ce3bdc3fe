"""Check every node of a running Ray cluster, in a separate process: `python -m harness.launch.doctor.node_probe`.

If Ray does not answer, a connection to it can block a process for minutes, so the nodes are checked in a process that
can be killed.
"""

from __future__ import annotations

import json
import os
import pickle
import signal
import sys
from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from harness.core.check_result import CheckResult, error_result, fail_result, ok_result, warn_result
from harness.core.errors import ConfigError
from harness.launch.doctor import network
from harness.launch.doctor.cluster import ClusterReport
from harness.launch.doctor.machine import NodeCheckSettings, check_node
from harness.launch.doctor.runner import run_in_thread
from harness.launch.doctor.storage import STORAGE_REMEDY, FolderProbe, open_folder_probe, reply_path, unwritable_result
from harness.launch.nodes import node_resources, pin_to_node

# importing harness.launch sets environment variables that Ray reads when it is imported
from harness.launch.ray_cluster import connect_to_ray
from harness.launch.versions import package_versions

# isort: split
import ray

CONNECT_TIMEOUT_S = 30
STORAGE_TIMEOUT_S = 15.0
GPU_TIMEOUT_S = 40.0  # seconds in which a worker must start and report the memory of its GPUs
NODE_TIMEOUT_S = 90.0  # seconds in which a worker must start and run its checks
ADDRESS_REMEDY = "start the cluster, or unset RAY_ADDRESS to use a local Ray; `ray status` on its head node shows more"

ResultsByNode = dict[str, list[CheckResult]]  # the results of the checks, for each node that answered


def main() -> None:
    """Read pickled arguments from stdin and write a pickled report to stdout; all other output goes to stderr."""
    out = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    address, folders, settings = pickle.load(sys.stdin.buffer)  # noqa: S301  # written by our own process
    resources_by_node: list[dict[str, float]] = []
    findings: list[CheckResult] = []
    signal.alarm(CONNECT_TIMEOUT_S)  # after this time, the system kills this process if Ray does not answer
    try:
        with connect_to_ray(address):
            signal.alarm(0)
            nodes = ray.nodes()
            resources_by_node = node_resources(GPU_TIMEOUT_S)
            findings.append(_check_cluster_size(address, nodes))
            findings += _group_by_check(
                _check_nodes(_node_ids_by_name([node for node in nodes if node["Alive"]]), settings, folders)
            )
            findings += _check_network([node for node in nodes if node["Alive"]])
    except ConfigError as error:
        findings.append(error_result("ray", error, ADDRESS_REMEDY))
    with out:
        pickle.dump(ClusterReport(resources=resources_by_node, results=findings), out)


def _check_cluster_size(address: str, nodes: list[dict[str, Any]]) -> CheckResult:
    """Report the size of the cluster, and the machines that have left it."""
    alive = [node for node in nodes if node["Alive"]]
    totals = {name: sum(node["Resources"].get(name, 0) for node in alive) for name in ("CPU", "GPU")}
    count = f"{len(alive)} node{'s' * (len(alive) != 1)}"
    summary = f"Ray {ray.__version__} at {address}: {count}, {totals['CPU']:g} CPU, {totals['GPU']:g} GPU"
    gone = {node["NodeManagerHostname"] for node in nodes} - {node["NodeManagerHostname"] for node in alive}
    if gone:
        return warn_result(
            "ray", f"{summary}; gone: {', '.join(sorted(gone))}", "restart them, or continue without them"
        )
    return ok_result("ray", summary)


def _check_network(nodes: list[dict[str, Any]]) -> list[CheckResult]:
    """Time all-reduces among all GPUs, or without GPUs among all nodes, if more than one node executes runs."""
    on_gpus = any(node["Resources"].get("GPU", 0) >= 1 for node in nodes)
    working = [node for node in nodes if node["Resources"].get("GPU" if on_gpus else "CPU", 0) >= 1]
    if len(working) < 2:
        return []
    places: list[tuple[str, int | None]] = [
        (node["NodeID"], gpu if on_gpus else None)
        for node in working
        for gpu in range(int(node["Resources"]["GPU"]) if on_gpus else 1)
    ]
    if on_gpus and ray.available_resources().get("GPU", 0) < len(places):  # NCCL's buffers could take a run's memory
        return [warn_result(network.NETWORK_CHECK, "not measured, because GPUs are in use", "check when they are free")]
    # These tasks reserve no GPU, so that each sees all GPUs of its node, like the workers of Ray Train.
    as_task = ray.remote(num_cpus=0, max_retries=0, max_calls=1)
    find_port, measure = as_task(network.find_free_port), as_task(network.measure_network)
    started = [find_port.options(scheduling_strategy=pin_to_node(places[0][0])).remote()]
    try:
        address = f"tcp://{working[0]['NodeManagerAddress']}:{ray.get(started[0], timeout=GPU_TIMEOUT_S)}"
        started = [
            measure.options(scheduling_strategy=pin_to_node(node)).remote(address, rank, len(places), gpu)
            for rank, (node, gpu) in enumerate(places)
        ]
        return [network.judge_network(ray.get(started, timeout=network.NETWORK_TIMEOUT_S), len(working), on_gpus)]
    except ray.exceptions.RayError as error:
        for reference in started:
            ray.cancel(reference, force=True)
        late = isinstance(error, ray.exceptions.GetTimeoutError)
        reason = "did not end in time" if late else f"failed: {str(error).strip().splitlines()[-1]}"
        remedy = network.NCCL_REMEDY if on_gpus else network.GLOO_REMEDY
        return [fail_result(network.NETWORK_CHECK, f"an all-reduce on {len(working)} nodes {reason}", remedy)]


def _node_ids_by_name(nodes: list[dict[str, Any]]) -> dict[str, str]:
    """Map host names to node ids; if a host has several nodes, a part of the node's id is added to its name."""
    hosts = Counter(node["NodeManagerHostname"] for node in nodes)
    return {
        (host if hosts[host := node["NodeManagerHostname"]] == 1 else f"{host}-{node['NodeID'][:6]}"): node["NodeID"]
        for node in nodes
    }


def _group_by_check(findings: Iterable[CheckResult]) -> list[CheckResult]:
    """Sort the results of all nodes so that results of the same check come one after the other."""
    results = list(findings)
    names = list(dict.fromkeys(result.name for result in results))
    return sorted(results, key=lambda result: names.index(result.name))


def _check_nodes(nodes: dict[str, str], settings: NodeCheckSettings, folders: dict[str, Path]) -> Iterator[CheckResult]:
    with ExitStack() as stack:
        opened = {
            name: run_in_thread(partial(stack.enter_context, open_folder_probe(name, at)))
            for name, at in folders.items()
        }
        probes: list[FolderProbe] = []
        for name, future in opened.items():
            outcome = _await_probe(name, folders[name], future)
            if isinstance(outcome, FolderProbe):
                probes.append(outcome)
            else:
                yield outcome
        answers = yield from _run_on_nodes(nodes, settings, probes)
        for probe in probes:
            yield from _check_replies(probe, answers, nodes)


def _await_probe(name: str, folder: Path, future: Future[FolderProbe]) -> FolderProbe | CheckResult:
    try:
        return future.result(STORAGE_TIMEOUT_S)
    except TimeoutError:
        return fail_result(name, f"{folder} did not answer here within {STORAGE_TIMEOUT_S:g} s", STORAGE_REMEDY)
    except OSError as error:
        return unwritable_result(name, folder, error)


def _run_on_nodes(
    nodes: dict[str, str], settings: NodeCheckSettings, probes: list[FolderProbe]
) -> Generator[CheckResult, None, ResultsByNode]:
    """Check all nodes at the same time and yield the results, with a failed check for each node that does not answer.

    Return the results of the nodes that have answered, by the name of the node.
    """
    # With max_calls=1, the worker process ends after the task, and so frees its GPU memory.
    task = ray.remote(num_cpus=0, max_retries=0, max_calls=1)(check_node)
    node_of, ours = {}, package_versions()
    for node, number in nodes.items():
        node_of[task.options(scheduling_strategy=pin_to_node(number)).remote(settings, probes, ours, node, number)] = (
            node
        )
    ready, late = ray.wait(list(node_of), num_returns=len(node_of), timeout=NODE_TIMEOUT_S)
    answers: ResultsByNode = {}
    for reference in ready:
        node = node_of[reference]
        try:
            answers[node] = ray.get(reference)
            yield from answers[node]
        except ray.exceptions.RayError as error:
            last_line = str(error).strip().splitlines()[-1]
            remedy = "set up the node like this machine: run `make setup` there, or share one .venv"
            yield replace(fail_result("node", f"the check could not run there: {last_line}", remedy), node=node)
    for reference in late:
        ray.cancel(reference, force=True)
        summary = f"did not answer within {NODE_TIMEOUT_S:g} s"
        yield replace(
            fail_result("node", summary, "check the load and Ray's logs on that node"), node=node_of[reference]
        )
    return answers


def _check_replies(probe: FolderProbe, answers: ResultsByNode, nodes: dict[str, str]) -> Iterator[CheckResult]:
    """Check that this machine can read what nodes wrote to a folder, and that no two nodes created the same file."""
    firsts = []
    for node, findings in answers.items():
        if any(summary.name == probe.name and summary.state == "fail" for summary in findings):
            continue  # this problem is already reported
        path = reply_path(probe, nodes[node])
        try:
            written = json.loads(path.read_text())
        except (OSError, ValueError) as error:
            summary = f"{probe.folder}: a file that the node wrote cannot be read here ({error})"
            yield replace(
                fail_result(probe.name, summary, f"mount the same storage at {probe.folder} everywhere"), node=node
            )
            continue
        firsts += [node] * bool(written["first"])
    if len(firsts) > 1:
        summary = f"{probe.folder}: {', '.join(firsts)} each created the same file"
        yield fail_result(
            probe.name, summary, "make O_EXCL work across nodes, or two sweeps could execute the same run"
        )


if __name__ == "__main__":
    main()
