"""Check that nothing is lost, duplicated or blocked if MLflow's PostgreSQL is killed while many processes write."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from mlflow.tracking import MlflowClient

from harness.tracking import mlflow_store
from harness.tracking.metric_log import MetricLog, MetricPoint
from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import EXPERIMENT_NAME, TrackingError
from harness.tracking.sync import sync_runs
from tests.support.programs.mlflow_server import MlflowServer
from tests.support.programs.postgres import NO_POSTGRES_REASON, PostgresServer, find_postgres
from tests.support.stress.mlflow_points import compare_with_mlflow
from tests.support.stress.store_writers import AnswerCounts, run_writers

pytestmark = [pytest.mark.server, pytest.mark.skipif(find_postgres() is None, reason=NO_POSTGRES_REASON)]
KEY = "a" * 16
WRITERS = 4  # number of processes; the two processes of each pair send the same runs
SENT = 3  # how often each writer sends its runs before and after each failure


@pytest.fixture(scope="module")
def postgres() -> Iterator[PostgresServer]:
    """Return the database that most tests share, because the first writers need seconds to create its tables."""
    with PostgresServer() as postgres:
        yield postgres


@pytest.fixture
def empty() -> Iterator[PostgresServer]:
    """Return a database without tables."""
    with PostgresServer() as postgres:
        yield postgres


def _wait_for(counts: Any, more: int) -> None:
    """Wait until the count of every writer has grown by `more`."""
    before = list(counts)
    while any(now < then + more for now, then in zip(counts, before, strict=True)):
        time.sleep(0.05)


def _kill_in_turn(services: list[PostgresServer | MlflowServer], counts: AnswerCounts) -> None:
    """Kill each service while all writers are at work, and restart it once every writer has failed to reach it."""
    _wait_for(counts.answered, SENT)
    for service in services:
        service.kill()
        _wait_for(counts.refused, 1)
        service.start()
        _wait_for(counts.answered, SENT)


@pytest.mark.timeout(600)
def test_the_database_is_killed_while_processes_write(postgres: PostgresServer, tmp_path: Path) -> None:
    """Check that no metric value is lost or duplicated if the database is killed while several processes write."""
    runs = RunsFolder(tmp_path / "runs")
    refusals = run_writers(postgres.uri, runs.path, WRITERS, partial(_kill_in_turn, [postgres]))
    found = compare_with_mlflow(runs, postgres.uri)
    assert found.points > 1000
    assert len(runs.keys()) >= WRITERS
    assert (found.lost, found.doubled) == ({}, {})
    assert all(refusals), "each writer must have lost its connection"


@pytest.mark.soak  # the test above kills the database alone, and test_server.py the server
@pytest.mark.timeout(600)
def test_database_and_server_are_killed_while_processes_write(empty: PostgresServer, tmp_path: Path) -> None:
    """Check that no metric value is lost or duplicated if first the database and then the MLflow server is killed."""
    runs = RunsFolder(tmp_path / "runs")
    with MlflowServer(tmp_path, empty.uri) as server:
        refusals = run_writers(server.uri, runs.path, WRITERS, partial(_kill_in_turn, [empty, server]))
        found = compare_with_mlflow(runs, empty.uri)
    assert found.points > 1000
    assert (found.lost, found.doubled) == ({}, {})
    assert all(refusals)


def test_a_dead_database_is_reported_at_once(
    postgres: PostgresServer,
    record: Callable[..., Record],
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Check that a dead database gives a one-sentence error immediately, without MLflow's 100 seconds of retries."""
    monkeypatch.setattr("mlflow.store.db.utils.MAX_RETRY_COUNT", 10**6)  # with retries, this test would time out
    before = MlflowStore(postgres.uri)
    before.put(record("b" * 16), [], "1", {})
    postgres.kill()
    try:
        for store in (before, MlflowStore(postgres.uri)):
            with pytest.raises(TrackingError, match="does not answer") as caught:
                store.find([KEY])
            assert "\n" not in str(caught.value)
    finally:
        postgres.start()
    assert before.find(["b" * 16])["b" * 16].stamp == "1"
    said = capfd.readouterr()
    assert (said.out, said.err) == ("", "")


def test_duplicate_runs_are_merged(postgres: PostgresServer, record: Callable[..., Record], runs: RunsFolder) -> None:
    """Check that a sync leaves one complete MLflow run if a repeated request has created several runs for one key."""
    client = MlflowClient(postgres.uri)
    store = MlflowStore(postgres.uri)
    store.find([KEY])
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME).experiment_id
    runs.write(record(KEY))
    MetricLog(runs.attempt_folder(KEY) / "spool.jsonl").append(1, {"loss": 1.0})
    tags = {"harness.key": KEY, "harness.started": "1000.5", "harness.forgotten": "0"}
    made = [client.create_run(experiment, start_time=1_000_500, tags=tags).info.run_id for _ in range(3)]
    assert sync_runs(runs, store, [KEY]) == [KEY]
    (left,) = client.search_runs([experiment], f"tags.`harness.key` = '{KEY}'")
    assert left.info.run_id in made
    assert left.data.metrics["loss"] == 1.0
    assert left.data.tags["harness.state"] == "done"


def test_a_new_run_rejects_outdated_points_at_once(
    postgres: PostgresServer, record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that another sweep cannot add outdated metrics to a resumed run while MLflow creates this run."""
    key, store, log = "c" * 16, MlflowStore(postgres.uri), mlflow_store._log_metrics
    running = record(key, state="running", ended_unix_s=None, results={}, cost={})
    before = [MetricPoint(1_000, 10, {"loss": 1.0}), MetricPoint(2_000, 20, {"loss": 2.0})]
    now = [before[0], MetricPoint(3_000, 20, {"loss": 3.0})]

    def late(*told: Any) -> None:
        monkeypatch.setattr(mlflow_store, "_log_metrics", log)
        MlflowStore(postgres.uri).put(running, before, "1", {})
        log(*told)

    monkeypatch.setattr(mlflow_store, "_log_metrics", late)
    with suppress(TrackingError):  # another sweep may have deleted the run in MLflow
        store.put(running, now, "2", {}, drop_count=1)
    store.put(running, now, "2", {}, drop_count=1)
    client = MlflowClient(postgres.uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME).experiment_id
    (run,) = client.search_runs([experiment], f"tags.`harness.key` = '{key}'")
    history = client.get_metric_history(run.info.run_id, "loss")
    assert [(point.step, point.value) for point in history] == [(10, 1.0), (20, 3.0)]
