"""Retire runs, so that tables leave them out."""

from __future__ import annotations

from dataclasses import replace

from harness.core.errors import ConfigError
from harness.tracking.attempt import find_busy_attempts
from harness.tracking.record import Record, RecordError
from harness.tracking.runs_folder import RunsFolder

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
        for record in retired:
            runs.write(record)
    except OSError as error:
        raise ConfigError(f"{runs.path} cannot be written ({error.strerror}); {WRITE_REMEDY}") from None
    return retired


def _input_keys(record: Record) -> set[object]:
    """Return the keys of the encoder that a run evaluates, and of the candidates from which it chooses the best."""
    return {record.spec.get("subject"), *record.spec.get("candidates", ())}


def _read_if_valid(runs: RunsFolder, key: str) -> Record | None:
    try:
        return runs.read(key)
    except RecordError:
        return None
