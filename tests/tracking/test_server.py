"""Check that no number is lost or duplicated if a real MLflow server dies, returns, or loses its data."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from mlflow.tracking import MlflowClient

from harness.tracking.metric_log import MetricLog
from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.record import Record
from harness.tracking.results import read_results
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import EXPERIMENT_NAME, TrackingError
from harness.tracking.sync import sync_runs
from tests.support.programs.mlflow_server import MlflowServer

pytestmark = pytest.mark.server
KEY = "a" * 16
DATABASE = "server.db"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[MlflowServer]:
    with MlflowServer(tmp_path, f"sqlite:///{tmp_path / DATABASE}") as server:
        yield server


def _points(server: MlflowServer) -> list[tuple[int, float]]:
    client = MlflowClient(server.uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    assert experiment is not None
    (run,) = client.search_runs([experiment.experiment_id])
    return sorted((point.step, point.value) for point in client.get_metric_history(run.info.run_id, "loss"))


@pytest.mark.timeout(300)
def test_a_server_that_dies_and_returns(server: MlflowServer, tmp_path: Path, record: Callable[..., Record]) -> None:
    """Check that runs keep logging while the server is down, and that each metric value is sent exactly once."""
    runs, store = RunsFolder(tmp_path / "runs"), MlflowStore(server.uri)
    spool = MetricLog(runs.attempt_folder(KEY) / "spool.jsonl")
    runs.write(record(KEY, state="running", ended_unix_s=None, results={}))
    for step in range(10):
        spool.append(step, {"loss": float(step)})
    assert sync_runs(runs, store, [KEY]) == [KEY]

    server.kill()
    for step in range(10, 20):
        spool.append(step, {"loss": float(step)})
    with pytest.raises(TrackingError, match="does not answer"):
        sync_runs(runs, store, [KEY])

    server.start()
    runs.write(record(KEY))
    whole = [(step, float(step)) for step in range(20)]
    assert sync_runs(runs, store, [KEY]) == [KEY]
    assert _points(server) == whole
    assert sync_runs(runs, store, [KEY]) == [], "a second sync must send nothing"
    told, definitions = store.find([KEY])[KEY], {"5b+mine": "τ " * 6000}
    read_results(runs, [KEY], store, tags={}, definitions=definitions, warn=pytest.fail)
    alone = read_results(None, [KEY], store, warn=pytest.fail)
    assert (alone.curve(KEY), alone.definitions()) == (spool.read(), definitions)

    server.kill()
    (tmp_path / DATABASE).unlink()
    server.start()
    assert sync_runs(runs, MlflowStore(server.uri), [KEY], rebuild=True) == [KEY]
    assert _points(server) == whole
    rebuilt = MlflowStore(server.uri).find([KEY])[KEY]
    assert (rebuilt.state, rebuilt.results, rebuilt.flags) == (told.state, told.results, told.flags)
