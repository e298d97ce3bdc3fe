"""Check that results reach MLflow while runs are executed, in spite of outages."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable, Iterable, Mapping

import pytest

from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError
from harness.tracking.sync import RUNS_PER_TURN, BackgroundSync
from tests.support.memory_store import MemoryStore

Make = Callable[..., Record]
A = "a" * 16


class Flaky(MemoryStore):
    """A store that raises errors as long as `down` is true."""

    def __init__(self, error: Exception | None = None) -> None:
        super().__init__()
        self.down, self.error = True, error or TrackingError("the server is down")
        self.asked = threading.Semaphore(0)

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        self.asked.release()
        if self.down:
            raise self.error
        return super().find(keys, start_times)

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, tags: Mapping[str, str], drop_count: int = 0
    ) -> TrackedRun:
        return super().put(record, points, stamp, tags, drop_count)


def test_an_outage_is_reported_once(runs: RunsFolder, record: Make) -> None:
    """Check that an outage of the store is reported once, that the sweep continues, and that all data arrives later."""
    store, said = Flaky(), []
    runs.write(record(A))
    with BackgroundSync(runs, store, [A], {A}, {A: {"table.5b": "byol"}}, said.append, every_seconds=0.01):
        assert all(store.asked.acquire(timeout=10) for _ in range(4))
        store.down = False
        assert all(store.asked.acquire(timeout=10) for _ in range(3))
        store.down = True
        assert all(store.asked.acquire(timeout=10) for _ in range(3))
    message = f"the server is down; results are kept in {runs.path} and will be sent later"
    assert said == [message, message], "one message for each of the two outages"
    assert store.runs[A].tags == {"table.5b": "byol"}


def test_a_storage_error_does_not_stop_the_syncing(runs: RunsFolder, record: Make) -> None:
    """Check that a sweep continues to send results to the store after an error of a network file system."""
    store, said = Flaky(OSError(errno.ESTALE, "Stale file handle")), []
    runs.write(record(A))
    with BackgroundSync(runs, store, [A], {A}, {}, said.append, every_seconds=0.01):
        assert all(store.asked.acquire(timeout=10) for _ in range(2))
        store.down = False
        assert all(store.asked.acquire(timeout=10) for _ in range(3))
    assert A in store.runs
    assert len(said) == 1


def test_a_damaged_record_does_not_stop_the_syncing(runs: RunsFolder, record: Make) -> None:
    """Check that a damaged record does not end the sync thread, which sends the run once the record is repaired."""
    store, said = MemoryStore(), []
    heard = threading.Event()
    runs.write(record(A))
    (runs.attempt_folder(A) / "record.json").write_text("{")
    with BackgroundSync(
        runs, store, [A], {A}, {}, lambda line: (said.append(line), heard.set()), every_seconds=0.01
    ) as syncer:
        assert heard.wait(10)
        runs.write(record(A))
        for _ in range(1000):
            if A in store.runs:
                break
            syncer._stop.wait(0.01)
    assert A in store.runs
    assert len(said) == 1


def test_a_sweep_reads_only_what_can_have_changed(
    runs: RunsFolder, record: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that begun runs take turns, and that runs are not read before they begin or after their end was sent."""
    keys, store = [f"{number:016x}" for number in range(1000)], MemoryStore()
    begun, read, base = keys[: 2 * RUNS_PER_TURN], set[str](), runs.run_folder
    for key in begun:
        runs.write(record(key, state="running" if key == keys[0] else "done"))
    monkeypatch.setattr(runs, "run_folder", lambda key: read.add(key) or base(key))
    syncer = BackgroundSync(runs, store, keys, begun, {}, pytest.fail)
    for expected in (begun[:RUNS_PER_TURN], begun[RUNS_PER_TURN:], begun[:1]):
        read.clear()
        syncer.send()
        assert read == set(expected)
    runs.write(record(keys[0]))
    syncer.send()
    assert {key: stored.state for key, stored in store.runs.items()} == dict.fromkeys(begun, "done")
