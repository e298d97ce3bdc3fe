"""Check that records, specs and logs of metrics are read back exactly, and that damaged ones are named."""

import json
import math
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.tracking.attempts import Attempt, begin_attempt
from harness.tracking.records import MetricLog, Record, RecordError, RunsFolder, read_spec, write_spec
from tests.support.messages import raises_naming

Make = Callable[..., Record]


Tiny = tuple[PretrainSpec, LinearSpec]


KEY = "0" * 16


def test_every_field_is_read_back(runs: RunsFolder, record: Make) -> None:
    one = record(results={"a.b": float("inf")}, selection={"learning_rate": 0.1}, error="no")
    runs.write(one)
    assert runs.read(one.key) == one
    assert runs.keys() == [one.key]


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"[]", b"null", b"\xff\xfe", b'{"key": "0000000000000000"}', b'{"state": "perhaps"}'],
)
def test_a_damaged_record_is_named(runs: RunsFolder, content: bytes) -> None:
    path = runs.attempt_folder("0" * 16) / "record.json"
    path.parent.mkdir(parents=True)
    path.write_bytes(content)
    with raises_naming(RecordError, path) as caught:
        runs.read("0" * 16)
    assert isinstance(caught.value, ConfigError), "the command line must print one line and exit with 2"


def test_a_record_in_the_wrong_folder_is_refused(runs: RunsFolder, record: Make) -> None:
    runs.write(record())
    other: Path = runs.attempt_folder("1" * 16)
    runs.attempt_folder("0" * 16).rename(other)
    with raises_naming(RecordError, "0" * 16, "1" * 16):
        runs.read("1" * 16)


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


@pytest.mark.slow
def test_no_bit_changes_a_record(runs: RunsFolder, record: Make) -> None:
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
    with raises_naming(RecordError, path):
        runs.read(KEY)
    path.unlink()
    second = begin_attempt(runs, KEY, lambda _: record(state="running"))
    assert isinstance(second, Attempt)
    second.release()
    assert (second.folder / "checkpoints" / "checkpoint-000000010.pt").read_bytes() == b"ten"


def test_a_record_without_a_checksum_is_refused(runs: RunsFolder, record: Make) -> None:
    runs.run_folder(KEY).mkdir(parents=True)
    runs.record_file(KEY).write_text(json.dumps(asdict(record())))
    with raises_naming(RecordError, runs.record_file(KEY)):
        runs.read(KEY)


@pytest.mark.slow
def test_no_bit_changes_a_spec(runs: RunsFolder, tiny_specs: Tiny) -> None:
    key = write_spec(runs, tiny_specs[1])
    for place, bit in flip_each_bit(runs.run_folder(key) / "spec.json"):
        try:
            read = read_spec(runs, key)
        except RecordError:
            continue
        assert read.canonical() == tiny_specs[1].canonical(), (place, bit)


def test_a_damaged_spec_is_written_again_or_read_from_the_record(
    runs: RunsFolder, tiny_specs: Tiny, write_record: Make
) -> None:
    key = write_spec(runs, tiny_specs[0])
    path = runs.run_folder(key) / "spec.json"
    seed = ('"seed": 0', '"seed": 1')
    whole = path.read_bytes()
    replace_text(path, *seed)
    with raises_naming(RecordError, path):
        read_spec(runs, key)
    write_spec(runs, tiny_specs[0])
    assert path.read_bytes() == whole

    write_record(tiny_specs[0], "done")
    replace_text(path, *seed)
    assert read_spec(runs, key) == tiny_specs[0]


@pytest.fixture
def spool(tmp_path: Path) -> MetricLog:
    return MetricLog(tmp_path / "runs" / "spool.jsonl")


def _steps(spool: MetricLog) -> list[int]:
    return [point.step for point in spool.read()]


def test_values_are_read_back_exactly(spool: MetricLog) -> None:
    assert spool.read() == []
    spool.append(1, {"loss": 0.1 + 0.2, "odd": float("inf")})
    spool.append(2, {"loss": float("nan")})
    first, second = spool.read()
    assert (first.step, first.metrics) == (1, {"loss": 0.1 + 0.2, "odd": float("inf")})
    assert math.isnan(second.metrics["loss"])
    assert 1_600_000_000_000 < first.time_unix_ms <= second.time_unix_ms


def test_dropping_later_points_keeps_earlier_ones(spool: MetricLog) -> None:
    for step in (10, 20, 30):
        spool.append(step, {"loss": float(step)})
    before = spool.read()
    spool.drop_after(20)
    assert spool.read() == before[:2]
    spool.append(30, {"loss": 3.0})
    spool.append(30, {"spread": 0.5})
    assert [point.metrics for point in spool.read()] == [{"loss": 10.0}, {"loss": 20.0}, {"loss": 3.0}, {"spread": 0.5}]
    assert spool.read_first_reports() == [*before, spool.read()[-1]]


def test_dropping_no_points_writes_nothing(spool: MetricLog) -> None:
    spool.drop_after(0)
    assert not spool.path.exists()
    spool.append(10, {"loss": 1.0})
    before = spool.path.read_bytes()
    spool.drop_after(10)
    assert spool.path.read_bytes() == before


@settings(max_examples=40)
@given(steps=st.integers(1, 5), cut=st.integers(0, 400))
def test_a_truncated_log_can_be_continued(steps: int, cut: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        spool = MetricLog(Path(folder) / "spool.jsonl")
        for step in range(1, steps + 1):
            spool.append(step, {"loss": 1.0})
        content = spool.path.read_bytes()[:cut]
        spool.path.write_bytes(content)
        whole = content.count(b"\n")
        assert _steps(spool) == list(range(1, whole + 1))
        spool.drop_after(whole)
        spool.append(whole + 1, {"loss": 2.0})
        assert _steps(spool) == list(range(1, whole + 2))


@pytest.mark.parametrize("line", ["nonsense", "3", "[]", "{}", '{"time_unix_ms": 1, "step": null, "metrics": {}}'])
def test_a_damaged_line_is_named(spool: MetricLog, line: str) -> None:
    spool.append(1, {"loss": 1.0})
    with spool.path.open("a") as file:
        file.write(line + "\n")
    with raises_naming(RecordError, "spool.jsonl:2"):
        spool.read()


def test_a_reader_continues_where_it_was_also_within_a_line(spool: MetricLog) -> None:
    assert spool.read_from(0) == ([], 0)
    for step in (1, 2, 3):
        spool.append(step, {"loss": 1.0})
    whole = spool.path.read_bytes()
    spool.path.write_bytes(whole[:-5])
    first, offset = spool.read_from(0)
    spool.path.write_bytes(whole)
    later, end = spool.read_from(offset)
    assert (len(first), first + later, end) == (2, spool.read(), len(whole))
