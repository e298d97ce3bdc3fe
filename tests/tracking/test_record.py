"""Test the record of a run."""

from __future__ import annotations

from collections.abc import Callable

from harness.tracking.records import Record

Make = Callable[..., Record]


def test_the_final_record_keeps_the_start(record: Make) -> None:
    """Check that the final record of a run keeps the start time, spec and commit."""
    begun = record(state="running", ended_unix_s=None, results={})
    ended = begun.with_end("failed", 3_000.0, error="boom")
    assert (ended.state, ended.ended_unix_s, ended.error) == ("failed", 3_000.0, "boom")
    assert (ended.started_unix_s, ended.spec, ended.commit) == (begun.started_unix_s, begun.spec, begun.commit)
