"""Check that records are written atomically, and that damaged ones are named."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.core.errors import ConfigError
from harness.core.files import write_json
from harness.tracking.records import Record, RecordError, RunsFolder

Make = Callable[..., Record]


def test_every_field_is_read_back(runs: RunsFolder, record: Make) -> None:
    """Check that every field of a record is read back exactly, including infinite numbers."""
    one = record(results={"a.b": float("inf")}, selection={"learning_rate": 0.1}, error="no")
    runs.write(one)
    assert runs.read(one.key) == one
    assert runs.keys() == [one.key]


def test_a_run_without_a_record(runs: RunsFolder) -> None:
    """Check that reading a run that has no record causes no error."""
    assert runs.read("f" * 16) is None
    assert runs.keys() == []


def test_no_temporary_files_are_left(runs: RunsFolder, record: Make) -> None:
    """Check that writing a record leaves no temporary files."""
    for state in ("running", "done"):
        runs.write(record(state=state))
    assert [path.name for path in runs.attempt_folder("0" * 16).iterdir()] == ["record.json"]


def test_a_failed_write_keeps_the_old_record(runs: RunsFolder, record: Make) -> None:
    """Check that the old record is kept if writing a new one fails."""
    runs.write(record())
    with pytest.raises(TypeError):
        write_json(runs.attempt_folder("0" * 16) / "record.json", {"a": object()})
    assert runs.read("0" * 16) == record()


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b"null", b"\xff\xfe", b'{"key": "0000000000000000"}', b'{"state": "perhaps"}'],
)
def test_a_damaged_record_is_named(runs: RunsFolder, content: bytes) -> None:
    """Check that a damaged record causes an error that names the file, and does not count as a missing record."""
    path = runs.attempt_folder("0" * 16) / "record.json"
    path.parent.mkdir(parents=True)
    path.write_bytes(content)
    with pytest.raises(
        RecordError, match=r"record.json is not a valid record .*delete this file to run it again"
    ) as caught:
        runs.read("0" * 16)
    assert str(path) in str(caught.value)
    assert isinstance(caught.value, ConfigError), "the command line must print one line and exit with 2"


def test_a_record_in_the_wrong_folder(runs: RunsFolder, record: Make) -> None:
    """Check that a record in a copied or renamed folder is refused."""
    runs.write(record())
    other: Path = runs.attempt_folder("1" * 16)
    runs.attempt_folder("0" * 16).rename(other)
    with pytest.raises(RecordError, match="is the record of 0000000000000000"):
        runs.read("1" * 16)


def test_a_record_with_newer_fields_is_refused(runs: RunsFolder, record: Make) -> None:
    """Check that a record is refused if it has fields that only a newer version of the harness knows."""
    runs.write(record())
    path = runs.attempt_folder("0" * 16) / "record.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), "later": 1}))
    with pytest.raises(RecordError, match="unknown key 'later'"):
        runs.read("0" * 16)
