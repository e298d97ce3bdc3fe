"""Execute the missing runs of a plan in this process, without Ray, so that `print` and pdb work."""

from __future__ import annotations

import os
import time
from bdb import BdbQuit
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from harness.core.driver_shutdown import DriverShutdown
from harness.core.errors import first_line
from harness.core.parallel_map import usable_cores
from harness.execution.compile_check import check_compilation
from harness.execution.compiled_runs import list_runs_to_check
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver_base import (
    DriverOutcome,
    check_imported_encoders,
    driver_folder,
    make_run_context,
    poll_status,
    satisfied_dependencies,
    write_specs,
)
from harness.launch.gpus import Resources, extra_gpu_resources, list_local_gpus, predict_resources, summarize_gpus
from harness.launch.plan import Plan
from harness.launch.progress import run_title
from harness.launch.result_notifier import ResultNotifier
from harness.launch.scheduler import FINISHED, RUNNING_ELSEWHERE, STATUS_POLL_INTERVAL_S, STOPPED, Scheduler
from harness.launch.site import Site
from harness.tracking.attempt import RunBusyError
from harness.training.loop import Stopped

TRIAL_ID = "only"  # there is one attempt at a time


def execute_in_process(
    plan: Plan,
    site: Site,
    say: Callable[[str], None],
    on_result: Callable[[], None] | None = None,
) -> DriverOutcome:
    """Do what `execute_plan` does, one run after the other in the main thread, on the first GPU if there is one.

    Each run has one worker, and none is retried. Raises KeyboardInterrupt after a signal, or if the user quits pdb.
    """
    started = time.monotonic()
    check_imported_encoders(plan, site.runs)
    first_gpu = list_local_gpus()[:1]
    node = {"CPU": max(usable_cores(), site.threads or 1), "GPU": len(first_gpu), **extra_gpu_resources(first_gpu)}
    gpus = summarize_gpus([node])
    demands = predict_resources(plan, replace(site, workers=1, gpu_share=1.0), gpus)
    write_specs(plan, site.runs)
    read_status = partial(poll_status, site.runs)
    scheduler = Scheduler(
        plan.missing, satisfied_dependencies(plan), read_status, demands, lambda: {"here": node}, None, say
    )
    execution_started = time.monotonic()
    if os.environ.get("PYTHONBREAKPOINT", "").startswith("ray."):  # left by an earlier Ray, as in a notebook
        del os.environ["PYTHONBREAKPOINT"]
    with DriverShutdown() as shutdown, driver_folder(site) as folder, ResultNotifier(on_result, say) as notifier:
        scheduler.on_result = notifier.notify
        shutdown.let_runs_finish(folder / "stop", scheduler.close, say)
        context = make_run_context(plan, site, folder / "stop")
        if first_gpu:
            for key in list_runs_to_check([run.key for run in plan.missing], plan.specs):
                if note := check_compilation(key, replace(context, device="cuda:0")):
                    say(note)
        reasons = _execute_suggestions(scheduler, plan, context, say)
        shutdown.raise_if_stopped()
    start_s, execution_s = execution_started - started, time.monotonic() - execution_started
    return DriverOutcome(tuple(scheduler.failed), tuple(scheduler.skipped), reasons, start_s, execution_s, gpus)


def _execute_suggestions(
    scheduler: Scheduler, plan: Plan, context: RunContext, say: Callable[[str], None]
) -> dict[str, str]:
    """Execute runs until the scheduler has no more; return the reason of each failure by the key of its run."""
    titles, reasons = {run.key: run_title(run) for run in plan.missing}, {}
    while (config := scheduler.suggest(TRIAL_ID)) != FINISHED:
        if not isinstance(config, dict):  # all that is left waits for another driver
            time.sleep(STATUS_POLL_INTERVAL_S)
            continue
        key = config["key"]
        say(f"running: {', '.join(titles[member] for member in (key, *config['companions']))}")
        try:
            state: str = execute_run(key, _adapt_context(context, config), config["companions"]).state
        except RunBusyError:
            state = RUNNING_ELSEWHERE
            say(f"waiting for another process: {titles[key]}")
        except Stopped:
            state = STOPPED
        except Exception as error:
            if _has_quit_debugger(error):
                raise KeyboardInterrupt from None
            state, reasons[key] = "failed", f"{type(error).__name__}: {first_line(error)}"
        if state in ("failed", "diverged"):
            say(f"{state}: {titles[key]}")
        scheduler.on_trial_complete(TRIAL_ID, {"state": state})
    return reasons


def _adapt_context(context: RunContext, config: dict[str, Any]) -> RunContext:
    demand = Resources(**config["demand"])
    context = replace(context, threads=demand.cpus, device="cuda:0" if demand.gpu else "cpu")
    return replace(context, recomputes=demand.recomputes)


def _has_quit_debugger(error: BaseException | None) -> bool:
    return error is not None and (isinstance(error, BdbQuit) or _has_quit_debugger(error.__cause__))
