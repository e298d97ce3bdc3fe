"""Begin and end attempts at a run, each in its own folder, so that no process can change another's results.

- A process prepares the folder of a new attempt under a hidden name, and then renames it to `attempt-N`. If several
  processes begin attempt N at the same time, only one of them succeeds.
- An attempt ends when the file record.json is created in its folder, which is possible only once. Usually, the process
  that executes the run creates record.json, with the results. If the process that executes a run seems to be dead,
  another process creates record.json as a link to started.json, and can then take over the run.
- Attempt N + 1 begins only after attempt N has ended without a result.

A process may be frozen, and continue after another process has taken over its run. The frozen process can then write
only to the folder of its own attempt, which is no longer read. The frozen process cannot change how this attempt has
ended. Mistaking a frozen process for a dead one therefore costs time, but no results.
"""

from __future__ import annotations

import errno
import os
import shutil
import time
import uuid
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

from harness.core.atomic_write import create_json, left_behind, link_once, passing, sync_folder, write_json
from harness.tracking.lease import Heartbeat, abandoned, abandoned_among, read_owner, seems_abandoned, write_lease
from harness.tracking.record import FINISHED, Record
from harness.tracking.runs_folder import RECORD, STARTED, Runs, attempt_number

# A new attempt gets these files from the previous attempt. Checkpoints are copied before the log of metrics, so that
# the copied log contains all metrics up to the copied checkpoint.
CONTINUED = ("checkpoints", "selection.json", "progress.json", "spool.jsonl")
APPENDED = "spool.jsonl"
LOSSES = 20  # a run fails after this many processes in a row have died without saving a new checkpoint


class BusyError(RuntimeError):
    """Raised if another process is working on the run."""


class TakenOverError(BusyError):
    """Raised if another process has taken over the run; the results of this process are then no longer used."""


class Attempt:
    """An attempt of this process to execute a run; `record` is the record with which the attempt began."""

    def __init__(self, folder: Path, record: Record) -> None:
        self.folder, self.record = folder, record
        self._heartbeat = Heartbeat(folder)

    def check(self) -> None:
        """Raise TakenOverError if another process has taken over the run, because further work would be useless."""
        with suppress(OSError):  # shared storage fails now and then
            if (self.folder / RECORD).exists():
                raise self._lost()

    def end(self, record: Record) -> None:
        """Write the final record; if another process has taken over the run, write nothing and raise TakenOverError."""
        if not create_json(self.folder / RECORD, asdict(record)):
            raise self._lost()

    def release(self) -> None:
        """Delete the lease, so that another process can continue the run if it has not ended."""
        self._heartbeat.stop()

    def _lost(self) -> TakenOverError:
        return TakenOverError(f"{self.folder} was taken over by another process; this process stops")


def begin(runs: Runs, key: str, started: Callable[[Record | None], Record]) -> Attempt | Record | None:
    """Begin the next attempt at a run and return it.

    If the run has already ended, return its record instead; if another process is working on the run, return None. The
    function `started` is called with the last record of the run, or None, and returns the first record of the new
    attempt.
    """
    base, before = runs.base(key), runs.folder(key)
    if not reclaim(before):
        return None
    known = runs.read(key)
    if known is not None and known.state in FINISHED:
        return known
    record = replace(started(known), losses=_losses(before, known))
    for left in (*left_behind(base), *left_behind(before)):
        shutil.rmtree(left) if left.is_dir() else left.unlink(missing_ok=True)
    prepared, folder = passing(base / uuid.uuid4().hex), base / f"attempt-{attempt_number(before) + 1}"
    continues = known is None or known.state != "retired"
    try:
        prepared.mkdir(parents=True)
        if continues:
            _copy(before, prepared)
        write_lease(prepared)
        write_json(prepared / STARTED, asdict(record))
        if not _appears(prepared, folder) or runs.folder(key) != folder:
            return None
    finally:
        shutil.rmtree(prepared, ignore_errors=True)
    if continues:  # the old checkpoints can be deleted, because the new attempt has its own links or copies
        shutil.rmtree(before / "checkpoints", ignore_errors=True)
    attempt = Attempt(folder, record)
    if record.losses < LOSSES:
        return attempt
    parked = record.ended("failed", time.time(), error=_parked(before))
    attempt.end(parked)
    attempt.release()
    return parked


def is_free(folder: Path) -> bool:
    """Return whether the attempt in a folder has ended, or the process that made this attempt seems to be dead."""
    return _has_ended(folder) or abandoned(folder)


def reclaim(folder: Path) -> bool:
    """End the attempt in a folder if its process seems to be dead; return whether the attempt has ended."""
    if not is_free(folder):
        return False
    if attempt_number(folder):
        # started.json is missing if the run was deleted, and a process has written to its folder afterwards
        with suppress(FileNotFoundError):
            link_once(folder / STARTED, folder / RECORD)
    return True


def busy_among(folders: Iterable[Path]) -> set[Path]:
    """Return the folders of attempts on which a process still works; finding out can take TIMEOUT_SECONDS."""
    unknown = {folder for folder in folders if not is_free(folder)}
    abandoned_among(unknown)
    return {folder for folder in unknown if not is_free(folder)}


def seems_free(folder: Path) -> bool:
    """Guess without waiting whether an attempt has ended or its process is dead; use this guess only for display."""
    return _has_ended(folder) or seems_abandoned(folder)


def fail(runs: Runs, key: str, error: str) -> None:
    """Record that a run has failed, and why; change nothing if the run has ended or a process still works on it."""
    record = runs.read(key)
    if record is None or record.state != "running":
        return
    attempt = begin(runs, key, lambda _: record)
    if isinstance(attempt, Attempt):
        attempt.end(record.ended("failed", time.time(), error=error))
        attempt.release()


def _has_ended(folder: Path) -> bool:
    try:
        return not attempt_number(folder) or (folder / RECORD).exists()
    except PermissionError:  # this user may not read the folder; `abandoned` returns False in this case too
        return False


def _copy(before: Path, folder: Path) -> None:
    """Give a new attempt the files from which it continues; files that are never changed are linked, not copied."""
    for name in CONTINUED:
        files = [before / name]
        if files[0].is_dir():
            (folder / name).mkdir()
            files = list(files[0].glob("[!.]*"))
        for file in files:
            # a file is missing if it never existed, or if the earlier attempt's process is still alive and deleted it
            with suppress(FileNotFoundError):
                (_copy_file if name == APPENDED else _link)(file, folder / file.relative_to(before))
    for path in (folder / "checkpoints", folder):
        if path.is_dir():
            sync_folder(path)


def _link(file: Path, name: Path) -> None:
    try:
        os.link(file, name)
    except FileNotFoundError:
        raise
    except OSError:  # on some file systems, a file cannot have names in two folders
        _copy_file(file, name)


def _copy_file(file: Path, name: Path) -> None:
    with file.open("rb") as source, name.open("wb") as target:
        shutil.copyfileobj(source, target)
        target.flush()
        os.fsync(target.fileno())


def _appears(prepared: Path, folder: Path) -> bool:
    """Rename a prepared folder; return False if the new name is taken."""
    own = prepared.stat().st_ino
    try:
        prepared.rename(folder)
    except OSError as error:
        if error.errno not in (errno.EEXIST, errno.ENOTEMPTY, errno.ENOENT):
            raise
        # if the first answer of an NFS server was lost, the repeated request finds that the folder was already renamed
        return folder.exists() and folder.stat().st_ino == own
    sync_folder(folder.parent)
    return True


def _losses(before: Path, known: Record | None) -> int:
    """Return how many processes in a row have died while working on a run, without saving a new checkpoint."""
    if known is None or known.state != "running" or read_owner(before) is None:
        return 0
    began = (before / STARTED).stat().st_mtime_ns
    if any(path.stat().st_mtime_ns > began for path in before.glob("checkpoints/*")):
        return 0
    return known.losses + 1


def _parked(before: Path) -> str:
    owner = read_owner(before)
    last = f"; the last one was process {owner.pid} on {owner.host}" if owner else ""
    problem = f"{LOSSES} processes in a row died without saving a new checkpoint{last}"
    return f"{problem}; find out why, then repeat the command"
