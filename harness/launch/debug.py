"""Perform the missing runs of a plan in this process, without Ray, so that `print` and pdb work."""

import os
import sys
import threading
import time
from bdb import BdbQuit
from collections.abc import Callable
from dataclasses import replace

from harness.core.devices import require_gpu
from harness.core.driver_shutdown import DriverShutdown
from harness.core.errors import describe_error
from harness.core.parallel_map import usable_cores
from harness.core.text import Say
from harness.execution.compile_check import check_compilation
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.driver import Outcome, check_imported_encoders, make_run_context, refuse_weeks_on_cpus, write_specs
from harness.launch.progress import PreliminaryReport, Progress
from harness.launch.queue import POLL_INTERVAL_S, RunQueue
from harness.planning.gpus import list_compile_checks, predict_resources, summarize_gpus
from harness.planning.machines import extra_gpu_resources, list_local_gpus
from harness.planning.plan import Plan, PlannedRun, run_title
from harness.planning.site import Site
from harness.tracking.attempts import RunBusyError
from harness.training.loop import Stopped


def execute_in_process(plan: Plan, site: Site, say: Say, on_result: Callable[[], None] | None = None) -> Outcome:
    """Run sequentially, on the first GPU if there is one, without retries.

    A trial that its search stops is trained to its end, but not evaluated.
    Raises KeyboardInterrupt after a signal, or if the user quits pdb.
    """
    check_imported_encoders(plan, site.store)
    first_gpu = list_local_gpus()[:1]
    refuse_weeks_on_cpus(plan, len(first_gpu))
    node = {"CPU": max(usable_cores(), site.threads or 1), "GPU": len(first_gpu), **extra_gpu_resources(first_gpu)}
    gpus = summarize_gpus([node])
    resources = predict_resources(plan, replace(site, devices=1, gpu_share=1.0), gpus)
    write_specs(plan, site.store)
    context = replace(make_run_context(plan, site), device="cuda:0" if first_gpu else "cpu")
    if first_gpu:
        require_gpu(context.device)
    if os.environ.get("PYTHONBREAKPOINT", "").startswith("ray."):  # left by an earlier Ray session, as in a notebook
        del os.environ["PYTHONBREAKPOINT"]
    context = replace(context, compiled_hours=list_compile_checks(plan, resources))
    notes = [check_compilation(key, context) for key in context.compiled_hours]
    for note in dict.fromkeys(filter(None, notes)):
        say(note)

    queue = RunQueue(plan, site.store)
    stop = threading.Event()
    # Reports and runs import the same libraries on first use, which fails if two threads do it at once.
    report = PreliminaryReport(queue, say, on_result)
    # a live display would hide the pdb prompt
    with DriverShutdown() as shutdown, Progress(queue, say, redraws=False):
        shutdown.let_runs_finish(stop.set, say)
        while queue.left and not stop.is_set():
            run = next(queue.list_ready(), None)
            if run is None:  # all remaining runs are waiting for another command
                time.sleep(POLL_INTERVAL_S)
            elif group := queue.take(run):
                if sys.stdout.isatty():  # in place of the live display
                    say(f"running: {', '.join(map(run_title, group))}")
                own = resources[run.key]
                own_context = replace(context, threads=own.cpus, recomputes=own.recomputes, compiles=own.compiles)
                _execute_group(group, replace(own_context, has_rivals=run.has_rivals), queue, stop)
            report.update()
        shutdown.raise_if_stopped()
    return Outcome(queue.ended, queue.errors, gpus)


def _execute_group(group: list[PlannedRun], context: RunContext, queue: RunQueue, stop: threading.Event) -> None:
    run, *others = group
    try:
        record = execute_run(run.key, context, [other.key for other in others], stop.is_set)
    except RunBusyError, Stopped:
        queue.put_back(run)
    except Exception as error:
        if _has_quit_debugger(error):
            raise KeyboardInterrupt from None
        queue.fail(run, describe_error(error))
    else:
        queue.end(run, record.state)
    for other in others:
        queue.put_back(other)


def _has_quit_debugger(error: BaseException | None) -> bool:
    if error is None:
        return False
    return isinstance(error, BdbQuit) or _has_quit_debugger(error.__cause__)
