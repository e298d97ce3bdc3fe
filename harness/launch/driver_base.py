"""Prepare what a driver needs with and without Ray: specs on disk, the context of its runs, and its outcome."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.lease import Heartbeat, write_lease
from harness.core.storage_failures import make_folder, shared_path_exists
from harness.execution.context import RunContext
from harness.launch.gpus import ClusterGpus
from harness.launch.plan import Plan, PlannedRun, RunStatus, read_status
from harness.launch.site import Site
from harness.specs.backbone import find_import_key
from harness.specs.base import ENCODER_FILE, find_encoder_key
from harness.specs.datasets import DATASETS
from harness.tracking.attempt import end_dead_attempt
from harness.tracking.git_commit import current_commit
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec

SPEC_WRITER_THREADS = 16  # how many specs are written at the same time


@dataclass(frozen=True)
class DriverOutcome:
    """The runs that a driver could not finish, and how many seconds it took to start Ray and to execute the runs."""

    failed: tuple[PlannedRun, ...]
    skipped: tuple[PlannedRun, ...]
    reasons: dict[str, str]  # the reason of the last failure for each run that is not tried again, by its key
    start_s: float
    execution_s: float
    gpus: ClusterGpus
    finished: frozenset[str] = frozenset()  # the keys of the runs that have a result, according to their workers


@contextmanager
def driver_folder(site: Site) -> Iterator[Path]:
    """Yield a temporary folder that all nodes can read, whose lease tells `harness clean` that a driver is running."""
    make_folder(site.ray_folder)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sweep-", dir=site.ray_folder)))
        write_lease(folder)
        stack.callback(Heartbeat(folder).stop)
        yield folder


def find_labelled_datasets(plan: Plan) -> dict[str, str]:
    """Return for each missing pretraining, by key, the first dataset with classes on which the plan evaluates it."""
    pretrainings = {run.key for run in plan.missing if run.spec.is_pretraining}
    return {
        key: run.dataset
        for run in reversed(plan.runs)
        for key in pretrainings.intersection(run.spec.needs)
        if DATASETS[run.dataset].record == "class"
    }


def write_specs(plan: Plan, runs: RunsFolder) -> None:
    """Write the specs of all runs, several at a time, because each of thousands of files waits for the disk."""
    # skip runs with an unreadable record, because their folders may belong to another user
    unreadable = {run.key for run in plan.runs if run.status == "unreadable"}
    specs = [spec for key, spec in plan.specs.items() if key not in unreadable]
    with ThreadPoolExecutor(SPEC_WRITER_THREADS, thread_name_prefix="specs") as pool:
        list(pool.map(partial(write_spec, runs), specs))


def make_run_context(plan: Plan, site: Site, stop_file: Path) -> RunContext:
    """Return the settings that all runs of a driver have in common."""
    return RunContext(
        runs=str(site.runs.path),
        data=str(site.data),
        commit=current_commit(),
        online_classifier=site.online_classifier,
        online_knn=site.online_knn,
        evaluated_on=find_labelled_datasets(plan),
        compiles=site.compiles,
        scratch=site.scratch,
        stop=str(stop_file),
    )


def poll_status(runs: RunsFolder, run: PlannedRun) -> RunStatus:
    """Return the state of a run on disk; if storage does not answer, return `running`, so that it is checked again."""
    try:
        return read_status(runs, run.key, run.spec, end_dead_attempt)
    except OSError:
        return "running"


def satisfied_dependencies(plan: Plan) -> set[str]:
    """Return the keys of finished runs, diverged candidates, and encoders that need no pretraining.

    A run can start as soon as the returned keys contain all runs and encoders on which it depends.
    """
    done = {run.key for run in plan.runs if run.status == "done" or (run.finished and run.spec.is_candidate)}
    return done | {key for key, encoder in plan.encoders.items() if encoder.kind != "pretrain"}


def check_imported_encoders(plan: Plan, runs: RunsFolder) -> None:
    """Raise ConfigError if the weights of an imported encoder are missing in HARNESS_HOME."""
    for run in plan.missing:
        encoder = plan.encoders.get(find_encoder_key(run.spec) or run.key)
        key = None if encoder is None else find_import_key(encoder)
        if key and not shared_path_exists(runs.attempt_folder(key) / ENCODER_FILE):
            remedy = "import its file again with `harness import`, under the name that the table uses"
            raise ConfigError(f"{run.cells[0]}: its imported encoder is not in {runs.path}; {remedy}")
