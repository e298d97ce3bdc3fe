"""Check the MLflow store with a real SQLite database."""

from __future__ import annotations

import math
import re
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from harness.tracking.metric_log import MetricLog, MetricPoint
from harness.tracking.record import Record
from harness.tracking.results import LiveResults
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun, TrackingError
from harness.tracking.sync import sync_runs
from tests.support import CHECKOUT
from tests.support.memory_store import MemoryStore

pytest.importorskip("mlflow")
from mlflow.entities import Run
from mlflow.store.db import utils
from mlflow.tracking import MlflowClient

from harness.tracking import mlflow_store
from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.store import EXPERIMENT_NAME

Make = Callable[..., Record]
KEY = "0" * 16
POINTS = [
    MetricPoint(1_000, 10, {"pretrain.loss": 4.0, "pretrain.spread": 0.5}),
    MetricPoint(2_000, 20, {"pretrain.loss": 3.0}),
]


@pytest.fixture(scope="module")
def uri(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return the address of one store for all tests, because creating its tables takes seconds."""
    return f"sqlite:///{tmp_path_factory.mktemp('store') / 'new folder' / 'mlflow.db'}"


@pytest.fixture(scope="module")
def store(uri: str) -> MlflowStore:
    return MlflowStore(uri)


def _runs(uri: str, key: str) -> list[Run]:
    client = MlflowClient(uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    assert experiment is not None
    found: list[Run] = client.search_runs([experiment.experiment_id], f"tags.`harness.key` = '{key}'")
    return found


def _history(uri: str, key: str, metric: str) -> list[tuple[int, int, float]]:
    (run,) = _runs(uri, key)
    return [(m.timestamp, m.step, m.value) for m in MlflowClient(uri).get_metric_history(run.info.run_id, metric)]


def test_sending_a_run_twice_creates_one_run(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that sending a run twice creates neither a second run nor duplicate points."""
    for one in (store, MlflowStore(uri)):
        one.put(record(KEY), POINTS, "stamp", {"table.5b": "byol"})
    assert len(_runs(uri, KEY)) == 1
    assert _history(uri, KEY, "pretrain.loss") == [(1_000, 10, 4.0), (2_000, 20, 3.0)]
    assert _history(uri, KEY, "pretrain.spread") == [(1_000, 10, 0.5)]
    assert _history(uri, KEY, "result.pretrain.loss") == [(2_000_250, 0, 0.25)]


def test_results_come_from_the_record(store: MlflowStore, record: Make) -> None:
    """Check that results come from a run's record, even if a logged metric of the same name ends with another value."""
    one = record("1" * 16, state="diverged", results={"pretrain.loss": 0.25}, flags={"collapsed": True, "odd": False})
    put = store.put(one, POINTS, "1:2", {"table.5b": "byol"})
    found = store.find(["1" * 16, "f" * 16])
    assert found.keys() == {"1" * 16}
    stored = found["1" * 16]
    assert (stored.state, stored.stamp, stored.run_id) == ("diverged", "1:2", put.run_id)
    assert stored.results == {"pretrain.loss": 0.25}
    assert stored.flags == {"collapsed": True, "odd": False}
    assert stored.tags["table.5b"] == "byol"


def test_the_in_memory_store_behaves_like_mlflow(store: MlflowStore, record: Make) -> None:
    """Check that the in-memory store used in other tests behaves like the MLflow store."""
    one, memory = record("2" * 16, results={"a": 1.5, "b": 0.0}), MemoryStore()
    for each in (store, memory):
        each.put(record("2" * 16, state="failed", results={}, flags={"collapsed": True}), [], "1", {"table.1": "x"})
        each.put(one, POINTS, "2", {"table.2": "y"})
    ours, twin = store.find([one.key])[one.key], memory.find([one.key])[one.key]
    assert (ours.state, ours.stamp, ours.results, ours.flags) == (twin.state, twin.stamp, twin.results, twin.flags)
    assert twin.tags.items() <= ours.tags.items()


def test_infinities_and_nan(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that infinities, which MLflow's tables cannot hold, and NaN are read back exactly."""
    results = {"up": math.inf, "down": -math.inf, "none": math.nan, "most": 1.79e308}
    store.put(record("3" * 16, results=results), [MetricPoint(1, 1, {"loss": math.nan})] * 2, "1", {})
    found = store.find(["3" * 16])["3" * 16].results
    assert (found["up"], found["down"], found["most"]) == (math.inf, -math.inf, 1.79e308)
    assert math.isnan(found["none"])
    ((_, _, loss),) = _history(uri, "3" * 16, "loss")
    assert math.isnan(loss)


def test_tags_and_parameters(store: MlflowStore, uri: str, record: Make) -> None:
    """Check the tags, parameters and times that users see in MLflow's web interface."""
    one = record("4" * 16, selection={"learning_rate": 0.1}, error="it broke")
    store.put(one, [], "1", {"table.5b": "byol", "harness.profile": "laptop"})
    (run,) = _runs(uri, "4" * 16)
    expected = {
        "harness.key": "4" * 16,
        "harness.kind": "pretrain",
        "harness.state": "done",
        "harness.seed": "2",
        "harness.commit": "c0ffee",
        "harness.flag.collapsed": "false",
        "harness.selection": "learning_rate=0.1",
        "harness.error": "it broke",
        "harness.profile": "laptop",
        "table.5b": "byol",
    }
    assert expected.items() <= run.data.tags.items()
    assert run.data.params == {
        "kind": "pretrain",
        "seed": "2",
        "model.encoder": "resnet50",
        "model.projector": "[4096, 256]",
    }
    assert (run.info.run_name, run.info.status) == (f"pretrain-{'4' * 16}", "FINISHED")
    assert (run.info.start_time, run.info.end_time) == (1_000_500, 2_000_250)
    assert run.data.metrics["cost.wall_s"] == 999.75


def test_filters_in_the_documentation(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that each filter in docs/mlflow.md finds the runs that it describes, and no others."""
    filters = re.findall(r"^\| ``(.+?)`` \|", (CHECKOUT / "docs" / "mlflow.md").read_text(), re.MULTILINE)
    assert len(filters) >= 4
    spec = {"objective": {"tau_base": 0.99, "temperature": None}, "model": {"projector": [4096, 256]}}
    tags = {"table.5b": "byol", "mlflow.runName": "table5b/byol/seed0/pretrain"}
    store.put(record("a" * 16, spec=spec, results={"linear_imagenet.top1": 70.5}), [], "1", tags)
    store.put(record("b" * 16, spec={}), [], "1", {"table.5a": "tau_0.9", "mlflow.runName": "table5a/tau_0.9"})
    for one in filters:
        found = MlflowClient(uri).search_runs([store.experiment_id()], f"{one} AND tags.`harness.key` LIKE '%aa'")
        assert [run.info.run_name for run in found] == ["table5b/byol/seed0/pretrain"], one
        assert not MlflowClient(uri).search_runs([store.experiment_id()], f"{one} AND tags.`harness.key` LIKE '%bb'"), (
            one
        )


def test_artifacts_are_kept_beside_the_database(store: MlflowStore, uri: str) -> None:
    """Check that files that users attach to runs are kept beside the database, and not in the working folder."""
    kept = MlflowClient(uri).get_experiment(store.experiment_id()).artifact_location
    assert Path(kept) == Path(uri.removeprefix("sqlite:///")).parent / "artifacts"


def test_a_retry_replaces_the_former_attempt(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that MLflow no longer has the error, status, flags and costs of a failed attempt after a retry."""
    key = "5" * 16
    seen = []
    for state, changes in (
        ("failed", {"error": "boom", "results": {}, "flags": {"old": True}, "cost": {"wall_s": 5.0}}),
        ("running", {"ended_unix_s": None, "results": {}, "cost": {}}),
        ("done", {"ended_unix_s": 3_000.0, "results": {"loss": 1.0}, "cost": {"wall_s": 7.0}}),
    ):
        store.put(record(key, state=state, **changes), [], state, {})
        (run,) = _runs(uri, key)
        seen.append((run.info.status, run.data.tags.get("harness.error")))
    assert seen == [("FAILED", "boom"), ("RUNNING", None), ("FINISHED", None)]
    stored = store.find([key])[key]
    assert (stored.results, stored.flags) == ({"loss": 1.0}, {"collapsed": False})
    assert _history(uri, key, "cost.wall_s") == [(3_000_000, 0, 7.0)]


def test_a_result_corrected_by_hand(store: MlflowStore, uri: str, record: Make, runs: RunsFolder) -> None:
    """Check that a corrected result replaces a larger one, although MLflow prefers the larger of two values."""
    key = "8" * 16
    for results in ({"x": 90.0, "y": 1.0, "z": math.nan}, {"x": 80.0, "z": math.nan}):
        runs.write(record(key, results=results))
        assert sync_runs(runs, store, [key]) == [key]
        found = store.find([key])[key].results
        assert found.keys() == results.keys()
        assert found["x"] == results["x"]
    (run,) = _runs(uri, key)
    runs.write(record(key, results={"x": 80.0, "z": math.nan, "more": 1.0}))
    assert sync_runs(runs, store, [key]) == [key]
    assert [one.info.run_id for one in _runs(uri, key)] == [run.info.run_id], (
        "the correction must not create another run"
    )


def test_tagging_changes_only_the_tags(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that adding a run to a second table changes only the run's tags in MLflow."""
    put = store.put(record("9" * 16), POINTS, "1", {"table.5a": "tau_0.99"})
    store.add_tags(put, {"table.5b": "byol"})
    stored = store.find(["9" * 16])["9" * 16]
    assert (stored.tags["table.5a"], stored.tags["table.5b"]) == ("tau_0.99", "byol")
    assert (stored.run_id, stored.stamp, stored.results) == (put.run_id, "1", put.results)


def test_parallel_searches(store: MlflowStore, record: Make) -> None:
    """Check that parallel searches return the right run for each key."""
    keys = [f"{number:016x}" for number in range(100, 120)]
    for number, key in enumerate(keys[::2]):
        store.put(record(key, spec={}, results={"x": float(number)}), [], "1", {})
    found = store.find(keys)
    assert list(found) == keys[::2]
    assert [stored.results["x"] for stored in found.values()] == list(range(10))


def test_a_run_deleted_by_another_sweep_is_sent_again(
    store: MlflowStore, uri: str, record: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a run is sent again if another sweep deletes it in MLflow at the same time."""
    key, log = "e" * 16, mlflow_store._log_metrics

    def after_the_other(client: MlflowClient, run_id: str, *told: Any) -> None:
        monkeypatch.setattr(mlflow_store, "_log_metrics", log)
        client.delete_run(run_id)
        log(client, run_id, *told)

    monkeypatch.setattr(mlflow_store, "_log_metrics", after_the_other)
    put = store.put(record(key), iter(POINTS), "1", {})
    (run,) = _runs(uri, key)
    assert run.info.run_id == put.run_id
    assert _history(uri, key, "pretrain.loss") == [(1_000, 10, 4.0), (2_000, 20, 3.0)]


def test_outdated_points_of_another_sweep_are_removed(
    store: MlflowStore, uri: str, record: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that outdated metric values are removed from MLflow if another sweep sends them at the same time."""
    key, create = "d" * 16, MlflowClient.create_run

    def after_the_other(self: MlflowClient, experiment: str, start_time: int, **told: Any) -> Run:
        monkeypatch.setattr(MlflowClient, "create_run", create)
        tags = {**told["tags"], "harness.forgotten": "0"}
        theirs = create(self, experiment, start_time=start_time - 1, tags=tags)
        self.log_metric(theirs.info.run_id, "pretrain.loss", 9.0, timestamp=1_500, step=20)
        return create(self, experiment, start_time=start_time, **told)

    monkeypatch.setattr(MlflowClient, "create_run", after_the_other)
    store.put(record(key), POINTS, "1", {}, drop_count=1)
    assert _history(uri, key, "pretrain.loss") == [(1_000, 10, 4.0), (2_000, 20, 3.0)]


def test_listing_all_runs_equals_single_searches(
    store: MlflowStore, uri: str, record: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that listing all runs, which is faster for many keys, gives the same results as a search for each key."""
    keys = [f"{number:016x}" for number in range(200, 212)]
    for number, key in enumerate(keys[:9]):
        store.put(record(key, spec={}, results={"x": float(number)}, started_unix_s=2_000.0 - number), [], "1", {})
    client = MlflowClient(uri)
    for key in keys[:3]:
        (run,) = _runs(uri, key)
        for start in (run.info.start_time, run.info.start_time + 1):
            client.create_run(run.info.experiment_id, start_time=start, tags={"harness.key": key})
    one_by_one = store.find(keys)
    monkeypatch.setattr(mlflow_store, "LIST_ALL_FROM_KEYS", len(keys))
    monkeypatch.setattr(mlflow_store, "RUNS_PER_PAGE", 4)
    searched: list[str] = []
    monkeypatch.setattr(MlflowStore, "_search_key", lambda _, __, key, ___: searched.append(key))
    assert store.find(keys) == one_by_one
    assert list(one_by_one) == keys[:9]
    assert not searched


def test_dropped_points_are_removed(store: MlflowStore, uri: str, record: Make, runs: RunsFolder) -> None:
    """Check that metric values that a resumed run has discarded are also removed from MLflow."""
    key = "6" * 16
    spool = MetricLog(runs.attempt_folder(key) / "spool.jsonl")
    runs.write(record(key, state="running", ended_unix_s=None))
    for step in (10, 20):
        spool.append(step, {"loss": 1.0})
    sync_runs(runs, store, [key])
    spool.drop_after(10)
    spool.append(20, {"loss": 2.0})
    assert sync_runs(runs, store, [key]) == [key]
    assert [(step, value) for _, step, value in _history(uri, key, "loss")] == [(10, 1.0), (20, 2.0)]
    assert sync_runs(runs, store, [key]) == []


def test_runs_that_exceed_the_limits_of_one_call(store: MlflowStore, uri: str, record: Make) -> None:
    """Check that a run arrives complete if it exceeds MLflow's limits of 1000 metrics and 100 parameters per call."""
    spec = {f"p{i}": i for i in range(150)}
    points = [MetricPoint(step, step, {"a": 1.0, "b": 2.0}) for step in range(600)]
    store.put(record("7" * 16, spec=spec), points, "1", {})
    assert len(_history(uri, "7" * 16, "a")) == len(_history(uri, "7" * 16, "b")) == 600
    (run,) = _runs(uri, "7" * 16)
    assert run.data.params == {name: str(value) for name, value in spec.items()}


@pytest.mark.timeout(100)
def test_an_unreachable_server() -> None:
    """Check that an unreachable server gives a one-sentence error within seconds instead of minutes of retries."""
    with socket.socket() as probe:  # binding to port 0 finds a free port
        probe.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{probe.getsockname()[1]}"
    with pytest.raises(TrackingError, match=f"^MLflow at {address} does not answer: ") as caught:
        MlflowStore(address).find([KEY])
    assert "\n" not in str(caught.value)


def test_a_file_that_is_no_database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a file that is not a database gives a one-sentence error."""
    (tmp_path / "mlflow.db").write_bytes(b"no database " * 100)
    monkeypatch.setattr(utils, "MAX_RETRY_COUNT", 1)  # otherwise MLflow retries for 100 seconds
    with pytest.raises(TrackingError, match=r"does not answer: .*file is not a database"):
        MlflowStore(f"sqlite:///{tmp_path / 'mlflow.db'}").find([KEY])


def test_a_read_only_database(
    record: Make, store: MlflowStore, uri: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a read-only database is reported with the database's own reason."""
    monkeypatch.chdir(tmp_path)  # MLflow takes `file:/...` for a relative path and creates its folders
    store.put(record("7" * 16), [], "1", {})
    monkeypatch.setattr(utils, "MAX_RETRY_COUNT", 1)
    locked = MlflowStore(f"sqlite:///file:{uri.removeprefix('sqlite:///')}?mode=ro&uri=true")
    with pytest.raises(TrackingError, match=r"does not answer: attempt to write a readonly database$"):
        locked.put(record("8" * 16), [], "1", {})


def test_an_invalid_tracking_uri(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the error for an invalid MLFLOW_TRACKING_URI names this address."""
    monkeypatch.setattr(utils, "MAX_RETRY_COUNT", 1)
    unused: Any = MlflowStore("nonsense://somewhere")
    with pytest.raises(TrackingError, match="nonsense://somewhere"):
        unused.find([KEY])


def test_runs_are_found_by_their_start_times(
    store: MlflowStore, record: Make, runs: RunsFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a report with nothing to send makes one search, and that pages miss no run, even with equal times."""
    began = {f"d{number:015x}": 5_000.0 + start for number, start in enumerate((0, 1, 2, 2, 2, 2, 2, 3, 4, 5, 6, 7))}
    for key, start in began.items():
        runs.write(record(key, spec={}, started_unix_s=start))
    sync_runs(runs, store, began)
    expected, known = store.find(began), dict[str, TrackedRun]()
    with patch.object(MlflowClient, "search_runs", autospec=True, side_effect=MlflowClient.search_runs) as search:
        assert sync_runs(runs, store, began, unchanged=known) == []
        assert LiveResults(store, runs, known).find(began) == expected
    assert (search.call_count, len(expected)) == (1, len(began))
    monkeypatch.setattr(mlflow_store, "RUNS_PER_PAGE", 3)
    for step in (1, 2, 5, 11):
        some = {**dict(list(began.items())[::step]), "absent": 5_002.5}
        assert store.find(some, some) == {key: expected[key] for key in some if key in began}
