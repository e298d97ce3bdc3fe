"""Retire and restore runs, and find files that can be deleted without losing a result.

A retired run keeps its files but is excluded from tables, and the next command that needs the run repeats it.
"""

import re
import shutil
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from harness.core.errors import ConfigError
from harness.core.files import list_folder, stale_temporary_files, write_json
from harness.core.lease import find_abandoned
from harness.tracking.attempts import find_busy_attempts
from harness.tracking.records import (
    CHECKPOINTS_FOLDER,
    FEATURES_FOLDER,
    FINISHED_STATES,
    RECORD_FILE,
    SNAPSHOTS_FOLDER,
    STATE_FILE,
    TUNE_FOLDER,
    Record,
    RecordError,
    RunsFolder,
    add_checksum,
    attempt_number,
    read_record_file,
)

FINISHED_FILE = "before_retirement.json"  # in the attempt's folder; the record from before it was retired
WRITE_REMEDY = "run this command from an account and a machine with write access"
# as launch/ray_tune/results.py names them; the same folder may also hold the user's own Tune experiments
_OUR_TUNE_EXPERIMENT = re.compile(r".+_\d{4}-\d\d-\d\d_\d\d-\d\d-\d\d_[0-9a-f]{6}")


# Retiring


def retire_runs(store: RunsFolder, keys: Collection[str], reason: str) -> list[Record]:
    """Retire runs, and the evaluation and selection runs that depend on them; return the new records."""
    chosen = [record for record in _read_valid_records(store) if {record.key, *_list_input_keys(record)} & set(keys)]
    retired = []
    for record in chosen:
        is_alone = record.is_retired_alone or set(keys).isdisjoint(_list_input_keys(record))
        retired.append(replace(record, state="retired", error=reason, is_retired_alone=is_alone))
    with explain_write_error(store):
        _refuse_busy_runs(store, chosen)
        for record in chosen:
            if record.state != "retired":
                write_json(store.attempt_folder(record.key) / FINISHED_FILE, add_checksum(record))
        for record in retired:
            _delete_features(store, record)
            store.write(record)
    return retired


def restore_runs(store: RunsFolder, keys: Collection[str]) -> list[Record]:
    """Restore retired runs, and the evaluations that were retired with them; return their records.

    An unfinished rerun is set aside. If a rerun has finished, it is kept and the retired result is not restored.
    """
    retirements = _find_retirements(store)
    named = {retirement.finished.key for retirement in retirements}.intersection(keys)
    chosen = []
    for retirement in retirements:
        follows_input = not retirement.is_alone and named.intersection(_list_input_keys(retirement.finished))
        if retirement.finished.key in named or follows_input:
            chosen.append(retirement)
    restored = [retirement.finished for retirement in chosen]
    with explain_write_error(store):
        _refuse_busy_runs(store, restored)
        for attempt, record, _ in chosen:
            last = store.attempt_folder(record.key)
            if attempt != last:  # the last attempt is the one that counts
                attempt.rename(last.with_name(f"attempt-{attempt_number(last) + 1}"))
            store.write(record)
            (store.attempt_folder(record.key) / FINISHED_FILE).unlink()
    return restored


class _Retirement(NamedTuple):
    """An attempt that was retired, and its record from before."""

    attempt: Path
    finished: Record
    is_alone: bool


def _find_retirements(store: RunsFolder) -> list[_Retirement]:
    """Return the last retirement of each run that has not finished again since; one with a result is preferred."""
    last: dict[str, _Retirement] = {}
    for key, present in store.read_all(store.keys()).items():
        if present.state in FINISHED_STATES:
            continue
        folder = store.run_folder(key)
        for attempt in (folder, *sorted(folder.glob("attempt-*"), key=attempt_number)):
            finished = read_record_file(attempt / FINISHED_FILE)
            if finished is None:
                continue
            retired = read_record_file(attempt / RECORD_FILE)
            has_result = key in last and last[key].finished.state in FINISHED_STATES
            if retired is not None and (finished.state in FINISHED_STATES or not has_result):
                last[key] = _Retirement(attempt, finished, retired.is_retired_alone)
    return list(last.values())


def _read_valid_records(store: RunsFolder) -> list[Record]:
    """Return all valid records; unlike `read_all`, propagate storage errors."""
    keys = store.keys()
    records = []
    for key in keys:
        with suppress(RecordError):
            records.append(store.read(key))
    return [record for record in records if record is not None]


def _list_input_keys(record: Record) -> list[str]:
    """Return the keys of the encoder that a run evaluates, and of the candidates from which it chooses the best."""
    keys = list(record.spec.get("candidates", ()))
    if "subject" in record.spec:
        keys.append(record.spec["subject"])
    return keys


def _refuse_busy_runs(store: RunsFolder, records: Iterable[Record]) -> None:
    busy = find_busy_attempts(store.attempt_folder(record.key) for record in records)
    if busy:
        raise ConfigError(f"{min(busy).parent.name} is running; stop its sweep first")


@contextmanager
def explain_write_error(store: RunsFolder) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigError(f"{store.path} is not writable ({error.strerror}); {WRITE_REMEDY}") from None


def _delete_features(store: RunsFolder, record: Record) -> None:
    """Delete the cached features that an evaluation may have used, so that a rerun recomputes them."""
    if "subject" in record.spec:
        folder = store.attempt_folder(record.spec["subject"]) / FEATURES_FOLDER
        for file in folder.glob(f"{record.spec['data']['dataset']}-*.safetensors"):
            file.unlink(missing_ok=True)


# Files that can be deleted


@dataclass(frozen=True)
class Garbage:
    """A folder or file that can be deleted. `contents` names the files in it that the user should see first."""

    path: Path
    why: str
    bytes: int
    contents: tuple[str, ...] = ()

    def remove(self) -> None:
        if self.path.is_dir() and not self.path.is_symlink():
            shutil.rmtree(self.path)
        else:
            self.path.unlink()


def measure_garbage(path: Path, why: str) -> Garbage:
    files = [file for file in (path, *path.rglob("*")) if file.is_file()]
    return Garbage(path, why, sum(file.stat().st_size for file in files))


def find_garbage(store: RunsFolder, ray_folder: Path) -> Iterator[Garbage]:
    """Yield caches and leftovers, but nothing that only training could restore. A sweep may need cached features."""
    records = _read_idle_runs(store)
    for key, record in records.items():
        yield from _find_leftovers(store, key, record)
    if not driver_is_running(ray_folder):
        for key in records:
            if (features := store.attempt_folder(key) / FEATURES_FOLDER).exists():
                yield measure_garbage(features, "cached features; recomputed when needed")
        for folder in sorted(store.path.parent.glob(f"{TUNE_FOLDER}/*/")):
            if _OUR_TUNE_EXPERIMENT.fullmatch(folder.name):
                yield measure_garbage(folder, "Ray Tune's copy of the curves and validation scores")
    for folder in sorted(find_abandoned(ray_folder.glob("*"))):
        yield measure_garbage(folder, "left by a sweep that was killed")


def find_last_states(store: RunsFolder, keys: Iterable[str]) -> Iterator[Garbage]:
    return _find_in_attempts(store, keys, STATE_FILE, "final training state; the results and the encoder are kept")


def find_snapshots(store: RunsFolder, keys: Iterable[str]) -> Iterator[Garbage]:
    return _find_in_attempts(store, keys, SNAPSHOTS_FOLDER, "snapshots; the results and the final encoder are kept")


def _find_in_attempts(store: RunsFolder, keys: Iterable[str], name: str, why: str) -> Iterator[Garbage]:
    """Yield the file or folder with this name in each attempt at these runs, unless a process works on the attempt."""
    paths = []
    for key in sorted(keys):
        paths += sorted(store.run_folder(key).glob(f"attempt-*/{name}"))
    busy = find_busy_attempts(path.parent for path in paths)
    for path in paths:
        if path.parent not in busy:
            yield measure_garbage(path, why)


def driver_is_running(ray_folder: Path) -> bool:
    """Return whether a sweep is running, which is the case if a process still renews the lease of a sweep's folder."""
    sweeps = set(list_folder(ray_folder))
    return find_abandoned(sweeps) != sweeps


def _read_idle_runs(store: RunsFolder) -> dict[str, Record | None]:
    """Return the records of the runs on which no process works, by key; a run that cannot be read is left alone."""
    attempts = {}
    for folder in sorted(store.path.glob("*/")):
        with suppress(RecordError):
            attempts[folder.name] = store.attempt_folder(folder.name)
    busy = find_busy_attempts(attempts.values())
    records = {}
    for key, attempt in attempts.items():
        if attempt not in busy:
            with suppress(RecordError):
                records[key] = store.read(key)  # None for an untrained encoder, which may have features
    return records


def _find_leftovers(store: RunsFolder, key: str, record: Record | None) -> Iterator[Garbage]:
    """Yield a run's half-written files, and its checkpoints once it has finished.

    Any other run may still resume: another experiment may need a stopped trial, and a retired run can be restored.
    """
    folder = store.run_folder(key)
    last_attempt = store.attempt_folder(key)
    for place in sorted({folder, last_attempt, last_attempt / SNAPSHOTS_FOLDER}):
        for path in sorted(stale_temporary_files(place)):
            yield measure_garbage(path, "partially written by a process that was killed")
    if record is not None and record.state in FINISHED_STATES:
        for path in sorted({last_attempt / CHECKPOINTS_FOLDER, *folder.glob(f"attempt-*/{CHECKPOINTS_FOLDER}")}):
            if path.is_dir():
                yield measure_garbage(path, f"the run is {record.state}")
