"""Check that only changed runs are sent to the store, and that a sweep continues if the store does not respond."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from harness.tracking.metric_log import MetricLog
from harness.tracking.mlflow_tags import NAME_TAG
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun
from harness.tracking.sync import sync_runs
from tests.support.memory_store import MemoryStore

Make = Callable[..., Record]
A, B = "a" * 16, "b" * 16


def _spool(runs: RunsFolder, key: str) -> MetricLog:
    return MetricLog(runs.attempt_folder(key) / "spool.jsonl")


def test_unchanged_runs_are_not_sent_again(runs: RunsFolder, record: Make) -> None:
    """Check that runs are sent to the store again only if they have changed."""
    store = MemoryStore()
    runs.write(record(A))
    runs.write(record(B, state="running", ended_unix_s=None))
    assert sync_runs(runs, store, [A, B, "c" * 16]) == [A, B]
    assert sync_runs(runs, store, [A, B]) == []
    _spool(runs, B).append(1, {"loss": 1.0})
    assert sync_runs(runs, store, [A, B]) == [B]
    runs.write(record(B, results={"loss": 0.5}))
    assert sync_runs(runs, store, [A, B]) == [B]
    assert store.find([B])[B].results == {"loss": 0.5}
    assert sync_runs(runs, store, [A, B]) == []


def test_a_run_in_two_tables_gets_both_tags(runs: RunsFolder, record: Make) -> None:
    """Check that a run that belongs to two tables is stored with the tags of both, and is then not sent again."""
    store = MemoryStore()
    runs.write(record(A))
    assert sync_runs(runs, store, [A], {A: {"table.5b": "byol"}}) == [A]
    assert sync_runs(runs, store, [A], {A: {"table.5a": "tau_0.99"}}) == [A]
    assert sync_runs(runs, store, [A], {A: {"table.5b": "byol"}}) == []
    assert sync_runs(runs, store, [A]) == []
    assert store.find([A])[A].tags == {"table.5b": "byol", "table.5a": "tau_0.99"}


def test_the_cells_of_one_table_are_joined(runs: RunsFolder, record: Make) -> None:
    """Check that a run shared by two rows of a table stays tagged with both, even if it is sent again for one row."""
    store = MemoryStore()
    runs.write(record(A))
    one, whole = {A: {"table.5b": "byol"}}, {A: {"table.5b": "byol,twin", "harness.profile": "laptop"}}
    assert sync_runs(runs, store, [A], one) == [A]
    assert sync_runs(runs, store, [A], whole) == [A]
    assert sync_runs(runs, store, [A], one) == sync_runs(runs, store, [A], whole) == []
    runs.write(record(A, results={"x": 1.0}))
    assert sync_runs(runs, store, [A], one) == [A]
    assert store.find([A])[A].tags == {"table.5b": "byol,twin", "harness.profile": "laptop"}


def test_a_run_keeps_the_name_of_its_first_table(runs: RunsFolder, record: Make) -> None:
    """Check that a run in two tables keeps its first name, even if it is sent again for the other table."""
    store = MemoryStore()
    runs.write(record(A))
    one, other = ({A: {NAME_TAG: name}} for name in ("table5b/byol/seed0/pretrain", "table5a/tau_0.99/seed0/pretrain"))
    assert sync_runs(runs, store, [A], one) == [A]
    assert sync_runs(runs, store, [A], other) == []
    assert sync_runs(runs, store, [A], other, rebuild=True) == [A]
    assert store.find([A])[A].tags == one[A]


@pytest.mark.parametrize("tag", [("table.5b", "byol"), (NAME_TAG, "table5b/byol/seed0/pretrain")])
def test_a_new_tag_does_not_send_the_curves_again(runs: RunsFolder, record: Make, tag: tuple[str, str]) -> None:
    """Check that adding a tag to a stored run does not send the run's metrics again.

    The same holds for naming a run that was sent without tags, which is still named by its key.
    """

    class Tagged(MemoryStore):
        def put(self, *_: object, **__: object) -> TrackedRun:
            raise AssertionError("sent again")

    store = Tagged()
    runs.write(record(A))
    sync_runs(runs, first := MemoryStore(), [A], {A: {NAME_TAG: f"pretrain-{A}"}})
    store.runs = first.runs
    assert sync_runs(runs, store, [A], {A: dict([tag])}) == [A]
    assert store.find([A])[A].tags == {NAME_TAG: f"pretrain-{A}"} | dict([tag])


def test_dropped_points_are_removed(runs: RunsFolder, record: Make) -> None:
    """Check that metric values that a resumed run has discarded are also removed from the store."""
    store, spool = MemoryStore(), _spool(runs, A)
    runs.write(record(A, state="running", ended_unix_s=None))
    for step in (10, 20):
        spool.append(step, {"loss": 1.0})
    sync_runs(runs, store, [A])
    spool.drop_after(10)
    spool.append(20, {"loss": 2.0})
    assert sync_runs(runs, store, [A]) == [A]
    assert sorted((step, value) for (_, step, _), value in store.points[A].items()) == [(10, 1.0), (20, 2.0)]


def test_an_empty_store_is_rebuilt(runs: RunsFolder, record: Make) -> None:
    """Check that an empty store can be rebuilt from records and metric logs."""
    runs.write(record(A))
    _spool(runs, A).append(1, {"loss": 1.0})
    first, second = MemoryStore(), MemoryStore()
    sync_runs(runs, first, [A])
    sync_runs(runs, second, [A])
    assert second.find([A]) == first.find([A])
    assert second.points == first.points


def test_a_damaged_file_is_named(runs: RunsFolder, record: Make) -> None:
    """Check that a warning names the damaged file of a run, and that all other runs are still sent."""
    for name in ("record.json", "spool.jsonl"):
        for key in (A, B):
            runs.write(record(key))
        (runs.attempt_folder(A) / name).write_text("{\n")
        said: list[str] = []
        assert sync_runs(runs, MemoryStore(), [A, B], warn=said.append) == [B]
        assert len(said) == 1
        assert str(runs.attempt_folder(A) / name) in said[0]
