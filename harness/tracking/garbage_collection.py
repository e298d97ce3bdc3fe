"""Find the files that can be deleted without losing a result: caches, leftovers of killed processes, last states."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.core.files import list_folder, stale_temporary_files
from harness.core.lease import find_abandoned
from harness.tracking.attempt import find_busy_attempts
from harness.tracking.record import Record, RecordError
from harness.tracking.runs_folder import FEATURES_FOLDER, NETWORK_FILE, STATE_FILE, RunsFolder


@dataclass(frozen=True)
class Garbage:
    """A folder or file that can be deleted."""

    path: Path
    why: str
    bytes: int

    def remove(self) -> None:
        if self.path.is_dir():
            shutil.rmtree(self.path)
        else:
            self.path.unlink()


def measure_garbage(path: Path, why: str) -> Garbage:
    return Garbage(path, why, sum(file.stat().st_size for file in (path, *path.rglob("*")) if file.is_file()))


def find_garbage(runs: RunsFolder, ray_folder: Path) -> Iterator[Garbage]:
    """Yield caches and leftovers; during a sweep, the networks and features that its runs may read are kept."""
    records = _read_idle_runs(runs)
    for key, record in records.items():
        yield from _find_leftovers(runs, key, record)
    if not driver_is_running(ray_folder):
        yield from _find_caches(runs, records)
    for folder in sorted(find_abandoned(ray_folder.glob("*"))):
        yield measure_garbage(folder, "left by a sweep that was killed")


def find_last_states(runs: RunsFolder, keys: Iterable[str]) -> Iterator[Garbage]:
    """Yield the last states of these runs, also those of earlier attempts, except one whose run is just ending."""
    paths = []
    for key in sorted(keys):
        paths += sorted(runs.run_folder(key).glob(f"attempt-*/{STATE_FILE}"))
    busy = find_busy_attempts(path.parent for path in paths)
    for path in paths:
        if path.parent not in busy:
            yield measure_garbage(path, "a last state; results and encoder stay")


def driver_is_running(ray_folder: Path) -> bool:
    """Return whether a sweep is running, which is the case if a process still renews the lease of a sweep's folder."""
    sweeps = set(list_folder(ray_folder))
    return find_abandoned(sweeps) != sweeps


def _read_idle_runs(runs: RunsFolder) -> dict[str, Record | None]:
    """Return the records of the runs on which no process works, by key; a run that cannot be read is left alone."""
    attempts = {}
    for folder in sorted(runs.path.glob("*/")):
        with suppress(RecordError):
            attempts[folder.name] = runs.attempt_folder(folder.name)
    busy = find_busy_attempts(attempts.values())
    records = {}
    for key, attempt in attempts.items():
        if attempt not in busy:
            with suppress(RecordError):
                records[key] = runs.read(key)  # None for an untrained encoder, which may have features
    return records


def _find_leftovers(runs: RunsFolder, key: str, record: Record | None) -> Iterator[Garbage]:
    """Yield a run's half-written files, and the checkpoints from which no attempt will continue."""
    folder = runs.run_folder(key)
    last_attempt = runs.attempt_folder(key)
    for path in sorted({*stale_temporary_files(folder), *stale_temporary_files(last_attempt)}):
        yield measure_garbage(path, "half-written by a process that was killed")
    for path in sorted(folder.glob("attempt-*/checkpoints")):
        if path.parent != last_attempt:
            yield measure_garbage(path, "checkpoints of an earlier attempt")
    if (
        record is not None
        and record.state in ("done", "stopped", "retired")
        and (last_attempt / "checkpoints").is_dir()
    ):
        yield measure_garbage(last_attempt / "checkpoints", f"the run is {record.state}")


def _find_caches(runs: RunsFolder, records: dict[str, Record | None]) -> Iterator[Garbage]:
    """Yield the features of images, and the networks of candidates among which the best has been chosen."""
    decided = set()
    for record in records.values():
        if record is not None and record.state == "done":
            decided.update(record.spec.get("candidates", ()))
    for key in records:
        attempt = runs.attempt_folder(key)
        if key in decided and (attempt / NETWORK_FILE).exists():
            yield measure_garbage(attempt / NETWORK_FILE, "the best candidate has been chosen")
        if (attempt / FEATURES_FOLDER).exists():
            yield measure_garbage(attempt / FEATURES_FOLDER, "features, which are computed again if needed")
