"""Begin and end attempts at a run, each in its own folder, so that no process can change another's results.

- A process prepares the folder of a new attempt under a hidden name, and then renames it to `attempt-N`. If several
  processes begin attempt N at the same time, only one of them succeeds.
- An attempt ends when the file record.json is created in its folder, which is possible only once. Usually, the process
  that performs the run creates record.json, with the results. If that process seems to be dead,
  another process creates record.json as a link to started.json, and can then take over the run.
- Attempt N + 1 begins only after attempt N has ended without a result, or with a result whose inputs have changed.

A process may be frozen, and continue after another process has taken over its run. The frozen process can then write
only to the folder of its own attempt, which is no longer read. The frozen process cannot change how this attempt has
ended. Mistaking a frozen process for a dead one therefore costs time, but no results.
"""

import os
import shutil
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from harness.core.files import (
    create_json_once,
    fsync_folder,
    is_listed,
    link_once,
    list_folder,
    path_exists,
    read_file,
    rename_once,
    shared_path_exists,
    stale_temporary_files,
    temporary_path,
    write_json,
)
from harness.core.lease import Heartbeat, find_abandoned, is_abandoned, read_lease, seems_abandoned, write_lease
from harness.tracking.inputs import inputs_differ
from harness.tracking.records import (
    ACCEPTED_CODE_FILE,
    CAPTURED_FILE,
    CAPTURING_FILE,
    CHECKPOINTS_FOLDER,
    FINISHED_STATES,
    METRICS_FILE,
    PROGRESS_FILE,
    RECORD_FILE,
    SNAPSHOTS_FOLDER,
    STARTED_FILE,
    SYSTEM_METRICS_FILE,
    Record,
    RunsFolder,
    RunState,
    add_checksum,
    attempt_number,
)

# A new attempt gets these files from the previous attempt. Checkpoints are copied first, so that the copied snapshots
# and metrics are complete up to the copied checkpoint.
INHERITED_FOLDERS = (CHECKPOINTS_FOLDER, SNAPSHOTS_FOLDER)
SELECTION_FILE = "selection.json"
INHERITED_FILES = (
    *INHERITED_FOLDERS,
    SELECTION_FILE,
    ACCEPTED_CODE_FILE,
    CAPTURING_FILE,
    CAPTURED_FILE,
    PROGRESS_FILE,
    METRICS_FILE,
    SYSTEM_METRICS_FILE,
)
MAX_DEATHS_IN_A_ROW = 20  # a run fails after this many processes in a row have died without saving a new checkpoint


class RunBusyError(RuntimeError):
    """Raised if another process is working on the run."""


class TakenOverError(RunBusyError):
    """Raised if another process has taken over the run; the results of this process are then no longer used."""


class Attempt:
    """This process's attempt at a run; `record` is the record with which the attempt began."""

    def __init__(self, folder: Path, record: Record) -> None:
        self.folder = folder
        self.record = record
        self._heartbeat = Heartbeat(folder)

    def raise_if_taken_over(self) -> None:
        """Raise TakenOverError if another process has taken over the run, because further work would be useless."""
        with suppress(OSError):  # shared storage can fail temporarily
            if is_listed(self.folder / RECORD_FILE):
                raise self._taken_over_error()

    def end(self, record: Record) -> None:
        """Write the final record; if another process has taken over the run, write nothing and raise TakenOverError."""
        if not create_json_once(self.folder / RECORD_FILE, add_checksum(record)):
            raise self._taken_over_error()

    def release(self) -> None:
        """Delete the lease, so that another process can continue the run if it has not ended."""
        self._heartbeat.stop()

    def _taken_over_error(self) -> TakenOverError:
        return TakenOverError(f"{self.folder} was taken over by another process; this process stops")


def begin_attempt(
    store: RunsFolder,
    key: str,
    first_record: Callable[[Record | None], Record],
    inputs: Mapping[str, str] | None = None,
) -> Attempt | Record | None:
    """Begin the next attempt at a run and return it.

    If the run has already ended, return its record instead; if another process is working on the run, return None.
    `first_record` is called with the record from which the run continues, or None, and returns the record with which
    the new attempt begins. A run starts from scratch if it was retired, or if the digests of its `inputs` have changed
    since the last attempt. In both cases, the last attempt keeps all its files.
    """
    run_folder = store.run_folder(key)
    previous_folder = store.attempt_folder(key)
    if not end_dead_attempt(previous_folder):
        return None
    previous = store.read(key)
    continues = previous is None or not must_start_again(previous, inputs or {})
    if not continues:
        previous = None
    if previous is not None and previous.state in FINISHED_STATES:
        return previous
    record = replace(first_record(previous), deaths_in_a_row=_count_deaths(previous_folder, previous))
    _delete_stale_files(run_folder, previous_folder)

    prepared = temporary_path(run_folder / uuid.uuid4().hex)
    folder = run_folder / f"attempt-{attempt_number(previous_folder) + 1}"
    try:
        prepared.mkdir(parents=True)
        if continues:
            _inherit_files(previous_folder, prepared)
        has_other_code = previous is not None and (record.earlier or record.packages != previous.packages)
        if has_other_code and not has_saved_work(prepared):  # no result will depend on the earlier code or packages
            record = replace(record, earlier=(), environment=first_record(None).environment)
        write_lease(prepared)
        write_json(prepared / STARTED_FILE, add_checksum(record))
        if not rename_once(prepared, folder) or store.attempt_folder(key) != folder:
            return None
        fsync_folder(run_folder)
    finally:
        shutil.rmtree(prepared, ignore_errors=True)
    if continues:  # the old files can be deleted, because the new attempt has its own links or copies
        for name in INHERITED_FOLDERS:
            shutil.rmtree(previous_folder / name, ignore_errors=True)

    attempt = Attempt(folder, record)
    if record.deaths_in_a_row < MAX_DEATHS_IN_A_ROW:
        return attempt
    failed = record.with_end("failed", time.time(), error=_deaths_message(previous_folder))
    attempt.end(failed)
    attempt.release()
    return failed


def has_saved_work(folder: Path) -> bool:
    """Return whether an attempt has a checkpoint, a snapshot or a recorded choice, which the next attempt keeps."""
    files = [file for name in INHERITED_FOLDERS for file in list_folder(folder / name)]
    return any(not file.name.startswith(".") for file in files) or shared_path_exists(folder / SELECTION_FILE)


def must_start_again(record: Record, inputs: Mapping[str, str]) -> bool:
    """Return whether a run must start from scratch, because it was retired or its inputs have changed."""
    return record.state == "retired" or inputs_differ(record.inputs, inputs)


def attempt_is_over(folder: Path) -> bool:
    """Return whether the attempt in a folder has ended, or the process that made this attempt seems to be dead."""
    return _has_ended(folder) or is_abandoned(folder)


def end_dead_attempt(folder: Path) -> bool:
    """End the attempt in a folder if its process seems to be dead; return whether the attempt has ended."""
    if not attempt_is_over(folder):
        return False
    if attempt_number(folder):
        # started.json is missing if the run was deleted, and a process has written to its folder afterwards
        with suppress(FileNotFoundError):
            link_once(folder / STARTED_FILE, folder / RECORD_FILE)
    return True


def find_busy_attempts(folders: Iterable[Path]) -> set[Path]:
    """Return the folders of attempts on which a process still works; finding out can take LEASE_TIMEOUT_SECONDS."""
    unknown = {folder for folder in folders if not attempt_is_over(folder)}
    find_abandoned(unknown)  # waits until each lease is renewed or has expired
    return {folder for folder in unknown if not attempt_is_over(folder)}


def attempt_seems_over(folder: Path) -> bool:
    """Guess without waiting whether an attempt has ended or its process is dead; never take a run over on a guess."""
    return _has_ended(folder) or seems_abandoned(folder)


def end_idle_run(store: RunsFolder, key: str, state: RunState, reason: str) -> None:
    """Record why a run ends without a result; change nothing if it has ended or a process still works on it.

    This function waits until the process is known to be dead. Ray reports a killed process before it has exited, and a
    process on another node counts as dead only once its lease has expired.
    """
    if find_busy_attempts([store.attempt_folder(key)]):
        return
    record = store.read(key)
    if record is None or record.state != "running":
        return
    attempt = begin_attempt(store, key, lambda _: record)
    if isinstance(attempt, Attempt):
        attempt.end(record.with_end(state, time.time(), error=reason))
        attempt.release()


def _has_ended(folder: Path) -> bool:
    return not attempt_number(folder) or shared_path_exists(folder / RECORD_FILE)


def _delete_stale_files(run_folder: Path, previous_folder: Path) -> None:
    for stale in (*stale_temporary_files(run_folder), *stale_temporary_files(previous_folder)):
        if stale.is_dir():
            shutil.rmtree(stale)
        else:
            stale.unlink(missing_ok=True)


def _inherit_files(previous_folder: Path, folder: Path) -> None:
    """Give a new attempt the files from which it continues; files that are never changed are linked, not copied."""
    for name in INHERITED_FILES:
        source = previous_folder / name
        if not shared_path_exists(source):
            continue
        if path_exists(f"{source}/"):  # a folder; `is_dir` may hide a failure of the storage
            files = [file for file in list_folder(source) if not file.name.startswith(".")]
            (folder / name).mkdir()
        else:
            files = [source]
        for file in files:
            target = folder / file.relative_to(previous_folder)
            # a file is missing if the earlier attempt's process is still alive and deleted it
            with suppress(FileNotFoundError):
                if name in (METRICS_FILE, SYSTEM_METRICS_FILE):
                    _copy_file(file, target)
                else:
                    _link_file(file, target)
    for path in (*(folder / name for name in INHERITED_FOLDERS), folder):
        if path.is_dir():
            fsync_folder(path)


def _link_file(file: Path, name: Path) -> None:
    try:
        os.link(file, name)
    except FileNotFoundError:
        raise
    except OSError:  # some file systems do not support hard links across folders
        _copy_file(file, name)


def _copy_file(file: Path, name: Path) -> None:
    content = read_file(file)
    with name.open("wb") as target:
        target.write(content)
        target.flush()
        os.fsync(target.fileno())


def _count_deaths(previous_folder: Path, previous: Record | None) -> int:
    """Return how many processes in a row have died while working on a run, without saving a new checkpoint."""
    if previous is None or previous.state != "running" or read_lease(previous_folder) is None:
        return 0
    started_ns = (previous_folder / STARTED_FILE).stat().st_mtime_ns
    if any(path.stat().st_mtime_ns > started_ns for path in previous_folder.glob(f"{CHECKPOINTS_FOLDER}/*")):
        return 0
    return previous.deaths_in_a_row + 1


def _deaths_message(previous_folder: Path) -> str:
    owner = read_lease(previous_folder)
    last = f"; the last one was process {owner.pid} on {owner.host}" if owner else ""
    problem = f"{MAX_DEATHS_IN_A_ROW} processes in a row died without saving a new checkpoint{last}"
    return f"{problem}; fix the cause, then run the command again"
