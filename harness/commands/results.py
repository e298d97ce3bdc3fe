"""Get the results of runs from MLflow, after sending it what is new."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from harness.commands.output import print_warning
from harness.core.errors import ConfigError
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.tracking.local_store import open_tracking_store
from harness.tracking.memory_store import MemoryStore
from harness.tracking.results import LiveResults, Results
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError, TrackingStore
from harness.tracking.sync import find_recorded_runs, sync_cached, sync_runs


def sync_and_read_results(plan: Plan, site: Site) -> Results:
    """Copy new results to MLflow and return all results.

    If MLflow does not answer, read the results from the records of the runs.
    """
    # for unreadable records, `plan_runs` has already printed a warning
    keys = [run.key for run in plan.runs if run.status != "unreadable"]
    tags, store = plan.mlflow_tags(), open_store(site)
    try:
        _, known = sync_cached(site.runs, store, keys, tags, print_warning)
    except TrackingError as error:
        print_warning(f"{error}; reporting from {site.runs.path}, and `harness sync` updates MLflow later")
        store = MemoryStore(site.tracking_uri)
        sync_runs(site.runs, store, keys, tags, print_warning)
        return LiveResults(store, site.runs)
    return LiveResults(store, site.runs, known)


def read_results_without_sync(plan: Plan, site: Site) -> Results:
    """Return the results that MLflow would have after `harness sync`, without writing to MLflow."""
    keys = [run.key for run in plan.runs if run.status != "unreadable"]
    store = MemoryStore(site.tracking_uri)
    try:
        in_mlflow = find_recorded_runs(site.runs, open_store(site), keys)
        # if a run has both a record and a copy in MLflow, the record is used
        store.runs |= {key: replace(stored, stamp="") for key, stored in in_mlflow.items()}
    except TrackingError as error:
        print_warning(f"{error}; reporting from {site.runs.path}")
    sync_runs(site.runs, store, keys, warn=print_warning)
    return LiveResults(store, site.runs)


def read_recorded_results(runs: RunsFolder, keys: Iterable[str]) -> Results:
    """Return the results in the records of these runs, without asking MLflow, whose import takes seconds."""
    store = MemoryStore()
    sync_runs(runs, store, keys, warn=print_warning)
    return LiveResults(store, runs)


def open_store(site: Site) -> TrackingStore:
    return open_tracking_store(site.tracking_uri)


def sync_to_mlflow(
    store: TrackingStore,
    site: Site,
    plans: Sequence[Plan],
    rebuild: bool = False,
    verify: bool = False,
    keys: list[str] | None = None,
) -> tuple[list[str], dict[str, TrackedRun]]:
    tags = {key: run_tags for plan in plans for key, run_tags in plan.mlflow_tags().items()}
    try:
        return sync_cached(site.runs, store, keys or site.runs.keys(), tags, print_warning, rebuild, verify)
    except TrackingError as error:
        raise ConfigError(f"{error}; nothing is lost, repeat the command when MLflow answers again") from None
