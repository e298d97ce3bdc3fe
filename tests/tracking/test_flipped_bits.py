"""Flip each bit of record.json and spec.json in turn, and check that no other value is ever read from them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

import pytest

from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempts import Attempt, begin_attempt
from harness.tracking.records import Record, RecordError, RunsFolder, read_spec, write_spec

Make = Callable[..., Record]
Tiny = tuple[PretrainSpec, LinearSpec]
KEY = "0" * 16


def flip_each_bit(path: Path) -> Iterator[tuple[int, int]]:
    """Flip one bit of a file after the other, and yield its byte and number while it is the only wrong one."""
    content = path.read_bytes()
    with path.open("r+b", buffering=0) as file:
        for place, byte in enumerate(content):
            for bit in range(8):
                file.seek(place)
                file.write(bytes([byte ^ 1 << bit]))
                yield place, bit
            file.seek(place)
            file.write(bytes([byte]))


def replace_text(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert text.count(old) == 1
    path.write_text(text.replace(old, new))


def test_no_bit_changes_a_record(runs: RunsFolder, record: Make) -> None:
    """Check every bit, also those of the checksum and its name: the record is refused, or has its true values."""
    true = record(results={"linear.top1": 11.1})
    runs.write(true)
    path = runs.record_file(KEY)
    name = path.read_bytes().find(b'"checksum"')
    for place, bit in flip_each_bit(path):
        try:
            read = runs.read(KEY)
        except RecordError:
            continue
        assert read == true, (place, bit)
        assert not name <= place < name + len('"checksum"'), "the record must not pass as one without a checksum"


@pytest.mark.parametrize("ended", [False, True])
def test_the_remedy_for_a_record_keeps_the_checkpoints(runs: RunsFolder, record: Make, ended: bool) -> None:
    """Check that both records of an attempt are protected, and that the run resumes once the named file is deleted."""
    first = begin_attempt(runs, KEY, lambda _: record(state="running"))
    assert isinstance(first, Attempt)
    (first.folder / "checkpoints").mkdir()
    (first.folder / "checkpoints" / "checkpoint-000000010.pt").write_bytes(b"ten")
    if ended:
        first.end(record(state="failed"))
    first.release()
    path = runs.record_file(KEY)
    replace_text(path, '"seed": 2', '"seed": 3')
    with pytest.raises(RecordError, match=rf"{re.escape(str(path))} is not a valid record .*delete this file"):
        runs.read(KEY)
    path.unlink()
    second = begin_attempt(runs, KEY, lambda _: record(state="running"))
    assert isinstance(second, Attempt)
    second.release()
    assert (second.folder / "checkpoints" / "checkpoint-000000010.pt").read_bytes() == b"ten"


def test_a_record_of_an_earlier_version_is_read(runs: RunsFolder, record: Make) -> None:
    """Check that results stay usable which were recorded before records had a checksum."""
    runs.run_folder(KEY).mkdir(parents=True)
    runs.record_file(KEY).write_text(json.dumps(asdict(record())))
    assert runs.read(KEY) == record()


def test_no_bit_changes_a_spec(runs: RunsFolder, tiny: Tiny) -> None:
    """Check every bit: the spec is refused, or describes the run that its key stands for."""
    key = write_spec(runs, tiny[1])
    for place, bit in flip_each_bit(runs.run_folder(key) / "spec.json"):
        try:
            read = read_spec(runs, key)
        except RecordError:
            continue
        assert read.canonical() == tiny[1].canonical(), (place, bit)


def test_a_damaged_spec_costs_nothing(runs: RunsFolder, tiny: Tiny, write: Make) -> None:
    """Check that repeating the command restores the file, and that a run with a record does not need the file."""
    key = write_spec(runs, tiny[0])
    path, seed = runs.run_folder(key) / "spec.json", ('"seed": 0', '"seed": 1')
    whole = path.read_bytes()
    replace_text(path, *seed)
    with pytest.raises(RecordError, match=rf"{re.escape(str(path))} is damaged .*; repeat the command"):
        read_spec(runs, key)
    write_spec(runs, tiny[0])
    assert path.read_bytes() == whole

    write(tiny[0], "done")
    replace_text(path, *seed)
    assert read_spec(runs, key) == tiny[0]
