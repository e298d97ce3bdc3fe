"""Find files and runs that can be deleted."""

from __future__ import annotations

import json
import shutil
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.core.atomic_write import left_behind
from harness.tracking.attempt import busy_among
from harness.tracking.lease import abandoned, abandoned_among
from harness.tracking.record import Record, RecordError
from harness.tracking.runs_folder import FEATURES, NETWORK, RECORD, Runs, last_attempt


@dataclass(frozen=True)
class Rubbish:
    """A folder or file that can be deleted."""

    path: Path
    why: str
    bytes: int

    def remove(self) -> None:
        if self.path.is_dir():
            shutil.rmtree(self.path)
        else:
            self.path.unlink()


def rubbish(runs: Runs, ray: Path, named: Collection[str], awaited: Collection[str] = ()) -> Iterator[Rubbish]:
    """Yield files and folders that can be deleted without losing any result.

    Files that killed processes have left can be deleted, and so can runs that were retired before they had finished. If
    tables need a run, its checkpoints can be deleted once it has finished, because its encoder is stored separately.
    Fine-tuned networks and image features can be deleted if no other run needs them.

    named: keys of all runs in all tables.
    awaited: keys of the runs whose files are still needed by unfinished runs. During a sweep, all networks and features
        are kept, because runs of another checkout may need them.
    """
    sweeping = goes_on(ray)
    for folder, record in _at_rest(runs):
        if _retired(record) and folder.name not in named:
            if not _finished_once(folder):
                yield _found(folder, "retired")
        elif folder.name in named or _imported(record):
            yield from _within(folder, record, sweeping or folder.name in awaited)
    for left in sorted(abandoned_among(ray.glob("*"))):
        yield _found(left, "left by a sweep that was killed")


def unnamed(runs: Runs, ray: Path, named: Collection[str]) -> Iterator[Rubbish]:
    """Yield runs that no table of this checkout needs, and finished runs that were retired, with all their results.

    Tables of another checkout may still need a run that is yielded here. During a sweep, no runs are yielded, because
    the sweep may be about to use them. Imported encoders are kept, because they cannot be computed again.
    """
    if goes_on(ray):
        return
    for folder, record in _at_rest(runs):
        if folder.name in named or _imported(record):
            yield from (_found(aside, "finished, then retired") for aside in _aside(folder) if _finished_once(aside))
        elif not _retired(record) or _finished_once(folder):
            made = (
                "never started" if record is None else f"{record.kind}, {record.state}, of commit {record.commit[:7]}"
            )
            yield _found(folder, f"{made}; no table of this checkout names it")


def goes_on(ray: Path) -> bool:
    """Return whether a sweep is running, which is the case if a process still renews the lease of a sweep's folder."""
    sweeps = set(ray.glob("*"))
    return abandoned_among(sweeps) != sweeps


def delete_features(runs: Runs, own: Path, encoder: str) -> None:
    """Delete the cached features of an encoder, unless another sweep is running, which may be about to use them.

    `own` is the temporary folder of the sweep that calls this function. If the features cannot be deleted, they remain
    until `harness gc` deletes them.
    """
    with suppress(OSError):
        folder = runs.folder(encoder) / FEATURES
        if folder.exists() and all(abandoned(sweep) for sweep in own.parent.glob("*") if sweep != own):
            shutil.rmtree(folder)


def _at_rest(runs: Runs) -> Iterator[tuple[Path, Record | None]]:
    """Yield the folders of all runs on which no process works, with their records; unreadable records are skipped."""
    latest = {}
    for base in sorted(path for path in runs.path.glob("*") if path.is_dir()):
        with suppress(RecordError):
            latest[base] = runs.folder(base.name)
    busy = busy_among(latest.values())
    for base, folder in latest.items():
        with suppress(RecordError):
            if folder not in busy:
                yield base, runs.read(base.name)


def _imported(record: Record | None) -> bool:
    return record is not None and record.kind == "imported" and not _retired(record)


def _retired(record: Record | None) -> bool:
    return record is not None and record.state == "retired"


def _aside(folder: Path) -> list[Path]:
    """Return the folders of all retired attempts at a run, except the last attempt.

    Earlier versions of the harness named the folders of retired attempts retired-1, retired-2, ...
    """
    earlier = (path for path in folder.glob("attempt-*") if path != last_attempt(folder))
    return sorted([*folder.glob("retired-*"), *(path for path in earlier if _told(path, "state") == "retired")])


def _finished_once(folder: Path) -> bool:
    """Return whether a run, or any attempt at it, has left an encoder or results.

    If the record of the run is unreadable, return True, to be safe.
    """
    attempts = (*folder.glob("retired-*"), *folder.glob("attempt-*"))
    if (folder / "encoder.safetensors").exists() or any(_finished_once(attempt) for attempt in attempts):
        return True
    return bool(_told(folder, "results"))


def _told(folder: Path, field: str) -> object:
    """Return a field of a folder's record, None if there is no record, or "unreadable" if the record is damaged."""
    try:
        return json.loads((folder / RECORD).read_bytes())[field]
    except FileNotFoundError:
        return None
    except (LookupError, RecursionError, TypeError, ValueError):
        return "unreadable"


def _within(base: Path, record: Record | None, awaited: bool) -> Iterator[Rubbish]:
    """Yield files that can be deleted from the folder of a run, although the run itself is kept."""
    folder = last_attempt(base)
    yield from (_found(aside, "retired") for aside in _aside(base) if not _finished_once(aside))
    for left in sorted({*left_behind(base), *left_behind(folder)}):
        yield _found(left, "half-written by a process that was killed")
    for left in sorted(base.glob("attempt-*/checkpoints")):
        if left.parent != folder and _told(left.parent, "state") != "retired":
            yield _found(left, "a later attempt has copied these checkpoints")
    if record is not None and record.state == "done" and (folder / "checkpoints").is_dir():
        yield _found(folder / "checkpoints", "the run is done")
    for name, why in ((NETWORK, "the choice is made"), (FEATURES, "no evaluation needs them any more")):
        if (folder / name).exists() and not awaited:
            yield _found(folder / name, why)


def _found(path: Path, why: str) -> Rubbish:
    return Rubbish(path, why, sum(file.stat().st_size for file in (path, *path.rglob("*")) if file.is_file()))
