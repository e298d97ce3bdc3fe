"""Get the results of runs from MLflow, after sending it what is new."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from harness.commands.output import print_warning
from harness.core.errors import ConfigError
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.tracking.local_store import open_tracking_store
from harness.tracking.results import Results, read_results
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError, TrackingStore
from harness.tracking.sync import sync_cached


def sync_and_read_results(plan: Plan, site: Site) -> Results:
    """Copy new results to MLflow and return all results.

    If MLflow does not answer, read the results from the records of the runs.
    """
    # for unreadable records, `plan_runs` has already printed a warning
    keys = [run.key for run in plan.runs if run.status != "unreadable"]
    return read_results(site.runs, keys, open_store(site), tags=plan.mlflow_tags(), warn=print_warning)


def read_results_without_sync(plan: Plan, site: Site) -> Results:
    """Return the results that MLflow would have after `harness sync`, without writing to MLflow."""
    keys = [run.key for run in plan.runs if run.status != "unreadable"]
    return read_results(site.runs, keys, open_store(site), warn=print_warning)


def read_recorded_results(runs: RunsFolder, keys: Iterable[str]) -> Results:
    """Return the results in the records of these runs, without asking MLflow, whose import takes seconds."""
    return read_results(runs, keys, warn=print_warning)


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
