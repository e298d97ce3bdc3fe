"""Retire and restore runs, and find files that can be deleted without losing a result.

A retired run keeps its files, but tables leave it out, and the next command that needs it executes it again.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.files import list_folder, stale_temporary_files, write_json
from harness.core.lease import find_abandoned
from harness.tracking.attempts import find_busy_attempts
from harness.tracking.records import (
    FEATURES_FOLDER,
    FINISHED_STATES,
    NETWORK_FILE,
    RECORD_FILE,
    STATE_FILE,
    Record,
    RecordError,
    RunsFolder,
    add_checksum,
    attempt_number,
    read_record_file,
)

FINISHED_FILE = "before_retirement.json"  # in the folder of an attempt, the record with which it had finished
WRITE_REMEDY = "run this command as a user, and on a machine, that can write there"


def retire_run(runs: RunsFolder, key: str, reason: str) -> list[Record]:
    """Retire a run, and all runs that evaluate it or compare it with other candidates; return their new records."""
    if runs.read(key) is None:
        raise ConfigError(f"there is no run {key} in {runs.path}")
    records = [record for other_key in runs.keys() if (record := _read_if_valid(runs, other_key)) is not None]  # noqa: SIM118
    chosen = [record for record in records if record.key == key or key in _input_keys(record)]
    retired = [replace(record, state="retired", error=reason) for record in chosen]
    try:
        for folder in find_busy_attempts(runs.attempt_folder(record.key) for record in chosen):
            raise ConfigError(f"{folder.parent.name} is running; stop its sweep first")
        for record in (record for record in chosen if record.state in FINISHED_STATES):
            write_json(runs.attempt_folder(record.key) / FINISHED_FILE, add_checksum(record))
        for record in retired:
            _delete_features(runs, record)
            runs.write(record)
    except OSError as error:
        raise ConfigError(f"{runs.path} cannot be written ({error.strerror}); {WRITE_REMEDY}") from None
    return retired


def restore_runs(runs: RunsFolder, keys: Collection[str]) -> list[Record]:
    """Give retired runs their results back, with the evaluations that were retired with them; return their records.

    A repetition that has begun since is set aside, and one that has finished stays.
    """
    found: dict[str, tuple[Path, Record, str | None]] = {}
    for key, present in runs.read_all(runs.keys()).items():
        folder = runs.run_folder(key)
        for attempt in (
            () if present.state in FINISHED_STATES else (folder, *sorted(folder.glob("attempt-*"), key=attempt_number))
        ):
            if (finished := read_record_file(attempt / FINISHED_FILE)) and (
                retired := read_record_file(attempt / RECORD_FILE)
            ):
                found[key] = attempt, finished, retired.error
    reasons = {key: reason for key, (_, _, reason) in found.items() if key in keys}
    chosen = [
        (attempt, record)
        for attempt, record, reason in found.values()
        if any(reasons.get(str(key)) == reason for key in (record.key, *_input_keys(record)) if key in reasons)
    ]
    try:
        for folder in find_busy_attempts(runs.attempt_folder(record.key) for _, record in chosen):
            raise ConfigError(f"{folder.parent.name} is running; stop its sweep first")
        for attempt, record in chosen:
            if attempt != (last := runs.attempt_folder(record.key)):  # the last attempt is the one that counts
                attempt.rename(last.with_name(f"attempt-{attempt_number(last) + 1}"))
            runs.write(record)
            (runs.attempt_folder(record.key) / FINISHED_FILE).unlink()
    except OSError as error:
        raise ConfigError(f"{runs.path} cannot be written ({error.strerror}); {WRITE_REMEDY}") from None
    return [record for _, record in chosen]


def _input_keys(record: Record) -> set[object]:
    """Return the keys of the encoder that a run evaluates, and of the candidates from which it chooses the best."""
    return {record.spec.get("subject"), *record.spec.get("candidates", ())}


def _delete_features(runs: RunsFolder, record: Record) -> None:
    """Delete the cached features that an evaluation has used, or its repetition would give the same result."""
    if record.kind in ("knn", "logistic"):
        folder = runs.attempt_folder(record.spec["subject"]) / FEATURES_FOLDER
        for file in folder.glob(f"{record.spec['data']['dataset']}-*.safetensors"):
            file.unlink(missing_ok=True)


def _read_if_valid(runs: RunsFolder, key: str) -> Record | None:
    try:
        return runs.read(key)
    except RecordError:
        return None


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
