"""Check that several results folders (homes) can share one MLflow, and that a report shows only one folder's runs."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.tracking.local_store import open_tracking_store
from harness.tracking.record import Record
from harness.tracking.results import LiveResults
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sync import sync_runs

pytest.importorskip("mlflow")
from mlflow.tracking import MlflowClient

from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.store import EXPERIMENT_NAME

Make = Callable[..., Record]
A, B = "a" * 16, "b" * 16


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> str:
    return f"sqlite:///{tmp_path_factory.mktemp('store') / 'mlflow.db'}"


@pytest.fixture(params=["sqlite", "client"])
def store(request: pytest.FixtureRequest, database: str) -> Any:
    """Execute each test twice: with a store that reads SQLite directly, and with one that reads through MLflow."""
    return open_tracking_store(database) if request.param == "sqlite" else MlflowStore(database)


def in_mlflow(uri: str, key: str) -> list[Any]:
    client = MlflowClient(uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    assert experiment is not None
    return list(client.search_runs([experiment.experiment_id], f"tags.`harness.key` = '{key}'"))


def test_two_homes(store: Any, tmp_path: Path, record: Make) -> None:
    """Check that two results folders with the same run report their own results, and do not overwrite each other's."""
    homes = {name: RunsFolder(tmp_path / name) for name in ("ours", "theirs", "new")}
    key = f"{hash(type(store)) % 10**8:016}"  # both kinds of store write to one database, so their keys differ
    homes["ours"].write(record(key, started_unix_s=10.0, results={"top1": 30.2}))
    homes["theirs"].write(record(key, started_unix_s=20.0, results={"top1": 77.2}))
    for _ in range(2):
        for name, top1 in (("ours", 30.2), ("theirs", 77.2)):
            sync_runs(homes[name], store, [key])
            assert LiveResults(store, homes[name]).find([key])[key].results == {"top1": top1}
    assert len(in_mlflow(store.uri, key)) == 2
    assert LiveResults(store, homes["new"]).find([key]) == {}, "this home has no such run"
    assert LiveResults(store, None).find([key])[key].results == {"top1": 77.2}, (
        "without a home, the latest result of any home counts"
    )


def test_a_number_changed_by_hand_is_replaced(store: Any, tmp_path: Path, record: Make) -> None:
    """Check that a number that was changed in MLflow by hand is detected and replaced by the number in the record."""
    runs = RunsFolder(tmp_path / "runs")
    key = f"{hash(type(store)) % 10**8 + 1:016}"
    runs.write(record(key, results={"top1": 70.5}))
    sync_runs(runs, store, [key])
    (run,) = in_mlflow(store.uri, key)
    MlflowClient(store.uri).log_metric(run.info.run_id, "result.top1", 99.9)
    alone = LiveResults(store, None).find([key])[key]
    assert (alone.results, alone.intact) == ({"top1": 99.9}, False)

    said: list[str] = []
    assert sync_runs(runs, store, [key], warn=said.append) == [key]
    assert len(said) == 1
    assert key in said[0]
    mended = LiveResults(store, None).find([key])[key]
    assert (mended.results, mended.intact) == ({"top1": 70.5}, True)
    assert sync_runs(runs, store, [key], warn=said.append) == []
    assert len(said) == 1


@pytest.mark.parametrize(
    ("states", "shown"),
    [
        (("done", "retired"), 1),
        (("done", "retired", "running"), 1),
        (("retired", "done"), 1),
        (("done", "running", "failed"), 0),
    ],
)
def test_which_copy_counts_without_a_home(
    database: str, tmp_path: Path, record: Make, states: tuple[str, ...], shown: int
) -> None:
    """Check that retiring a run revives no earlier result, and that a later unfinished run hides none."""
    store, runs, key = open_tracking_store(database), RunsFolder(tmp_path), "-".join(states)
    for number, state in enumerate(states):
        times = {"started_unix_s": number + 1.0, "ended_unix_s": None if state == "running" else number + 1.5}
        runs.write(record(key, state=state, results={"top1": 52.8 - number}, **times))
        sync_runs(runs, store, [key])
    found = LiveResults(store, None).find([key])[key]
    assert (found.state, found.results) == (states[shown], {"top1": 52.8 - shown})
