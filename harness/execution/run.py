"""Execute one run in the current process, for a worker of Ray or for `--debug`.

Linear evaluations with the same encoder and the same batches are trained together, so that the features of each batch
are computed only once. Such runs form a *group*, which its first run leads; this does not change any result.
"""

import socket
import sys
import time
import traceback
from bdb import BdbQuit
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Any, TextIO

import torch

from harness.core.devices import is_accelerator
from harness.core.errors import (
    CustomCodeError,
    DataError,
    FaultyGpuError,
    UserError,
    classify_custom_error,
    describe_error,
    is_disk_full,
)
from harness.data.storage.beton import DamagedDatasetError, reset_checksum_cache
from harness.execution.active_run import ActiveRun, start_run
from harness.execution.context import RunContext
from harness.execution.divergence import confirm_divergence
from harness.execution.evaluate import evaluate, evaluate_together
from harness.execution.pretrain import pretrain
from harness.execution.progress_file import read_progress
from harness.execution.rescore import rescore
from harness.execution.run_dataset import copy_on_every_node, discard_copy
from harness.execution.run_observer import never_stop
from harness.execution.system_metrics import log_system_metrics
from harness.specs.base import RunSpec
from harness.specs.datasets import find_prepared_datasets
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempts import Attempt, RunBusyError, TakenOverError, must_start_again
from harness.tracking.inputs import needs_rescoring, read_inputs
from harness.tracking.records import CHECKPOINTS_FOLDER, FINISHED_STATES, Record, RecordError, RunsFolder, read_spec
from harness.training import loop
from harness.training.checkpoint import Checkpoints
from harness.training.compilation import explain_compiler_failure
from harness.training.distributed import broadcast_from_rank0, world_and_rank
from harness.training.loop import Diverged, Stopped
from harness.training.precision import prepare_device, run_precision


class DiskFullError(RuntimeError):
    """Raised when the disk is full; the run can resume from its last checkpoint once there is space."""


def execute_run(
    key: str, context: RunContext, other_keys: Sequence[str] = (), stop_requested: Callable[[], bool] = never_stop
) -> Record:
    """Complete the run `key`, starting from its last checkpoint if there is one, and return its record.

    Every process that works on the run calls this function, but only the first process writes the run's files, apart
    from its log. `other_keys` are the keys of linear evaluations that use the same image features as this run, and are
    trained together with it if possible. For a finished pretraining run, only outdated test scores are computed again.

    Raises RunBusyError if another process works on the run. Raises Stopped once `stop_requested` returns True,
    which is asked after every step. A stop does not change the run's record, and the run can be resumed.
    """
    _, rank = world_and_rank()
    log = RunLog(context.runs_folder.log_file(key), rank)
    with log.copy_output():
        try:
            return _start_and_execute(key, context, other_keys, stop_requested, log)
        except RunBusyError, Stopped:
            raise
        except Exception:
            log.write(traceback.format_exc())
            raise


def _start_and_execute(
    key: str, context: RunContext, other_keys: Sequence[str], stop_requested: Callable[[], bool], log: RunLog
) -> Record:
    torch.set_num_threads(context.threads)
    reset_checksum_cache()
    find_prepared_datasets(Path(context.data))
    store = context.runs_folder
    group: list[ActiveRun] = []
    try:
        first = start_run(key, context, stop_requested)
        if first is None:
            raise RunBusyError(f"{store.run_folder(key)} is in use by another process")
        # the run lacks only new scores, or another sweep has finished it since this sweep was planned
        if isinstance(first, Record):
            return _renew_scores(first, context)
        group.append(first)
        for other_key in other_keys:
            started = _join_group(first, other_key, stop_requested)
            if started is not None:
                group.append(started)
                log.paths.append(store.log_file(other_key))
        log.write(f"--- attempt begun at {time.strftime('%Y-%m-%d %H:%M:%S %Z')} on {socket.gethostname()}\n")
        with log_system_metrics([run.folder for run in group if run.attempt], torch.device(context.device)):
            return _execute_group(group, context)
    except DamagedDatasetError as error:
        discard_copy(error.path, context)
        raise
    except OSError as error:
        if is_disk_full(error):
            raise _disk_full_error(store) from error
        raise
    finally:
        for run in group:
            if run.attempt is not None:
                run.attempt.release()


def _renew_scores(record: Record, context: RunContext) -> Record:
    """Return the record of a run that has ended, after scoring its classifier again if the test split has changed."""
    store = context.runs_folder
    if not broadcast_from_rank0(lambda: needs_rescoring(store, record)):
        return record
    spec = read_spec(store, record.key, PretrainSpec)
    _set_up_device(spec, context, compiles=False)
    return rescore(record, spec, context)


def _set_up_device(spec: RunSpec, context: RunContext, compiles: bool) -> None:
    device = torch.device(context.device)
    prepare_device(run_precision(spec), device)
    if is_accelerator(device):  # it also compiles the colour augmentation, which needs the same verdict
        torch.compiler.set_stance("default" if compiles else "force_eager")


def _execute_group(group: Sequence[ActiveRun], context: RunContext) -> Record:
    """Execute all runs in `group` to their end, and return the record of the first run."""
    ended: dict[str, Record] = {}
    try:
        with _blame_custom_code(group[0].store), _explain_out_of_memory(group[0]), explain_compiler_failure():
            for run, record in _pretrain_or_evaluate(group, context):
                if record.state == "diverged":
                    unfinished = [other for other in group if other.record.key not in ended]
                    ended[run.record.key] = run.end(confirm_divergence(record, unfinished))
                else:
                    ended[run.record.key] = run.end(record)
    # the run continues later, and the process that finishes it will write the final record
    except TakenOverError, Stopped, FaultyGpuError:
        raise
    except Exception as error:
        reason = _disk_full_error(group[0].store) if is_disk_full(error) else error
        for run in group:
            if run.attempt is not None and run.record.key not in ended:
                _record_failure(run.attempt, reason)
        raise
    return ended[group[0].record.key]


def _pretrain_or_evaluate(group: Sequence[ActiveRun], context: RunContext) -> Iterator[tuple[ActiveRun, Record]]:
    """Yield each run with its final record as soon as the run has ended."""
    first = group[0]
    _set_up_device(first.spec, context, first.compiles)
    world, _ = world_and_rank()
    if context.scratch and world > 1:
        copy_on_every_node(first.dataset, first.training_spec.training_split)
        if first.spec.is_scored:
            copy_on_every_node(first.dataset, "test")
    if len(group) > 1:
        yield from evaluate_together(group)
        return
    spec = first.spec
    try:
        record = pretrain(first, spec) if isinstance(spec, PretrainSpec) else evaluate(first)
    except Diverged as divergence:
        record = first.diverged_record(divergence)
    yield first, record


@contextmanager
def _explain_out_of_memory(run: ActiveRun) -> Iterator[None]:
    """Raise DeviceFullError if the GPU is full outside a step: in compilation, augmentation or scoring."""
    try:
        yield
    except torch.OutOfMemoryError as error:
        progress = read_progress(run.folder)
        raise loop.DeviceFullError(progress.done if progress else 0, run.ranks) from error


@contextmanager
def _blame_custom_code(store: RunsFolder) -> Iterator[None]:
    """Raise CustomCodeError for a mistake in any code whose copy lies in the runs, such as an encoder's `forward`."""
    try:
        yield
    except UserError, BdbQuit, torch.distributed.DistError:
        raise
    except Exception as error:
        stack = traceback.extract_tb(error.__traceback__)
        frames = [frame for frame in stack if Path(frame.filename).is_relative_to(store.path)]
        if not frames or classify_custom_error(error) is not CustomCodeError:
            raise
        where = f"{frames[-1].filename}:{frames[-1].lineno}"
        raise CustomCodeError(f"{where}: {describe_error(error)}") from error


def _disk_full_error(store: RunsFolder) -> DiskFullError:
    return DiskFullError(f"no space is left for {store.path}; free some, then repeat the command to resume")


def _record_failure(attempt: Attempt, error: Exception) -> None:
    with suppress(OSError):  # if the disk is full, the record cannot be written, but the caller still gets the error
        attempt.end(attempt.record.with_end("failed", time.time(), error=f"{type(error).__name__}: {error}"))


# Runs that are trained together


def _join_group(leader: ActiveRun, key: str, stop_requested: Callable[[], bool]) -> ActiveRun | None:
    """If the run `key` can be trained together with `leader`, begin the run and return it; otherwise return None.

    A run can be trained together with `leader` if it uses the same features, has not ended, and no other process works
    on it. Two runs can be trained together only if their last checkpoints are from the same step, because the
    features of earlier steps are not computed again.
    """
    if not broadcast_from_rank0(lambda: _can_join(leader, key)):
        return None
    started = start_run(key, leader.context, stop_requested)
    return started if isinstance(started, ActiveRun) else None


def _can_join(leader: ActiveRun, key: str) -> bool:
    store = leader.store
    try:
        record = store.read(key)
        spec = read_spec(store, key, RunSpec)
        if record is not None and must_start_again(record, read_inputs(store, spec)):
            record = None
        if record is not None and record.state in FINISHED_STATES:
            return False
        step = 0 if record is None else _resume_step(store.attempt_folder(key))
    except RecordError, DataError:  # the user has to look at this run's files first
        return False
    return step == _resume_step(leader.folder) and spec.shared_features == leader.spec.shared_features


def _resume_step(folder: Path) -> int:
    """Return the number of the step from which a run would continue."""
    # the run warns of a damaged checkpoint itself when it continues
    saved = Checkpoints(folder / CHECKPOINTS_FOLDER, warn=lambda _: None).latest()
    return 0 if saved is None else saved[0]


# The log


class RunLog:
    """Keeps what a run prints, and its tracebacks, in one file for all its attempts and ranks.

    It appends whole lines to each of `paths`, the logs of the runs that are trained together.
    """

    def __init__(self, path: Path, rank: int) -> None:
        self.paths = [path]
        self._prefix = f"[rank {rank}] " if rank else ""
        self._unfinished = ""  # the text after the last line break

    def write(self, text: str) -> None:
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        if not lines:
            return
        for path in self.paths:
            # The file is opened every time, because only then does NFS see what other nodes have appended.
            # No run fails because of its log.
            with suppress(OSError), path.open("a", encoding="utf-8", errors="backslashreplace") as file:
                file.write("".join(f"{self._prefix}{line}\n" for line in lines))

    @contextmanager
    def copy_output(self) -> Iterator[None]:
        """Copy Python's stdout and stderr to the log; the file descriptors stay, so that pdb keeps its terminal."""
        stdout = _Tee(sys.stdout, self)
        stderr = _Tee(sys.stderr, self)
        try:
            with redirect_stdout(stdout), redirect_stderr(stderr):
                yield
        finally:
            if self._unfinished:
                self.write("\n")
            self.paths = []  # a logging handler may keep the stream while this process executes other runs


class _Tee:
    """A stream that also writes to a log."""

    def __init__(self, stream: TextIO, log: RunLog) -> None:
        self._stream = stream
        self._log = log

    def write(self, text: str) -> int:
        self._log.write(text)
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
