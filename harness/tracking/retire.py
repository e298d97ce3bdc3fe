"""Retire runs, so that tables leave them out."""

from __future__ import annotations

from dataclasses import replace

from harness.core.errors import ConfigError
from harness.tracking.attempt import busy_among
from harness.tracking.record import Record, RecordError
from harness.tracking.runs_folder import Runs

REMEDY = "run this command as a user, and on a machine, that can write there"


def retire(runs: Runs, key: str, reason: str) -> list[Record]:
    """Retire a run, and all runs that evaluate it or compare it with other candidates; return their new records."""
    if runs.read(key) is None:
        raise ConfigError(f"there is no run {key} in {runs.path}")
    records = [record for one in runs.keys() if (record := _readable(runs, one)) is not None]  # noqa: SIM118
    chosen = [record for record in records if record.key == key or key in _made_of(record)]
    retired = [replace(record, state="retired", error=reason) for record in chosen]
    try:
        for folder in busy_among(runs.folder(record.key) for record in chosen):
            raise ConfigError(f"{folder.parent.name} is running; stop its sweep first")
        for record in retired:
            runs.write(record)
    except OSError as error:
        raise ConfigError(f"{runs.path} cannot be written ({error.strerror}); {REMEDY}") from None
    return retired


def _made_of(record: Record) -> set[object]:
    """Return the keys of the encoder that a run evaluates, and of the candidates from which it chooses the best."""
    return {record.spec.get("subject"), *record.spec.get("candidates", ())}


def _readable(runs: Runs, key: str) -> Record | None:
    try:
        return runs.read(key)
    except RecordError:
        return None
