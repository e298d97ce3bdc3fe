"""List the checks of `harness doctor`, except the check of MLflow, in the order in which they are reported."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.core.check_result import CheckResult, ok_result, warn_result
from harness.core.errors import UserError
from harness.launch.doctor.checkout import check_checkout
from harness.launch.doctor.cluster import (
    PROBE_TIMEOUT_S,
    ClusterReport,
    check_local_ray,
    check_ray_cluster,
    check_runs_fit,
)
from harness.launch.doctor.datasets import check_datasets
from harness.launch.doctor.decoder import check_decoder
from harness.launch.doctor.free_space import check_free_space
from harness.launch.doctor.machine import NodeCheckSettings, local_checks
from harness.launch.doctor.packages import SETUP_REMEDY, check_packages, check_python_version
from harness.launch.doctor.runner import CHECK_TIMEOUT_S, Check, run_in_thread
from harness.launch.doctor.storage import STORAGE_REMEDY, check_local_folder
from harness.launch.doctor.throughput import THROUGHPUT_CHECK, RequiredThroughput, check_throughput, required_throughput
from harness.launch.plan import Plan
from harness.launch.site import Site


def list_checks(plan: Future[Plan], machine: str, counted: Collection[str], site: Site) -> list[Check]:
    """Return all checks for the runs in a plan, except the check of MLflow.

    `machine` is the type of GPU or CPU for which the runs are planned. `counted` contains the datasets whose images
    are counted in Table 10.
    """
    scratch = Path(site.scratch) if site.scratch else None
    settings = NodeCheckSettings(machine=machine, scratch=scratch)
    return [
        Check("python", check_python_version, SETUP_REMEDY),
        Check("packages", check_packages, SETUP_REMEDY),
        Check("images", check_decoder, SETUP_REMEDY),
        Check("checkout", check_checkout, "check whether `git status` responds"),
        *_node_checks(settings, plan, site),
        Check("runs", lambda: _check_run_states(plan.result()), STORAGE_REMEDY),
        Check("disk", lambda: check_free_space(plan.result(), site), STORAGE_REMEDY),
        Check("datasets", lambda: check_datasets(plan.result(), counted, site), STORAGE_REMEDY),
    ]


def _node_checks(settings: NodeCheckSettings, plan: Future[Plan], site: Site) -> list[Check]:
    """Return the checks of every node of the Ray cluster; if no cluster is set, return the checks of this machine."""
    remedy = "check the cluster with `ray status`"
    if site.is_local:
        folders = {"HARNESS_HOME": site.home, "HARNESS_DATA": site.data}
        storage = [
            Check(name, partial(check_local_folder, name, folder), STORAGE_REMEDY) for name, folder in folders.items()
        ]
        report: Future[ClusterReport] = run_in_thread(check_local_ray)
        throughput = Check(THROUGHPUT_CHECK, lambda: check_throughput(_throughput_if_known(plan, site)), STORAGE_REMEDY)
        ray = Check("ray", lambda: report.result().results, SETUP_REMEDY)
        first = [*storage, *local_checks(settings, cluster=False), throughput, ray]
        seconds = CHECK_TIMEOUT_S
    else:
        seconds = PROBE_TIMEOUT_S + CHECK_TIMEOUT_S
        report = run_in_thread(
            lambda: check_ray_cluster(site, replace(settings, throughput=_throughput_if_known(plan, site)))
        )
        first = [Check("ray", lambda: report.result().results, remedy, seconds)]
    return [
        *first,
        Check("room", lambda: check_runs_fit(plan.result(), site, report.result().resources), remedy, seconds),
    ]


def _throughput_if_known(plan: Future[Plan], site: Site) -> RequiredThroughput | None:
    """Return how many images per second training needs.

    Return None if the plan or the prepared dataset is missing; other checks report this problem.
    """
    try:
        return required_throughput(plan.result(), site)
    except UserError:
        return None


def _check_run_states(plan: Plan) -> CheckResult:
    """Report how many runs are finished, missing, and in each other state."""
    states = Counter(run.status for run in plan.runs)
    summary = ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none requested"
    if states["unreadable"]:
        remedy = "`harness status tables` lists the unreadable runs; delete their folders to run them again"
        return warn_result("runs", summary, remedy)
    return ok_result("runs", summary)
