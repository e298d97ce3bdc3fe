"""Retire runs, so that tables leave them out, and restore them."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.files import write_json
from harness.tracking.attempt import find_busy_attempts
from harness.tracking.record import FINISHED_STATES, Record, RecordError, add_checksum, read_record_file
from harness.tracking.runs_folder import FEATURES_FOLDER, RECORD_FILE, RunsFolder, attempt_number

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
