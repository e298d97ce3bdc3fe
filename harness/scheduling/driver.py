"""Execute the missing runs of a plan with Ray Tune, which starts a trial for each attempt to execute a run."""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from harness.core.driver_shutdown import RESUME_HINT, DriverShutdown
from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.monitoring.live_view import LiveView
from harness.planning.gpus import ClusterGpus, summarize_gpus
from harness.planning.plan import Plan, PlannedRun, RunStatus, read_status
from harness.planning.site import Site
from harness.scheduling.capacity import check_demands_fit, describe_idle_gpus
from harness.scheduling.demand import RehearsedRuns, ResourceDemand, resource_demands, summarize_demands
from harness.scheduling.head_liveness import HEAD_TIMEOUT_S, HeadMonitor, head_liveness_check
from harness.scheduling.nodes import exclude_node, usable_nodes
from harness.scheduling.ray_cluster import connect_and_check_nodes
from harness.scheduling.rehearsal import assign_images, describe_duration
from harness.scheduling.versions import package_versions
from harness.specs.backbone import find_import_key
from harness.specs.base import ENCODER_FILE, subject_key
from harness.specs.datasets import DATASETS
from harness.tracking.attempt import end_dead_attempt
from harness.tracking.git_commit import current_commit
from harness.tracking.lease import Heartbeat, write_lease
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import write_spec

if TYPE_CHECKING:  # importing these modules takes seconds, because they import the rest of Ray
    from ray.tune import Callback

    from harness.scheduling.scheduler import Scheduler


@dataclass(frozen=True)
class DriverOutcome:
    """The runs that a driver could not finish, and how many seconds it took to start Ray and to execute the runs."""

    failed: tuple[PlannedRun, ...]
    skipped: tuple[PlannedRun, ...]
    reasons: dict[str, str]  # the reason of the last failure for each run that is not tried again, by its key
    start_s: float
    execution_s: float
    gpus: ClusterGpus


# seconds that a rehearsal waits for a process that does not answer; full runs wait longer
REHEARSAL_RANK_TIMEOUT_S = 300.0
# how many trials Tune may start at the same time; usually there are fewer, because the scheduler only suggests as many
# runs as there is room for
MAX_PENDING_TRIALS = 1000
SPEC_WRITER_THREADS = 16  # how many specs are written at the same time


def execute_plan(
    plan: Plan,
    site: Site,
    say: Callable[[str], None],
    rehearsed: RehearsedRuns | None = None,
    begun: set[str] | None = None,
    command_started: float | None = None,
) -> DriverOutcome:
    """Execute every missing run of the plan to its end; if this process dies, the progress of the runs is kept.

    With `rehearsed`, the plan contains short versions of the full runs, and each short run uses as many GPUs as its
    full run will use. The key of each run is added to `begun` when the run begins. The elapsed time that is
    shown counts from `command_started`, a value of `time.monotonic`.

    Raises StoppedBySignal, which is a KeyboardInterrupt, if a signal asks the driver to end.
    """
    started = time.monotonic()
    check_imported_encoders(plan, site.runs)
    with DriverShutdown() as shutdown, connect_and_check_nodes(site.ray_address) as nodes:
        # These imports load the rest of Ray, which takes seconds, so they are postponed until Ray is needed.
        from harness.scheduling.early_stopping import make_early_stoppers  # noqa: PLC0415
        from harness.scheduling.placement_groups import PlacementGroupCleanup  # noqa: PLC0415
        from harness.scheduling.retries import FailureCallback, RetryCounter  # noqa: PLC0415
        from harness.scheduling.scheduler import Scheduler  # noqa: PLC0415
        from harness.scheduling.watchdog import Watchdog  # noqa: PLC0415

        gpus = summarize_gpus(nodes)
        demands = _choose_demands(plan, site, nodes, gpus, rehearsed, say)
        _write_specs(plan, site.runs)
        retries = RetryCounter(site.runs, rehearsed is not None, say)
        execution_started = time.monotonic()
        site.ray_folder.mkdir(parents=True, exist_ok=True)
        with ExitStack() as stack:
            scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="sweep-", dir=site.ray_folder))
            stop_file = Path(scratch) / "stop"
            scheduler = Scheduler(
                plan.missing,
                _satisfied_dependencies(plan),
                partial(_poll_status, site.runs),
                demands,
                partial(usable_nodes, stop_file),
                retries,
                say,
            )
            scheduler.begun = set() if begun is None else begun
            scheduler.early_stoppers = early_stoppers = (
                make_early_stoppers(plan, site.runs, say) if rehearsed is None else []
            )
            write_lease(Path(scratch))  # this lease tells `harness gc` that the driver is running
            stack.callback(Heartbeat(Path(scratch)).stop)
            describe_rungs = [stopper.describe_rungs for stopper in early_stoppers]
            view = LiveView(plan, site.runs, say, scheduler.begun, scheduler.dropped, describe_rungs, command_started)
            stack.enter_context(view)
            stack.enter_context(HeadMonitor(head_liveness_check(), partial(_exit_without_head, stack)))
            shutdown.let_runs_finish(stop_file, scheduler.close, say)
            context = replace(_make_run_context(site), stop=str(stop_file), rehearsal=rehearsed is not None)
            context = replace(context, evaluated_on=find_labelled_datasets(plan))
            if early_stoppers:  # their trainings are compared by this accuracy
                context = replace(context, online_knn=True)
            if rehearsed:
                context = replace(context, silent_rank_s=REHEARSAL_RANK_TIMEOUT_S, checkpoint_seconds=0.0)
                context = replace(context, rehearsal_starts=assign_images(plan.missing))
            failures = FailureCallback(retries, scheduler.on_trial_start, partial(exclude_node, stop_file))
            # Only Ray Train abandons placement groups, and looking for them reads those of all runs so far.
            cleanup = [PlacementGroupCleanup()] if any(demand.workers > 1 for demand in demands.values()) else []
            _run_tuner(scheduler, [failures, Watchdog(site.runs, say), *cleanup], context, scratch)
        ended = time.monotonic()
        shutdown.raise_if_stopped()
    if not scheduler.is_complete:
        raise KeyboardInterrupt  # Tune returns without an error when it is interrupted
    reasons = {run.key: retries.failure_reason(run.key) for run in scheduler.failed if retries.is_exhausted(run.key)}
    return DriverOutcome(
        tuple(scheduler.failed),
        tuple(scheduler.skipped),
        reasons,
        execution_started - started,
        ended - execution_started,
        gpus,
    )


def find_labelled_datasets(plan: Plan) -> dict[str, str]:
    """Return for each missing pretraining, by key, the first dataset with classes on which the plan evaluates it."""
    pretrainings = {run.key for run in plan.missing if run.spec.is_pretraining}
    return {
        key: run.dataset
        for run in reversed(plan.runs)
        for key in pretrainings.intersection(run.spec.needs)
        if DATASETS[run.dataset].record == "class"
    }


def _choose_demands(
    plan: Plan,
    site: Site,
    nodes: list[dict[str, float]],
    gpus: ClusterGpus,
    rehearsed: RehearsedRuns | None,
    say: Callable[[str], None],
) -> dict[str, ResourceDemand]:
    """Return the resources of each run, check that the nodes have them, and tell the user what follows from them."""
    demands = rehearsed.demands(site, gpus) if rehearsed else resource_demands(plan, site, gpus)
    check_demands_fit(nodes, demands.values())
    if idle := describe_idle_gpus(nodes, site.threads):
        say("; ".join(idle))
    if summary := summarize_demands(demands.values()):
        say(summary)
    if rehearsed and gpus.count:
        say(describe_duration(plan.missing, demands, gpus.count))
    return demands


def _write_specs(plan: Plan, runs: RunsFolder) -> None:
    """Write the specs of all runs, several at a time, because each of thousands of files waits for the disk."""
    # skip runs with an unreadable record, because their folders may belong to another user
    unreadable = {run.key for run in plan.runs if run.status == "unreadable"}
    specs = [spec for key, spec in plan.specs.items() if key not in unreadable]
    with ThreadPoolExecutor(SPEC_WRITER_THREADS, thread_name_prefix="specs") as pool:
        list(pool.map(partial(write_spec, runs), specs))


def _run_tuner(scheduler: Scheduler, callbacks: list[Callback], context: RunContext, scratch: str) -> None:
    """Let Tune start a trial for each run that the scheduler suggests, until there are no more runs.

    A run with one worker is executed in the process of an earlier run with the same resources if such a process is
    idle. Tune keeps at most one idle process while no run waits, and ends it as soon as a run needs other resources.
    """
    from ray import tune  # noqa: PLC0415  # Ray has started by now

    from harness.scheduling.scheduler import InOrderTrialScheduler, trial_resources  # noqa: PLC0415  # imports Tune

    # By default, Tune starts one trial after the other, which takes half an hour for hundreds of GPUs.
    os.environ.setdefault("TUNE_MAX_PENDING_TRIALS_PG", str(MAX_PENDING_TRIALS))
    tune.Tuner(
        tune.with_resources(
            partial(_trainable, context=context, scratch=scratch), partial(trial_resources, stop_file=context.stop)
        ),
        tune_config=tune.TuneConfig(
            scheduler=InOrderTrialScheduler(),
            search_alg=scheduler,  # the scheduler checks which runs fit on the nodes, so Tune needs no other limit
            num_samples=-1,  # the scheduler says when there are no more runs
            reuse_actors=True,
        ),
        run_config=tune.RunConfig(
            name="runs",
            # a temporary folder is enough, because the folders of the runs contain everything that must be kept
            storage_path=scratch,
            verbose=0,
            # the scheduler decides about retries, because Tune would count a lost node as an error of the run
            failure_config=tune.FailureConfig(max_failures=0),
            callbacks=callbacks,
        ),
    ).fit()


def _trainable(config: dict[str, Any], context: RunContext, scratch: str) -> None:
    """Execute a trial. Only processes that execute trials import torch, so that the driver starts seconds sooner."""
    from harness.scheduling.trial import run_trial  # noqa: PLC0415  # imports torch

    run_trial(config, context, scratch)


def _exit_without_head(stack: ExitStack) -> None:
    """End this process when the head of Ray is lost, because calls to Ray in the main thread would never return."""
    with suppress(OSError):  # Ray Tune may still write to the temporary folder while it is being removed
        stack.close()
    problem = f"Ray's head, or the raylet of this machine, has not answered for {HEAD_TIMEOUT_S:g} s"
    print(f"harness: {problem}, so this sweep ends; {RESUME_HINT}", file=sys.stderr, flush=True)
    os._exit(1)


def _make_run_context(site: Site) -> RunContext:
    return RunContext(
        runs=str(site.runs.path),
        data=str(site.data),
        commit=current_commit(),
        online_classifier=site.online_classifier,
        online_knn=site.online_knn,
        compiles=site.compiles,
        scratch=site.scratch,
        versions=package_versions(),
    )


def _poll_status(runs: RunsFolder, run: PlannedRun) -> RunStatus:
    """Return the state of a run on disk; if storage does not answer, return `running`, so that it is checked again."""
    try:
        return read_status(runs, run.key, run.spec, end_dead_attempt)
    except OSError:
        return "running"


def _satisfied_dependencies(plan: Plan) -> set[str]:
    """Return the keys of finished runs, diverged candidates, and encoders that need no pretraining.

    A run can start as soon as the returned keys contain all runs and encoders on which it depends.
    """
    done = {run.key for run in plan.runs if run.status == "done" or (run.finished and run.spec.is_candidate)}
    return done | {key for key, subject in plan.subjects.items() if subject.kind != "pretrain"}


def check_imported_encoders(plan: Plan, runs: RunsFolder) -> None:
    """Raise ConfigError if the weights of an imported encoder are missing in HARNESS_HOME."""
    for run in plan.missing:
        encoder = plan.subjects.get(subject_key(run.spec) or run.key)
        key = None if encoder is None else find_import_key(encoder)
        if key and not (runs.attempt_folder(key) / ENCODER_FILE).exists():
            remedy = "import its file again with `harness import`, under the name that the table uses"
            raise ConfigError(f"{run.cells[0]}: its imported encoder is not in {runs.path}; {remedy}")
