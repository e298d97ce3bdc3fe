"""List the checks of `harness doctor`, except the check of MLflow, in the order in which they are reported."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.core.errors import CheckResult, UserError, ok, warn
from harness.doctor import feeding
from harness.doctor.checkout import checkout
from harness.doctor.cluster import SECONDS as VISITS_SECONDS
from harness.doctor.cluster import Cluster, alone, room, visited
from harness.doctor.datasets import datasets
from harness.doctor.decoder import decoder
from harness.doctor.free_space import free_space
from harness.doctor.machine import Question, own_checks
from harness.doctor.packages import SETUP, packages, python_version
from harness.doctor.runner import SECONDS, Check, run_in_thread
from harness.doctor.storage import STORAGE_REMEDY, keeps
from harness.planning.plan import Plan
from harness.planning.site import Site


def examination(plan: Future[Plan], machine: str, counted: Collection[str], site: Site) -> list[Check]:
    """Return all checks for the runs in a plan, except the check of MLflow.

    `machine` is the type of GPU or CPU for which the runs are planned. `counted` contains the datasets whose images
    are counted in Table 10.
    """
    scratch = Path(site.scratch) if site.scratch else None
    question = Question(machine=machine, scratch=scratch)
    return [
        Check("python", python_version, SETUP),
        Check("packages", packages, SETUP),
        Check("images", decoder, SETUP),
        Check("checkout", checkout, "check whether `git status` responds"),
        *_machines(question, plan, site),
        Check("runs", lambda: _runs(plan.result()), STORAGE_REMEDY),
        Check("disk", lambda: free_space(plan.result(), site), STORAGE_REMEDY),
        Check("datasets", lambda: datasets(plan.result(), counted, site), STORAGE_REMEDY),
    ]


def _machines(question: Question, plan: Future[Plan], site: Site) -> list[Check]:
    """Return the checks of every node of the Ray cluster; if no cluster is set, return the checks of this machine."""
    told = "check the cluster with `ray status`"
    if site.ray_address in (None, "local"):
        folders = {"HARNESS_HOME": site.home, "HARNESS_DATA": site.data}
        stored = [Check(name, partial(keeps, name, folder), STORAGE_REMEDY) for name, folder in folders.items()]
        found: Future[Cluster] = run_in_thread(alone)
        fed = Check(feeding.NAME, lambda: feeding.feeding(_appetite(plan, site)), STORAGE_REMEDY)
        ray = Check("ray", lambda: found.result().findings, SETUP)
        first = [*stored, *own_checks(question, cluster=False), fed, ray]
        seconds = SECONDS
    else:
        seconds = VISITS_SECONDS + SECONDS
        found = run_in_thread(lambda: visited(site, replace(question, appetite=_appetite(plan, site))))
        first = [Check("ray", lambda: found.result().findings, told, seconds)]
    return [*first, Check("room", lambda: room(plan.result(), site, found.result().resources), told, seconds)]


def _appetite(plan: Future[Plan], site: Site) -> feeding.Appetite | None:
    """Return how many images per second training needs.

    Return None if the plan or the prepared dataset is missing; other checks report this problem.
    """
    try:
        return feeding.appetite(plan.result(), site)
    except UserError:
        return None


def _runs(plan: Plan) -> CheckResult:
    """Report how many runs are finished, missing, and in each other state."""
    states = Counter(run.status for run in plan.runs)
    found = ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none requested"
    if states["unreadable"]:
        return warn("runs", found, "`harness status` lists the unreadable runs; delete their folders to run them again")
    return ok("runs", found)
