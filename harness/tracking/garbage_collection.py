"""Find files and runs that can be deleted."""

from __future__ import annotations

import shutil
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.core.atomic_write import stale_temporary_files
from harness.core.lease import find_abandoned
from harness.core.storage_failures import list_folder, path_exists
from harness.specs.base import ENCODER_FILE
from harness.tracking.attempt import find_busy_attempts
from harness.tracking.record import FINISHED_STATES, Record, RecordError, read_record_file
from harness.tracking.retire import FINISHED_FILE
from harness.tracking.runs_folder import (
    FEATURES_FOLDER,
    NETWORK_FILE,
    RECORD_FILE,
    RunsFolder,
    attempt_number,
    last_attempt_folder,
)


@dataclass(frozen=True)
class Garbage:
    """A folder or file that can be deleted."""

    path: Path
    why: str
    bytes: int

    @property
    def has_results(self) -> bool:
        """Return whether the folder of a run or of an attempt has results."""
        return _finished_once(self.path)

    def remove(self) -> None:
        if self.path.is_dir():
            shutil.rmtree(self.path)
        else:
            self.path.unlink()


def find_garbage(
    runs: RunsFolder, ray: Path, referenced: Collection[str], awaited: Collection[str] = ()
) -> Iterator[Garbage]:
    """Yield files and folders that can be deleted without losing any result.

    Files that killed processes have left can be deleted, and so can runs that were retired before they had finished. If
    tables need a run, its checkpoints can be deleted once it has finished, because its encoder is stored separately.
    Fine-tuned networks and image features can be deleted if no other run needs them.

    referenced: keys of all runs in all tables.
    awaited: keys of the runs whose files are still needed by unfinished runs. During a sweep, all networks and features
        are kept, because runs of another checkout may need them.
    """
    sweeping = driver_is_running(ray)
    for folder, record in _idle_runs(runs):
        if _is_retired(record) and folder.name not in referenced:
            if not _finished_once(folder):
                yield _measure_garbage(folder, "retired")
        elif folder.name in referenced or _is_imported(record):
            yield from _garbage_in_run(folder, record, sweeping or folder.name in awaited)
    for ray_folder in sorted(find_abandoned(ray.glob("*"))):
        yield _measure_garbage(ray_folder, "left by a sweep that was killed")


def find_unreferenced_runs(runs: RunsFolder, ray: Path, referenced: Collection[str]) -> Iterator[Garbage]:
    """Yield runs that no table of this checkout needs, and finished attempts that no longer count, with their results.

    Tables of another checkout may still need a run that is yielded here. During a sweep, no runs are yielded, because
    the sweep may be about to use them. Imported encoders are kept, because they cannot be computed again.
    """
    if driver_is_running(ray):
        return
    for folder, record in _idle_runs(runs):
        if folder.name in referenced or _is_imported(record):
            yield from (
                _measure_garbage(attempt, "finished, then retired")
                for attempt in _earlier_attempts(folder, ("retired",))
                if _finished_once(attempt)
            )
            for attempt in _earlier_attempts(folder, FINISHED_STATES):
                yield _measure_garbage(attempt, "finished, then repeated with other inputs")
        elif not _is_retired(record) or _finished_once(folder):
            description = (
                "never started" if record is None else f"{record.kind}, {record.state}, of commit {record.commit[:7]}"
            )
            yield _measure_garbage(folder, f"{description}; no table of this checkout names it")


def driver_is_running(ray: Path) -> bool:
    """Return whether a sweep is running, which is the case if a process still renews the lease of a sweep's folder."""
    sweeps = set(list_folder(ray))
    return find_abandoned(sweeps) != sweeps


def _idle_runs(runs: RunsFolder) -> Iterator[tuple[Path, Record | None]]:
    """Yield the folders of all runs on which no process works, with their records; unreadable records are skipped."""
    latest = {}
    for base in sorted(path for path in runs.path.glob("*") if path.is_dir()):
        with suppress(RecordError):
            latest[base] = runs.attempt_folder(base.name)
    busy = find_busy_attempts(latest.values())
    for base, folder in latest.items():
        with suppress(RecordError):
            if folder not in busy:
                yield base, runs.read(base.name)


def _is_imported(record: Record | None) -> bool:
    return record is not None and record.kind == "imported" and not _is_retired(record)


def _is_retired(record: Record | None) -> bool:
    return record is not None and record.state == "retired"


def _earlier_attempts(folder: Path, states: Collection[str]) -> list[Path]:
    """Return the folders of all attempts at a run that have one of these states, except the last attempt."""
    earlier = (path for path in folder.glob("attempt-*") if path != last_attempt_folder(folder))
    return sorted(path for path in earlier if _record_field(path, "state") in states)


def _finished_once(folder: Path) -> bool:
    """Return whether a run, or any attempt at it, has left an encoder or results.

    If the record of the run is unreadable, return True, to be safe.
    """
    attempts = filter(attempt_number, list_folder(folder))
    if path_exists(folder / ENCODER_FILE) or any(_finished_once(attempt) for attempt in attempts):
        return True
    has_ended = _record_field(folder, "state") in FINISHED_STATES or path_exists(folder / FINISHED_FILE)
    return has_ended or bool(_record_field(folder, "results"))


def _record_field(folder: Path, field: str) -> object:
    """Return a field of a folder's record, None if there is no record, or "unreadable" if the record is damaged."""
    try:
        record = read_record_file(folder / RECORD_FILE)
    except RecordError:
        return "unreadable"
    return None if record is None else getattr(record, field)


def _garbage_in_run(run_folder: Path, record: Record | None, awaited: bool) -> Iterator[Garbage]:
    """Yield files that can be deleted from the folder of a run, although the run itself is kept."""
    folder = last_attempt_folder(run_folder)
    retired = _earlier_attempts(run_folder, ("retired",))
    yield from (_measure_garbage(attempt, "retired") for attempt in retired if not _finished_once(attempt))
    for path in sorted({*stale_temporary_files(run_folder), *stale_temporary_files(folder)}):
        yield _measure_garbage(path, "half-written by a process that was killed")
    for path in sorted(run_folder.glob("attempt-*/checkpoints")):
        if path.parent != folder and _record_field(path.parent, "state") != "retired":
            yield _measure_garbage(path, "a later attempt has copied these checkpoints")
    if record is not None and record.state == "done" and (folder / "checkpoints").is_dir():
        yield _measure_garbage(folder / "checkpoints", "the run is done")
    for name, why in ((NETWORK_FILE, "the choice is made"), (FEATURES_FOLDER, "no evaluation needs them any more")):
        if (folder / name).exists() and not awaited:
            yield _measure_garbage(folder / name, why)


def _measure_garbage(path: Path, why: str) -> Garbage:
    return Garbage(path, why, sum(file.stat().st_size for file in (path, *path.rglob("*")) if file.is_file()))
