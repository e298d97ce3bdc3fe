"""Perform a run as a Ray Tune trial, and report its metrics.

Every report has a `state`: `waiting` for workers, then `running`, and finally the state in the run's record, or
`interrupted` if the run must be resumed later. Some reports also list the `nodes` on which the run works or failed.
"""

import gc
import math
import os
import time
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import redirect_stderr, redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from ray import tune

from harness.core.breakpoints import refuse_breakpoints
from harness.core.devices import compiler_warning, require_gpu
from harness.core.errors import CustomCodeError, UserError, describe_error
from harness.core.files import is_listed
from harness.core.parallel_map import start_daemon_call
from harness.execution.compile_check import check_compilation
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver import TrialSetup
from harness.launch.ray_cluster import NodeError, UnusableGpuError, check_this_node, find_own_node
from harness.launch.ray_train.trainer import RunInterruptedError, TrialMetrics, train_with_workers
from harness.launch.ray_tune.results import describe_end, report_curve
from harness.planning.gpus import Resources
from harness.planning.machines import list_local_gpus
from harness.tracking.attempts import RunBusyError, attempt_seems_over, end_idle_run
from harness.tracking.code_version import current_commit
from harness.tracking.records import METRICS_FILE, MetricLog, RecordError, RunsFolder
from harness.training.loop import Stopped

STOP_FILE_INTERVAL_S = 1.0
# A trial polls for new metrics at intervals of 1 % of its age, within these limits, to limit load on shared storage.
MIN_POLL_S = 0.25
MAX_POLL_S = 30.0
# The commit that this process imported; the checkout may have changed since the driver started.
_OWN_COMMIT = current_commit()
# It is never closed, because a logging handler may keep it for later runs.
_NOWHERE = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w", encoding="utf-8", errors="replace", closefd=False)


def run_trial(config: dict[str, Any], setup: TrialSetup) -> None:
    """Start or resume a run: in this process if it has one worker, and otherwise with Ray Train.

    Starting Ray Train takes most of a minute, which is longer than many evaluations.
    """
    resources = Resources(**config["resources"])
    check = partial(check_worker, resources, setup)
    execute = partial(execute_on_worker, config, setup)
    if resources.workers == 1:
        own_nodes = [find_own_node()]
        tune.report({"state": "waiting", "nodes": own_nodes})  # now, because this process may die
        work = partial(_work_alone, check, execute, "cuda:0" if resources.gpu else "cpu")
        find_nodes: Callable[[], list[str]] = own_nodes.copy
    else:
        tune.report({"state": "waiting"})
        trial_id = tune.get_context().get_trial_id()
        work = partial(train_with_workers, check, execute, config, setup, trial_id)
        find_nodes = partial(setup.read_nodes, trial_id)
    try:
        last_report = _report_while_working(work, find_nodes, config, setup.context.runs_folder)
    except RunInterruptedError:
        tune.report({"state": "interrupted"})
    except NodeError as error:
        reason, nodes = error.args
        tune.report({"state": "failed", "error": reason, "nodes": nodes})
        raise
    except CustomCodeError as error:  # a retry would hit the same bug
        tune.report({"state": "failed", "error": describe_error(error)})
    except Exception as error:
        tune.report({"state": "failed", "error": describe_error(error)})
        raise  # Tune ends this process, whose GPU may be unusable now, and the searcher tries again
    else:
        tune.report(last_report)


def _work_alone(check: Callable[[str], None], execute: Callable[[str], TrialMetrics], device: str) -> TrialMetrics:
    check(device)
    return execute(device)


def _report_while_working(
    work: Callable[[], TrialMetrics], find_nodes: Callable[[], list[str]], config: dict[str, Any], store: RunsFolder
) -> TrialMetrics:
    """Call `work` in a thread, and pass the run's metrics on to Tune, including those from before an interruption.

    Reporting blocks on the driver (in Ray Train, on all ranks too), so it is kept out of the training loop.
    """
    started = time.monotonic()
    outcome = start_daemon_call(work, "run")
    reported: int | None = None
    offsets: dict[Path, int] = {}  # the read position in each attempt's metric log
    while True:
        pause_s = min(max(MIN_POLL_S, (time.monotonic() - started) / 100), MAX_POLL_S)
        wait([outcome], pause_s)
        has_ended = outcome.done()
        with suppress(OSError, RecordError):  # if the error persists, the run itself fails
            folder = store.attempt_folder(config["key"])
            spool = MetricLog(folder / METRICS_FILE)
            # Until this trial's attempt begins, the folder may be that of a retired run.
            has_succeeded = has_ended and outcome.exception() is None
            if reported is None and (has_succeeded or not attempt_seems_over(folder)):
                tune.report({"state": "running", "nodes": find_nodes()})
                reported = -1
            if reported is not None:
                points, offsets[folder] = spool.read_from(offsets.get(folder, 0))
                reported = report_curve(points, reported, config["updates"])
        if has_ended:
            return outcome.result()


def check_worker(resources: Resources, setup: TrialSetup, device: str) -> None:
    """Raise ConfigError if this node or GPU is unusable; the driver checks the nodes only at start-up."""
    check_this_node(setup.versions, [str(setup.folder), setup.context.data])
    if resources.gpu:  # Ray Train falls back to the CPU if torch cannot use the GPU
        require_gpu("cuda" if device == "cpu" else device)


def check_compiled_code(key: str, context: RunContext, model: str) -> str | NodeError | None:
    """Check a run's compiled code on a GPU of this model; return any note, or the error (Ray prints what is raised)."""
    try:
        names = [name for name, _, _ in list_local_gpus()] if model else []
        if model in names:
            context = replace(context, device=f"cuda:{names.index(model)}")
        require_gpu(context.device)
    except UserError as error:
        return UnusableGpuError(str(error), [find_own_node()])
    if model in names:
        torch.cuda.set_device(context.device)
    try:
        return check_compilation(key, context)
    except UserError as error:
        failure = UnusableGpuError if compiler_warning(torch.device(context.device)) else NodeError
        return failure(str(error), [find_own_node()])


def execute_on_worker(config: dict[str, Any], setup: TrialSetup, device: str) -> TrialMetrics:
    """Perform the run, alone or as one of its ranks; return its state, and the validation score of an evaluation."""
    resources = Resources(**config["resources"])
    context = replace(
        setup.context,
        commit=setup.context.commit if _OWN_COMMIT == "unknown" else _OWN_COMMIT,
        device=device,
        threads=resources.cpus,
        gpu_share=resources.gpu,
        recomputes=resources.recomputes,
        compiles=resources.compiles,
        has_rivals=bool(config["rivals"]),
    )
    stop_files = _StopFiles(setup.stop_file(), setup.stop_file(config["key"]))
    try:
        # The run copies what Python prints to its log, which would get it a second time with the native output.
        with refuse_breakpoints(), redirect_stdout(_NOWHERE), redirect_stderr(_NOWHERE):
            record = execute_run(config["key"], context, config["companions"], stop_files.exist)
    except Stopped:
        if is_listed(setup.stop_file(config["key"])):
            end_idle_run(context.runs_folder, config["key"], "stopped", "stopped early", config["rivals"])
        raise RunInterruptedError from None
    except RunBusyError:
        raise RunInterruptedError from None
    finally:
        if resources.gpu:  # Tune reuses this process for the next run
            gc.collect()
            torch.cuda.empty_cache()
    return describe_end(record)


class _StopFiles:
    """Checks for stop files at most once per second, because a run asks after every step."""

    def __init__(self, *paths: Path) -> None:
        self._paths = paths
        self._looked_at = -math.inf

    def exist(self) -> bool:
        if time.monotonic() - self._looked_at < STOP_FILE_INTERVAL_S:
            return False
        self._looked_at = time.monotonic()
        try:
            return any(map(is_listed, self._paths))
        except OSError:  # shared storage can fail temporarily, and the next check follows soon
            return False
