"""Test how reports read results from MLflow and the folders of runs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from harness.tracking.memory_store import MemoryStore
from harness.tracking.metric_log import MetricLog
from harness.tracking.record import Record
from harness.tracking.results import LiveResults, mlflow_run_url
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun
from harness.tracking.sync import sync_runs

Make = Callable[..., Record]
A, B = "a" * 16, "b" * 16


class Counting(MemoryStore):
    """A store that records which run keys were requested."""

    def __init__(self) -> None:
        super().__init__()
        self.asked: list[list[str]] = []

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        wanted = list(keys)
        self.asked.append(wanted)
        return super().find(wanted, start_times)


def test_each_run_is_read_once_per_report(record: Make) -> None:
    """Check that a report reads each run only once, so that all parts of the report agree if a run ends meanwhile."""
    store = Counting()
    live = LiveResults(store, None)
    store.put(record(A, results={"x": 1.0}), [], "1", {})
    assert live.find([A, B]).keys() == {A}
    store.put(record(A, results={"x": 2.0}), [], "2", {})
    store.put(record(B), [], "1", {})
    assert live.find([B, A]) == live.find([A])
    assert live.find([A])[A].results == {"x": 1.0}
    assert store.asked == [[A, B]]


def test_records_and_curves_come_from_the_folder_of_runs(runs: RunsFolder, record: Make) -> None:
    """Check that records and learning curves are read from the folder of runs, not from the store."""
    runs.write(record(A))
    MetricLog(runs.attempt_folder(A) / "spool.jsonl").append(3, {"loss": 0.5})
    store = MemoryStore("http://server")
    sync_runs(runs, store, [A])
    live = LiveResults(store, runs)
    assert live.uri == "http://server"
    assert live.record(A) == record(A)
    assert [(point.step, point.metrics) for point in live.curve(A)] == [(3, {"loss": 0.5})]
    assert live.folder(A) == runs.attempt_folder(A)
    assert (live.record(B), live.curve(B)) == (None, [])


def test_damaged_files_do_not_stop_the_report(runs: RunsFolder, record: Make) -> None:
    """Check that a report is still written if files of a run are damaged, and that `sync_runs` warns about them."""
    runs.write(record(A))
    (runs.attempt_folder(A) / "spool.jsonl").write_text("nonsense\n")
    said: list[str] = []
    store = MemoryStore()
    assert sync_runs(runs, store, [A], warn=said.append) == []
    assert "spool.jsonl:1 is not a valid metric" in said[0]
    (runs.attempt_folder(A) / "record.json").write_text("{")
    live = LiveResults(store, runs)
    assert (live.record(A), live.curve(A)) == (None, [])


def test_links_to_runs_in_mlflow() -> None:
    """Check that runs link to MLflow's web interface only if the store is a server."""
    stored = TrackedRun(A, "run", "done", "", experiment="7")
    assert mlflow_run_url("http://server/", stored) == "http://server/#/experiments/7/runs/run"
    assert mlflow_run_url("sqlite:///x.db", stored) == ""
    assert mlflow_run_url("http://server", TrackedRun(A, "run", "done", "")) == ""
