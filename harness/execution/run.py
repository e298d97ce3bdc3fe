"""Execute one run in the current process, for a worker of Ray or for `--debug`."""

from __future__ import annotations

import socket
import time
import traceback
from bdb import BdbQuit
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import torch

from harness.core.devices import is_accelerator
from harness.core.errors import CustomCodeError, UserError, classify_custom_error, describe_error, is_disk_full
from harness.data.storage.beton import DamagedDatasetError, reset_checksum_cache
from harness.execution.active_run import ActiveRun, start_run
from harness.execution.companions import start_companion
from harness.execution.context import RunContext
from harness.execution.evaluate import RUNNERS, run_linear_group
from harness.execution.local_copies import copy_on_every_node, discard_copy
from harness.execution.pretrain import pretrain
from harness.execution.progress_file import read_progress
from harness.execution.run_log import RunLog, log_path
from harness.execution.run_observer import never_stop
from harness.specs.datasets import register_custom_datasets
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempt import Attempt, RunBusyError, TakenOverError
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.training import loop
from harness.training.compilation import explain_compiler_failure
from harness.training.distributed import world_and_rank
from harness.training.loop import Diverged, Stopped
from harness.training.precision import prepare_device, run_precision


class DiskFullError(RuntimeError):
    """Raised when the disk is full; the run can resume from its last checkpoint once there is space."""


def execute_run(
    key: str, context: RunContext, companions: Sequence[str] = (), stop_requested: Callable[[], bool] = never_stop
) -> Record:
    """Execute the run `key` to its end, starting from its last checkpoint if there is one, and return its record.

    Every process that works on the run calls this function, but only the first process writes files other than the
    log. `companions` are the keys of linear evaluations that use the same image features as this run, and are trained
    together with it if possible.

    Raises RunBusyError if another process works on the run. Raises Stopped once `stop_requested` returns True,
    which is asked after every update. A stop does not change the run's record, and the run can be resumed.
    """
    log = RunLog(log_path(RunsFolder(Path(context.runs)), key), world_and_rank()[1])
    with log.copy_output():
        try:
            return _start_and_execute(key, context, companions, stop_requested, log)
        except (RunBusyError, Stopped):
            raise
        except Exception:
            log.write(traceback.format_exc())
            raise


def _start_and_execute(
    key: str, context: RunContext, companions: Sequence[str], stop_requested: Callable[[], bool], log: RunLog
) -> Record:
    torch.set_num_threads(context.threads)
    reset_checksum_cache()
    register_custom_datasets(Path(context.data))
    runs, group = RunsFolder(Path(context.runs)), list[ActiveRun]()
    try:
        first = start_run(key, context, stop_requested)
        if first is None:
            raise RunBusyError(f"{runs.run_folder(key)} is in use by another process")
        # another sweep has finished the run since this sweep was planned
        if isinstance(first, Record):
            return first
        group.append(first)
        for companion in companions:
            started = start_companion(first, companion, stop_requested)
            if started is not None:
                group.append(started)
                log.paths.append(log_path(runs, companion))
        log.write(f"--- attempt begun at {time.strftime('%Y-%m-%d %H:%M:%S %Z')} on {socket.gethostname()}\n")
        return _execute_group(group, context)
    except DamagedDatasetError as error:
        discard_copy(error.path, context)
        raise
    except OSError as error:
        if is_disk_full(error):
            raise _disk_full_error(runs) from error
        raise
    finally:
        for run in group:
            if run.attempt is not None:
                run.attempt.release()


def _execute_group(group: Sequence[ActiveRun], context: RunContext) -> Record:
    """Execute all runs in `group` to their end, and return the record of the first run."""
    ended: dict[str, Record] = {}
    try:
        with _blame_custom_code(group[0].runs), _explain_out_of_memory(group[0]), explain_compiler_failure():
            for run, record in _pretrain_or_evaluate(group, context):
                ended[run.record.key] = run.end(record)
    # the run continues later, and the process that finishes it will write the final record
    except (TakenOverError, Stopped):
        raise
    except Exception as error:
        full = is_disk_full(error)
        for run in group:
            if run.attempt is not None and run.record.key not in ended:
                _record_failure(run.attempt, _disk_full_error(run.runs) if full else error)
        raise
    return ended[group[0].record.key]


def _pretrain_or_evaluate(group: Sequence[ActiveRun], context: RunContext) -> Iterator[tuple[ActiveRun, Record]]:
    """Yield each run with its final record as soon as the run has ended."""
    first = group[0]
    prepare_device(run_precision(first.spec), torch.device(context.device))
    if is_accelerator(torch.device(context.device)):  # an accelerator also compiles the colour operations
        torch.compiler.set_stance("force_eager" if context.compiles is False else "default")
    if context.scratch and world_and_rank()[0] > 1:
        copy_on_every_node(first.dataset, first.training_spec.training_split)
        if first.spec.is_scored:
            copy_on_every_node(first.dataset, "test")
    if len(group) > 1:
        yield from run_linear_group(group)
        return
    spec = first.spec
    try:
        yield first, pretrain(first, spec) if isinstance(spec, PretrainSpec) else RUNNERS[spec.kind](first, spec)
    except Diverged as divergence:
        yield first, first.diverged_record(divergence)


@contextmanager
def _explain_out_of_memory(run: ActiveRun) -> Iterator[None]:
    """Raise DeviceFullError if the GPU is full outside an update: in compilation, augmentation or scoring."""
    try:
        yield
    except torch.OutOfMemoryError as error:
        progress = read_progress(run.folder)
        raise loop.DeviceFullError(progress.done if progress else 0, run.ranks) from error


@contextmanager
def _blame_custom_code(runs: RunsFolder) -> Iterator[None]:
    """Raise CustomCodeError for a mistake in any code whose copy lies in the runs, such as an encoder's `forward`."""
    try:
        yield
    except (UserError, BdbQuit, torch.distributed.DistError):
        raise
    except Exception as error:
        frames = [
            one for one in traceback.extract_tb(error.__traceback__) if Path(one.filename).is_relative_to(runs.path)
        ]
        if not frames or classify_custom_error(error) is not CustomCodeError:
            raise
        where = f"{frames[-1].filename}:{frames[-1].lineno}"
        raise CustomCodeError(f"{where}: {describe_error(error)}") from error


def _disk_full_error(runs: RunsFolder) -> DiskFullError:
    return DiskFullError(f"no space is left for {runs.path}; free some, and the same command resumes the run")


def _record_failure(attempt: Attempt, error: Exception) -> None:
    with suppress(OSError):  # if the disk is full, the record cannot be written, but the caller still gets the error
        attempt.end(attempt.record.with_end("failed", time.time(), error=f"{type(error).__name__}: {error}"))
