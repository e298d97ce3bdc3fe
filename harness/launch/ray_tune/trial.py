"""Perform a run as a Ray Tune trial, and report its metrics.

Every report has a `state`: `waiting` for workers, then `running`, and finally the state in the run's record, or
`interrupted` if the run must be resumed later. Some reports also list the `nodes` on which the run works or failed.
"""

import time
from concurrent.futures import wait
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from ray import tune

from harness.core.errors import CustomCodeError, describe_error
from harness.core.parallel_map import start_daemon_call
from harness.launch.driver import TrialRequest, TrialSetup
from harness.launch.ray_cluster import NodeError, find_own_node
from harness.launch.ray_train.trainer import train_with_workers
from harness.launch.ray_tune.results import describe_end, report_curve
from harness.launch.worker import RunInterruptedError, Worker
from harness.tracking.attempts import attempt_seems_over
from harness.tracking.records import METRICS_FILE, MetricLog, RecordError

# A trial polls for new metrics at intervals of 1 % of its age, within these limits, to limit load on shared storage.
MIN_POLL_S = 0.25
MAX_POLL_S = 30.0


def run_trial(request: TrialRequest, setup: TrialSetup, trial_id: str) -> None:
    """Start or resume a run, and tell Tune how it has ended."""
    if request.resources.workers == 1:
        tune.report({"state": "waiting", "nodes": [find_own_node()]})  # now, because this process may die
    else:
        tune.report({"state": "waiting"})
    try:
        last_report = _report_while_working(request, setup, trial_id)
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


def _work(worker: Worker, trial_id: str) -> dict[str, Any]:
    """Perform a run in this process if it has one worker, and otherwise with Ray Train; return the last report.

    Starting Ray Train takes most of a minute, which is longer than many evaluations.
    """
    resources = worker.request.resources
    if resources.workers > 1:
        record = train_with_workers(worker, trial_id)
        return describe_end(record) | {"nodes": worker.setup.read_nodes(trial_id)}
    device = "cuda:0" if resources.gpu else "cpu"
    worker.check(device)
    return describe_end(worker.run(device))


def _report_while_working(request: TrialRequest, setup: TrialSetup, trial_id: str) -> dict[str, Any]:
    """Perform the run in a thread, and pass its metrics on to Tune, including those from before an interruption.

    Reporting blocks on the driver (in Ray Train, on all ranks too), so it is kept out of the training loop.
    """
    started = time.monotonic()
    outcome = start_daemon_call(partial(_work, Worker(request, setup), trial_id), "run")
    reported: int | None = None
    offsets: dict[Path, int] = {}  # the read position in each attempt's metric log
    while True:
        pause_s = min(max(MIN_POLL_S, (time.monotonic() - started) / 100), MAX_POLL_S)
        wait([outcome], pause_s)
        has_ended = outcome.done()
        with suppress(OSError, RecordError):  # if the error persists, the run itself fails
            folder = setup.context.runs_folder.attempt_folder(request.key)
            spool = MetricLog(folder / METRICS_FILE)
            # Until this trial's attempt begins, the folder may be that of a retired run.
            has_succeeded = has_ended and outcome.exception() is None
            if reported is None and (has_succeeded or not attempt_seems_over(folder)):
                nodes = [find_own_node()] if request.resources.workers == 1 else setup.read_nodes(trial_id)
                tune.report({"state": "running", "nodes": nodes})
                reported = -1
            if reported is not None:
                points, offsets[folder] = spool.read_from(offsets.get(folder, 0))
                reported = report_curve(points, reported, request.updates)
        if has_ended:
            return outcome.result()
