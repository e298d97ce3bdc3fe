"""Write and read record.json and started.json, which contain a record and the checksum of its values."""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict
from pathlib import Path
from typing import Any

from harness.core.from_dict import from_dict
from harness.tracking.record import Record, RecordError, permission_message

CHECKSUM_FIELD = "checksum"


def add_checksum(record: Record) -> dict[str, Any]:
    """Return the content of a record's file."""
    values = json.loads(json.dumps(asdict(record)))  # as a reader will find them: all keys are text, and sort as text
    return {**values, CHECKSUM_FIELD: _compute_checksum(values)}


def read_record_file(path: Path) -> Record | None:
    """Return the record in a file, or None if there is no such file; raise RecordError if the file is damaged.

    Records of earlier versions have no checksum, and are accepted. Damage to the checksum's name cannot make a record
    look like one of them, because unknown fields are refused.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    except PermissionError:
        raise RecordError(permission_message(path)) from None
    try:
        values = json.loads(content)
        checksum = values.pop(CHECKSUM_FIELD, None) if isinstance(values, dict) else None
        record = from_dict(Record, values)
        if checksum is not None and checksum != _compute_checksum(values):
            raise ValueError("it has changed since it was written")
    except (RecursionError, ValueError) as error:  # the file is not text, not JSON, or not a valid record
        raise RecordError(
            f"{path} is not a valid record ({error})",
            "restore it from a backup, or delete this file to run it again, from its last checkpoint if it has one",
        ) from None
    return record


def _compute_checksum(values: dict[str, Any]) -> str:
    """Return a hash of the values in a file, so that fields which are added to `Record` later do not change it."""
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]
