"""Check the machines that runs will use: this one, or the nodes of the Ray cluster at RAY_ADDRESS."""

from __future__ import annotations

import importlib.metadata
import pickle
import signal
import subprocess
import sys
from dataclasses import dataclass

from harness.core.errors import CheckResult, ConfigError, fail, failed, ok, warn
from harness.core.parallel_map import cores
from harness.doctor.machine import NodeCheckSettings
from harness.doctor.packages import SETUP_REMEDY
from harness.planning.gpus import gpus_of, gpus_seen, reported_resources
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.scheduling.capacity import check_fits
from harness.scheduling.demand import demands

PROBE_COMMAND = [sys.executable, "-m", "harness.doctor.node_probe"]
PROBE_TIMEOUT_S = 180.0  # a time limit in seconds, longer than all time limits in node_probe.py together

NodeResources = list[dict[str, float]]


@dataclass(frozen=True, kw_only=True)
class ClusterReport:
    """The results of the checks of a cluster, and the resources of its nodes.

    `resources` is empty if the cluster does not answer.
    """

    resources: NodeResources
    findings: list[CheckResult]


def check_ray_cluster(site: Site, question: NodeCheckSettings) -> ClusterReport:
    """Check the nodes of a cluster from a separate process, because a connection to Ray may hang for ever."""
    folders = {"HARNESS_HOME": site.home, "HARNESS_DATA": site.data}
    request = pickle.dumps((site.ray_address, folders, question))
    ran = subprocess.run(PROBE_COMMAND, input=request, capture_output=True, timeout=PROBE_TIMEOUT_S, check=False)
    if ran.returncode == -signal.SIGALRM:
        found = f"RAY_ADDRESS={site.ray_address}: the port is open, but Ray does not respond"
        return ClusterReport(resources=[], findings=[fail("ray", found, "check Ray's head node")])
    if ran.returncode:
        last_line = (ran.stderr.decode(errors="replace").strip() or "no output").splitlines()[-1]
        raise ConfigError(f"checking the nodes failed with exit code {ran.returncode}: {last_line}")
    cluster: ClusterReport = pickle.loads(ran.stdout)  # noqa: S301  # written by our own process
    return cluster


def check_local_ray() -> ClusterReport:
    """Check this machine, on which a sweep would start a local Ray cluster."""
    try:
        version = importlib.metadata.version("ray")
    except importlib.metadata.PackageNotFoundError:
        return ClusterReport(resources=[], findings=[fail("ray", "Ray is not installed", SETUP_REMEDY)])
    seen = gpus_seen()
    has = {"CPU": float(cores()), "GPU": float(len(seen))} | reported_resources(seen)
    found = f"Ray {version}; a sweep starts a local Ray with {has['CPU']:g} CPU and {has['GPU']:g} GPU"
    return ClusterReport(resources=[has], findings=[ok("ray", found)])


def check_runs_fit(plan: Plan, site: Site, resources: NodeResources) -> CheckResult:
    """Check that every unfinished run fits on the nodes."""
    if not plan.missing:
        return ok("room", "nothing is left to run")
    if not resources:
        return fail("room", "the resources of the nodes are unknown", "fix the problem reported for ray")
    try:
        demanded = set(demands(plan, site, gpus_of(resources)).values())
        check_fits(resources, demanded)
    except ConfigError as error:
        return failed("room", error, "check HARNESS_WORKERS and HARNESS_THREADS")
    machine = plan.scale.machine
    if machine.memory_gb and not any(node.get("GPU") for node in resources):
        found = f"no GPU found, but the profile is planned for {machine.device} GPUs: runs would train on CPUs"
        return warn("room", found, "set RAY_ADDRESS to a cluster with GPUs, or submit a job (docs/slurm.md)")
    each = " or ".join(sorted(f"{one.workers} x ({one.cpus:g} CPU, {one.gpu:g} GPU)" for one in demanded))
    return ok("room", f"every run fits: {each}")
