"""Check the Ray cluster that runs would use, starting Ray locally if needed. This is a subprocess of checks.py."""

import json
import os
import pickle
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from functools import partial
from typing import Literal

import ray
import torch

from harness.core.devices import COMPILER_REMEDY, find_missing_compiler, require_gpu
from harness.core.errors import ConfigError
from harness.core.text import format_bytes, pluralize
from harness.execution.compiled_runs import MOST_EAGER_HOURS
from harness.launch.doctor.check_result import CheckResult, explain_error
from harness.launch.doctor.loader import check_loader
from harness.launch.doctor.network import check_network
from harness.launch.doctor.scratch import check_scratch
from harness.launch.doctor.storage import check_storage
from harness.launch.doctor.workers import Worker, ask_workers, merge_nodes, start_workers
from harness.launch.ray_cluster import (
    Node,
    check_resources_fit,
    connect_to_ray,
    describe_idle_gpus,
    inspect_nodes,
)
from harness.planning.gpus import (
    Resources,
    describe_lack_of_memory,
    list_compile_checks,
    predict_resources,
    summarize_gpus,
)
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.planning.starvation import describe_little_host_memory
from harness.specs.datasets import find_prepared_datasets

MIN_FREE_FRACTION = 0.8  # a GPU with less free memory is assumed to be in use by another process


def main() -> None:
    """Read the plan and the site from stdin, and write one line per result to the file descriptor in argv[1]."""
    plan, site = pickle.load(sys.stdin.buffer)  # noqa: S301  # written by our own process
    find_prepared_datasets(site.data)  # registers the plan's custom datasets in this new process
    pipe = int(sys.argv[1])
    os.set_inheritable(pipe, False)  # the processes of a local Ray must not keep it open
    with os.fdopen(pipe, "w") as output:
        for result in check_cluster(plan, site):
            print(json.dumps(asdict(result)), file=output, flush=True)


def check_cluster(plan: Plan, site: Site) -> Iterator[CheckResult]:
    try:
        with connect_to_ray(site.ray_address):
            nodes, faults = inspect_nodes(site.is_local, tests_gpus=False)  # `check_gpus` tests every GPU
            for fault in faults.values():
                yield CheckResult("fail", "ray", "", fault.problem, fault.remedy or "")
            yield check_ray()
            if nodes:
                yield check_runs_fit(plan, site, list(nodes.values()))
            workers = start_workers(site.threads)
            gpus = check_gpus(workers)
            yield from gpus
            yield from check_compiler(workers, plan, site)
            storage = check_storage(workers, site)
            yield from storage
            if not any(result.state == "fail" for result in storage):
                scratch, copying_hosts = check_scratch(workers, plan, site)
                yield from scratch
                yield from check_loader(workers, plan, site, copying_hosts)
            # NCCL would hang on a broken GPU, and on a busy GPU its buffers could take memory that a run needs.
            if all(result.state == "ok" for result in gpus):
                yield from check_network(workers)
    except ConfigError as error:
        yield explain_error("ray", "", error, "start the cluster, or unset RAY_ADDRESS to use this machine")


def check_ray() -> CheckResult:
    """Report the cluster's size and lost nodes."""
    alive = [node["NodeManagerHostname"] for node in ray.nodes() if node["Alive"]]
    cores = int(ray.cluster_resources().get("CPU", 0))
    gpus = int(ray.cluster_resources().get("GPU", 0))
    found = f"{pluralize(len(alive), 'node')}, {pluralize(cores, 'core')}, {pluralize(gpus, 'GPU')}"
    lost = {node["NodeManagerHostname"] for node in ray.nodes()} - set(alive)  # Ray drops a node that hangs
    if lost:
        remedy = "restart Ray on the lost nodes, or continue without them"
        return CheckResult("warn", "ray", "", f"{found}; lost: {', '.join(sorted(lost))}", remedy)
    return CheckResult("ok", "ray", "", found)


def check_runs_fit(plan: Plan, site: Site, nodes: Sequence[Node]) -> CheckResult:
    """Check that the cluster has the cores, GPUs and GPU memory for each missing run."""
    try:
        gpus = summarize_gpus(nodes)
        resources = predict_resources(plan, site, gpus)
        check_resources_fit(nodes, resources.values())
    except ConfigError as error:
        return explain_error("runs", "", error, "request more GPUs, or check HARNESS_DEVICES and HARNESS_THREADS")
    if plan.speeds.machine.memory_gb and not gpus.count:
        remedy = "set RAY_ADDRESS to a cluster with GPUs, or submit a job (docs/cluster.md)"
        return CheckResult("warn", "runs", "", "the profile is meant for GPUs, but the Ray cluster has none", remedy)
    if warning := describe_lack_of_memory(plan, resources, gpus.memory_gb):
        return CheckResult("warn", "runs", "", warning, "if the run does not fit, increase HARNESS_DEVICES")
    if idle := describe_idle_gpus(nodes, site.threads):
        problem, remedy = idle
        return CheckResult("warn", "runs", "", problem, remedy)
    if plan.speeds.machine.memory_gb and (lack := describe_little_host_memory(nodes)):
        problem, remedy = lack
        return CheckResult("warn", "runs", "", problem, remedy)
    return CheckResult("ok", "runs", "", f"{len(plan.missing)} to do, and each fits on the cluster")


def check_gpus(workers: Sequence[Worker]) -> list[CheckResult]:
    """Check that torch can compute on each GPU, and that nothing else fills its memory."""
    calls = {worker: partial(_try_gpu, worker.gpu) for worker in workers if worker.gpu is not None}
    answers, results = ask_workers(calls, "gpus", "check the GPU with `nvidia-smi` on that node")
    for worker, (name, free, total) in answers.items():
        if free < MIN_FREE_FRACTION * total:
            found = f"GPU {worker.gpu} has only {format_bytes(free)} of {format_bytes(total)} free"
            results.append(CheckResult("warn", "gpus", worker.host, found, "`nvidia-smi` shows what is using it"))
        else:
            results.append(CheckResult("ok", "gpus", worker.host, f"{name}, {format_bytes(total)}"))
    return merge_nodes(results)


def _try_gpu(number: int) -> tuple[str, int, int]:
    """Test a GPU and make it the current device; return its name, and its free and total bytes."""
    require_gpu(f"cuda:{number}")
    torch.cuda.set_device(number)
    free, total = torch.cuda.mem_get_info()
    return torch.cuda.get_device_name(), free, total


def check_compiler(workers: Sequence[Worker], plan: Plan, site: Site) -> list[CheckResult]:
    """Check that each node with GPUs has what torch.compile needs; only short work can continue without it."""
    on_one_gpu = {run.key: Resources(workers=1, cpus=1, gpu=1.0) for run in plan.missing}
    compiled_hours = list_compile_checks(plan, on_one_gpu)
    if not compiled_hours or site.compiles is False:
        return []
    is_required = site.compiles or sum(compiled_hours.values()) > MOST_EAGER_HOURS
    state: Literal["fail", "warn"] = "fail" if is_required else "warn"
    remedy = f"{COMPILER_REMEDY}, or set HARNESS_COMPILE=0 to accept slower runs"
    calls = {worker: find_missing_compiler for worker in workers if worker.gpu == 0}
    answers, results = ask_workers(calls, "compile", remedy)
    for worker, missing in answers.items():
        if missing:
            results.append(CheckResult(state, "compile", worker.host, f"torch.compile lacks {missing}", remedy))
        else:
            results.append(CheckResult("ok", "compile", worker.host, "found a C compiler and Python.h"))
    return merge_nodes(results)


if __name__ == "__main__":
    main()
