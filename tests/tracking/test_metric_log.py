"""Check that the log of a run's metrics contains every logged value exactly once, also after crashes."""

from __future__ import annotations

import math
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.tracking.records import MetricLog, RecordError


@pytest.fixture
def spool(tmp_path: Path) -> MetricLog:
    return MetricLog(tmp_path / "runs" / "spool.jsonl")


def _steps(spool: MetricLog) -> list[int]:
    return [point.step for point in spool.read()]


def test_values_are_read_back_exactly(spool: MetricLog) -> None:
    """Check that values, including NaN and infinity, and times are read back exactly."""
    assert spool.read() == []
    spool.append(1, {"loss": 0.1 + 0.2, "odd": float("inf")})
    spool.append(2, {"loss": float("nan")})
    first, second = spool.read()
    assert (first.step, first.metrics) == (1, {"loss": 0.1 + 0.2, "odd": float("inf")})
    assert math.isnan(second.metrics["loss"])
    assert 1_600_000_000_000 < first.time_unix_ms <= second.time_unix_ms


def test_dropping_later_points_keeps_earlier_ones(spool: MetricLog) -> None:
    """Check that a resumed run keeps the points before its checkpoint, drops later points, and logs each step once."""
    for step in (10, 20, 30):
        spool.append(step, {"loss": float(step)})
    before = spool.read()
    spool.drop_after(20)
    assert spool.read() == before[:2]
    spool.append(30, {"loss": 3.0})
    points, forgotten = spool.history()
    assert [(point.step, point.metrics["loss"]) for point in points] == [(10, 10.0), (20, 20.0), (30, 3.0)]
    assert forgotten == 1


def test_dropping_no_points_writes_nothing(spool: MetricLog) -> None:
    """Check that a resumed run does not rewrite its metric log if the log has no values after the checkpoint."""
    spool.drop_after(0)
    assert not spool.path.exists()
    spool.append(10, {"loss": 1.0})
    before = spool.path.read_bytes()
    spool.drop_after(10)
    assert spool.path.read_bytes() == before
    assert spool.history()[1] == 0


@settings(max_examples=40)
@given(steps=st.integers(1, 5), cut=st.integers(0, 400))
def test_a_truncated_log_can_be_continued(steps: int, cut: int) -> None:
    """Check that a log truncated by a kill keeps its complete points and can be continued."""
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
    """Check that the error for a damaged metric log names the damaged line."""
    spool.append(1, {"loss": 1.0})
    with spool.path.open("a") as file:
        file.write(line + "\n")
    with pytest.raises(RecordError, match=r"spool.jsonl:2 is not a valid metric"):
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
