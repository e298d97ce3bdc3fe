"""Test how reports read results from MLflow and the folders of runs."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from unittest.mock import patch

import pytest

from harness.tracking.code_digest import code_digest
from harness.tracking.local_store import open_tracking_store
from harness.tracking.metric_log import MetricLog
from harness.tracking.mlflow_tags import CHARACTERS_PER_TAG, parse_mlflow_run, run_tags
from harness.tracking.record import CodeVersion, Record
from harness.tracking.results import LiveResults, mlflow_run_url, read_results
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError
from harness.tracking.sync import sync_runs
from tests.support.memory_store import MemoryStore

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


def test_only_reading_with_tags_writes(runs: RunsFolder, record: Make) -> None:
    runs.write(record(A))
    store, files = MemoryStore(), sorted(runs.path.parent.rglob("*"))
    with patch.object(MetricLog, "history", side_effect=AssertionError):
        for source in (None, store):
            results = read_results(runs, [A, B], source, definitions={"mine": "{}"}, warn=pytest.fail)
            assert results.find([A, B]) == {A: TrackedRun(A, "", "done", "", record().results, record().flags)}
            assert results.definitions() == {}
    assert (store.runs, sorted(runs.path.parent.rglob("*"))) == ({}, files)
    for tags in ({A: {"table.5b": "byol"}}, None):
        assert read_results(runs, [A], store, tags=tags, warn=pytest.fail).find([A])[A].run_id == f"memory-{A}"


@pytest.mark.parametrize("failing", ["find", "put", "tag_experiment"])
def test_each_failure_is_one_warning(runs: RunsFolder, record: Make, failing: str) -> None:
    for key in (A, B):
        runs.write(record(key))
    runs.record_file(B).write_text("{")
    said: list[str] = []
    with patch.object(MemoryStore, failing, side_effect=TrackingError("MLflow is down")):
        results = read_results(runs, [A, B], MemoryStore(), tags={}, definitions={"mine": "{}"}, warn=said.append)
        assert {key: run.results for key, run in results.find([A, B]).items()} == {A: record().results}
    assert [(B in line, "MLflow is down" in line) for line in said] == [(True, False), (False, True)]


def test_mlflow_alone_gives_all_that_a_table_reads(runs: RunsFolder, record: Make, tmp_path: Path) -> None:
    choice = {"candidates": ["x"], "scores": [61.5], "chosen": "x", "metric": "valid.top1"}
    changes = {
        "a": {"output": "weights"},
        "b": {"code": "older"},
        "c": {"earlier": (CodeVersion("c0ffee", "older"),)},
        "d": {"inputs": {"run:a": "weights"}, "selection": choice},
        "e": {"inputs": {"run:a": "replaced"}},
        "f": {"state": "running", "ended_unix_s": None, "code": "older"},
    }
    for key, changed in changes.items():
        runs.write(record(key, **{"code": code_digest(), **changed}))
        log = runs.metric_log(key)
        log.append(1, {"pretrain.loss": 0.1 + 0.2, "pretrain.knn_valid": 40.0})
        log.append(2, {"pretrain.knn_valid": 99.0})
        log.drop_after(1)
        log.append(2, {"pretrain.loss": math.inf})
    store = open_tracking_store(f"sqlite:///{tmp_path / 'mlflow.db'}")
    at_home = read_results(runs, changes, store, tags={"a": {"table.5b+mine": "byol"}}, warn=pytest.fail)
    alone = read_results(None, changes, store, warn=pytest.fail)
    found = alone.find(changes)
    assert found == at_home.find(changes)
    assert [key for key, run in found.items() if run.changed_files] == ["b", "c"]
    assert (found["d"].results["valid.top1"], found["e"].state) == (61.5, "outdated")
    for key in (*changes, "absent"):
        assert alone.curve(key) == runs.metric_log(key).read()


def test_definitions_travel_through_mlflow(runs: RunsFolder, tmp_path: Path) -> None:
    """Check a long definition, its replacement by a short one and back, and that a report mends an edited one."""
    store, name = open_tracking_store(f"sqlite:///{tmp_path / 'mlflow.db'}"), "5b+Mine_0.9-".ljust(110, "x")
    alone, long = read_results(None, [], store, warn=pytest.fail), "τ ".join(map(str, range(5000)))
    for text in (long, "short", long):
        definitions = {name: text, "other": "{}"}
        read_results(runs, [], store, tags={}, definitions=definitions, warn=pytest.fail)
        assert alone.definitions() == definitions
    store.tag_experiment("harness.definition.other/0", "[]")
    assert alone.definitions() == {name: long}
    read_results(runs, [], store, tags={}, definitions=definitions, warn=pytest.fail)
    assert alone.definitions() == definitions


def test_links_to_runs_in_mlflow() -> None:
    """Check that runs link to MLflow's web interface only if the store is a server."""
    stored = TrackedRun(A, "run", "done", "", experiment="7")
    assert mlflow_run_url("http://server/", stored) == "http://server/#/experiments/7/runs/run"
    assert mlflow_run_url("sqlite:///x.db", stored) == ""
    assert mlflow_run_url("http://server", TrackedRun(A, "run", "done", "")) == ""


def test_a_caveat_cannot_be_removed_from_mlflow_unnoticed(record: Make) -> None:
    tags = run_tags(record(A, results={}, caveats=("one", "two " * 2000)), "1", 0)
    stored = parse_mlflow_run(A, "run", "1", tags, {})
    assert (stored.intact, stored.caveats[0]) == (True, "one")
    assert len(tags.pop("harness.caveats")) <= CHARACTERS_PER_TAG
    assert not parse_mlflow_run(A, "run", "1", tags, {}).intact
