"""Check the machines that runs will use: this one, or the nodes of the Ray cluster at RAY_ADDRESS."""

from __future__ import annotations

import importlib.metadata
import pickle
import signal
import subprocess
import sys
from dataclasses import dataclass

from harness.core.check_result import CheckResult, error_result, fail_result, ok_result, warn_result
from harness.core.errors import ConfigError
from harness.core.parallel_map import usable_cores
from harness.launch.capacity import check_demands_fit, describe_idle_gpus
from harness.launch.doctor.machine import NodeCheckSettings
from harness.launch.doctor.packages import SETUP_REMEDY
from harness.launch.gpus import extra_gpu_resources, list_local_gpus, predict_resources, summarize_gpus
from harness.launch.plan import Plan
from harness.launch.site import Site

PROBE_COMMAND = [sys.executable, "-m", "harness.launch.doctor.node_probe"]
PROBE_TIMEOUT_S = 360.0  # a time limit in seconds, longer than all time limits in node_probe.py together

NodeResources = list[dict[str, float]]


@dataclass(frozen=True, kw_only=True)
class ClusterReport:
    """The results of the checks of a cluster, and the resources of its nodes.

    `resources` is empty if the cluster does not answer.
    """

    resources: NodeResources
    results: list[CheckResult]


def check_ray_cluster(site: Site, settings: NodeCheckSettings) -> ClusterReport:
    """Check the nodes of a cluster from a separate process, because a connection to Ray may hang for ever."""
    folders = {"HARNESS_HOME": site.home, "HARNESS_DATA": site.data}
    request = pickle.dumps((site.ray_address, folders, settings))
    process = subprocess.run(PROBE_COMMAND, input=request, capture_output=True, timeout=PROBE_TIMEOUT_S, check=False)
    if process.returncode == -signal.SIGALRM:
        summary = f"RAY_ADDRESS={site.ray_address}: the port is open, but Ray does not respond"
        return ClusterReport(resources=[], results=[fail_result("ray", summary, "check Ray's head node")])
    if process.returncode:
        last_line = (process.stderr.decode(errors="replace").strip() or "no output").splitlines()[-1]
        raise ConfigError(f"checking the nodes failed with exit code {process.returncode}: {last_line}")
    cluster: ClusterReport = pickle.loads(process.stdout)  # noqa: S301  # written by our own process
    return cluster


def check_local_ray() -> ClusterReport:
    """Check this machine, on which a sweep would start a local Ray cluster."""
    try:
        version = importlib.metadata.version("ray")
    except importlib.metadata.PackageNotFoundError:
        return ClusterReport(resources=[], results=[fail_result("ray", "Ray is not installed", SETUP_REMEDY)])
    gpus = list_local_gpus()
    resources = {"CPU": float(usable_cores()), "GPU": float(len(gpus))} | extra_gpu_resources(gpus)
    summary = f"Ray {version}; a sweep starts a local Ray with {resources['CPU']:g} CPU and {resources['GPU']:g} GPU"
    return ClusterReport(resources=[resources], results=[ok_result("ray", summary)])


def check_runs_fit(plan: Plan, site: Site, resources: NodeResources) -> CheckResult:
    """Check that every unfinished run fits on the nodes."""
    if not plan.missing:
        return ok_result("room", "nothing is left to run")
    if not resources:
        return fail_result("room", "the resources of the nodes are unknown", "fix the problem reported for ray")
    try:
        demanded = set(predict_resources(plan, site, summarize_gpus(resources)).values())
        check_demands_fit(resources, demanded)
    except ConfigError as error:
        return error_result("room", error, "check HARNESS_WORKERS and HARNESS_THREADS")
    machine = plan.speeds.machine
    if machine.memory_gb and not any(node.get("GPU") for node in resources):
        summary = f"no GPU found, but the profile is planned for {machine.device} GPUs: runs would train on CPUs"
        return warn_result("room", summary, "set RAY_ADDRESS to a cluster with GPUs, or submit a job (docs/slurm.md)")
    if idle := describe_idle_gpus(resources, site.threads):
        return warn_result("room", *idle)
    each = " or ".join(sorted(f"{demand.workers} x ({demand.cpus:g} CPU, {demand.gpu:g} GPU)" for demand in demanded))
    return ok_result("room", f"every run fits: {each}")
