"""Execute the missing runs of a plan with Ray Tune, which starts a trial for each attempt to execute a run."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from harness.core.driver_shutdown import RESUME_HINT, DriverShutdown
from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.launch.capacity import check_demands_fit, describe_idle_gpus
from harness.launch.driver_base import (
    DriverOutcome,
    check_imported_encoders,
    driver_folder,
    make_run_context,
    poll_status,
    satisfied_dependencies,
    write_specs,
)
from harness.launch.gpus import ClusterGpus, RehearsedRuns, Resources, choose_resources, describe_widths, summarize_gpus
from harness.launch.head_liveness import HEAD_TIMEOUT_S, HeadMonitor, head_liveness_check
from harness.launch.live_view import LiveView
from harness.launch.nodes import exclude_node, usable_nodes
from harness.launch.plan import Plan
from harness.launch.ray_cluster import connect_and_check_nodes
from harness.launch.rehearse import assign_images, describe_duration
from harness.launch.result_notifier import ResultNotifier
from harness.launch.scheduler import Scheduler
from harness.launch.site import Site
from harness.launch.slurm import is_job_short_of_nodes, request_requeue
from harness.launch.versions import package_versions

if TYPE_CHECKING:  # importing Tune takes seconds, because it imports the rest of Ray
    from ray.tune import Callback


# seconds that a rehearsal waits for a process that does not answer; full runs wait longer
REHEARSAL_RANK_TIMEOUT_S = 300.0
# how many trials Tune may start at the same time; usually there are fewer, because the scheduler only suggests as many
# runs as there is room for
MAX_PENDING_TRIALS = 1000


def execute_plan(
    plan: Plan,
    site: Site,
    say: Callable[[str], None],
    rehearsed: RehearsedRuns | None = None,
    begun: set[str] | None = None,
    command_started: float | None = None,
    on_result: Callable[[], None] | None = None,
) -> DriverOutcome:
    """Execute every missing run of the plan to its end; if this process dies, the progress of the runs is kept.

    With `rehearsed`, the plan contains short versions of the full runs, and each short run uses as many GPUs as its
    full run will use. The key of each run is added to `begun` when the run begins. The elapsed time that is
    shown counts from `command_started`, a value of `time.monotonic`. `ResultNotifier` calls `on_result`.

    Raises StoppedBySignal, which is a KeyboardInterrupt, if a signal asks the driver to end.
    """
    started = time.monotonic()
    check_imported_encoders(plan, site.runs)
    with DriverShutdown() as shutdown, connect_and_check_nodes(site.ray_address) as nodes:
        # These imports load the rest of Ray, which takes seconds, so they are postponed until Ray is needed.
        from harness.launch.placement_groups import PlacementGroupCleanup  # noqa: PLC0415
        from harness.launch.retries import FailureCallback, RetryCounter  # noqa: PLC0415
        from harness.launch.watchdog import Watchdog  # noqa: PLC0415

        gpus = summarize_gpus(nodes)
        demands = _choose_demands(plan, site, nodes, gpus, rehearsed, say)
        write_specs(plan, site.runs)
        retries = RetryCounter(site.runs, rehearsed is not None, say)
        execution_started = time.monotonic()
        with ExitStack() as stack:
            scratch = stack.enter_context(driver_folder(site))
            stop_file = scratch / "stop"
            scheduler = Scheduler(
                plan.missing,
                satisfied_dependencies(plan),
                partial(poll_status, site.runs),
                demands,
                partial(usable_nodes, stop_file),
                retries,
                say,
            )
            scheduler.begun = set() if begun is None else begun
            scheduler.on_result = stack.enter_context(ResultNotifier(on_result, say)).notify
            view = LiveView(plan, site.runs, say, scheduler.begun, command_started)
            stack.enter_context(view)
            stack.enter_context(HeadMonitor(head_liveness_check(), partial(_exit_without_head, stack)))
            shutdown.let_runs_finish(stop_file, scheduler.close, say)
            context = make_run_context(plan, site, stop_file)
            context = replace(context, versions=package_versions(), rehearsal=rehearsed is not None)
            if rehearsed:
                context = replace(context, silent_rank_s=REHEARSAL_RANK_TIMEOUT_S, checkpoint_seconds=0.0)
                context = replace(context, rehearsal_starts=assign_images(plan.missing))
            failures = FailureCallback(retries, scheduler.on_trial_start, partial(exclude_node, stop_file))
            # Only Ray Train abandons placement groups, and looking for them reads those of all runs so far.
            cleanup = [PlacementGroupCleanup()] if any(demand.workers > 1 for demand in demands.values()) else []
            _run_tuner(scheduler, [failures, Watchdog(site.runs, say), *cleanup], context, str(scratch))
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
        frozenset(scheduler.begun - {run.key for run in scheduler.failed}),
    )


def _choose_demands(
    plan: Plan,
    site: Site,
    nodes: list[dict[str, float]],
    gpus: ClusterGpus,
    rehearsed: RehearsedRuns | None,
    say: Callable[[str], None],
) -> dict[str, Resources]:
    """Return the resources of each run, check that the nodes have them, and tell the user what follows from them."""
    try:
        demands = rehearsed.choose_resources(site, gpus) if rehearsed else choose_resources(plan, site, gpus)
        check_demands_fit(nodes, demands.values())
    except ConfigError:
        if is_job_short_of_nodes(len(nodes)):
            say("a node is missing; the job needs other nodes")
            request_requeue()
        raise
    if idle := describe_idle_gpus(nodes, site.threads):
        say("; ".join(idle))
    if summary := describe_widths(demands.values()):
        say(summary)
    if rehearsed and gpus.count:
        say(describe_duration(plan.missing, demands, gpus.count))
    return demands


def _run_tuner(scheduler: Scheduler, callbacks: list[Callback], context: RunContext, scratch: str) -> None:
    """Let Tune start a trial for each run that the scheduler suggests, until there are no more runs.

    A run with one worker is executed in the process of an earlier run with the same resources if such a process is
    idle. Tune keeps at most one idle process while no run waits, and ends it as soon as a run needs other resources.
    """
    from ray import tune  # noqa: PLC0415  # Ray has started by now

    from harness.launch.tune_adapters import InOrderTrialScheduler, PlanSearcher, trial_resources  # noqa: PLC0415

    # By default, Tune starts one trial after the other, which takes half an hour for hundreds of GPUs.
    os.environ.setdefault("TUNE_MAX_PENDING_TRIALS_PG", str(MAX_PENDING_TRIALS))
    tune.Tuner(
        tune.with_resources(
            partial(_trainable, context=context, scratch=scratch), partial(trial_resources, stop_file=context.stop)
        ),
        tune_config=tune.TuneConfig(
            scheduler=InOrderTrialScheduler(),
            search_alg=PlanSearcher(scheduler),  # it checks which runs fit on the nodes, so Tune needs no other limit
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
    from harness.launch.trial import run_trial  # noqa: PLC0415  # imports torch

    run_trial(config, context, scratch)


def _exit_without_head(stack: ExitStack) -> None:
    """End this process when the head of Ray is lost, because calls to Ray in the main thread would never return."""
    with suppress(OSError):  # Ray Tune may still write to the temporary folder while it is being removed
        stack.close()
    problem = f"Ray's head, or the raylet of this machine, has not answered for {HEAD_TIMEOUT_S:g} s"
    print(f"harness: {problem}, so this sweep ends; {RESUME_HINT}", file=sys.stderr, flush=True)
    os._exit(1)
