"""Check that reading MLflow's database directly with SQLite gives the same answers as MLflow."""

from __future__ import annotations

import math
import os
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sqlite_store import SCHEMA, SqliteStore, open_tracking_store
from harness.tracking.store import TrackingError
from harness.tracking.sync import sync_runs

pytest.importorskip("mlflow")
from mlflow.tracking import MlflowClient

from harness.tracking.mlflow_store import MlflowStore
from harness.tracking.store import EXPERIMENT_NAME

Make = Callable[..., Record]


@pytest.fixture(scope="module")
def uri(tmp_path_factory: pytest.TempPathFactory, record: Make) -> str:
    """Return an MLflow database with failed, repeated, duplicate and deleted runs, and with a corrected result."""
    uri = f"sqlite:///{tmp_path_factory.mktemp('store') / 'mlflow.db'}"
    store = MlflowStore(uri)
    store.put(record("a" * 16, results={"x": 0.1 + 0.2, "y": -1e300}, flags={"collapsed": True}), [], "1", {"t": "c"})
    odd = {"up": math.inf, "down": -math.inf, "none": math.nan}
    store.put(record("b" * 16, state="diverged", results=odd), [], "1", {})
    store.put(record("c" * 16, state="failed", results={}, error="boom"), [], "1", {})
    for results in ({"x": 90.0, "gone": 1.0}, {"x": 80.0}):  # the second result corrects the first
        store.put(record("d" * 16, results=results), [], "1", {})
    for started in (1_000.0, 5_000.0):  # a second attempt of the same run
        store.put(record("e" * 16, started_unix_s=started, results={"x": started}), [], "1", {})
    store.put(record("f" * 16), [], "1", {})
    store.forget(record("f" * 16))
    client = MlflowClient(uri)
    experiment = client.get_experiment_by_name(EXPERIMENT_NAME)
    assert experiment is not None
    key = {"harness.key": "9" * 16, "harness.state": "done"}
    for start, value in ((2.0, 2.0), (3.0, 3.0), (1.0, 1.0)):  # reports use the latest of several runs with one key
        run = client.create_run(experiment.experiment_id, tags={**key, "harness.started": repr(start)})
        client.log_metric(run.info.run_id, "result.x", value)
    elsewhere = client.create_run(
        client.create_experiment("another"), start_time=1, tags={**key, "harness.key": "8" * 16}
    )
    client.log_metric(elsewhere.info.run_id, "result.x", 8.0)
    return uri


KEYS = [digit * 16 for digit in "abcdef9870"]


def test_both_ways_of_reading_give_the_same_answers(uri: str) -> None:
    """Check that reading the database directly gives the same runs and numbers as reading through MLflow."""
    own, theirs = SqliteStore(uri).find(KEYS), MlflowStore(uri).find(KEYS)
    assert own.keys() == theirs.keys() == {digit * 16 for digit in "abcde9"}
    began = {"e" * 16: 1_000.0, "a" * 16: 7.0}
    assert SqliteStore(uri).find(began, began) == MlflowStore(uri).find(began, began)
    for key, stored in own.items():
        assert repr(sorted(stored.results.items())) == repr(sorted(theirs[key].results.items())), (
            "the numbers must be equal, also if they are NaN"
        )
        assert (stored.run_id, stored.state, stored.stamp) == (theirs[key].run_id, theirs[key].state, theirs[key].stamp)
        assert (stored.flags, stored.labels, stored.experiment, stored.intact) == (
            theirs[key].flags,
            theirs[key].labels,
            theirs[key].experiment,
            theirs[key].intact,
        )


def test_corrected_and_repeated_runs_report_their_latest_results(uri: str) -> None:
    """Check that numbers are read exactly, and that only the latest results of corrected or repeated runs are read."""
    found = SqliteStore(uri).find(KEYS)
    assert found["a" * 16].results == {"x": 0.1 + 0.2, "y": -1e300}
    assert found["a" * 16].flags == {"collapsed": True}
    assert repr(sorted(found["b" * 16].results.items())) == "[('down', -inf), ('none', nan), ('up', inf)]"
    assert (found["b" * 16].state, found["c" * 16].state) == ("diverged", "failed")
    assert found["d" * 16].results == {"x": 80.0}
    assert found["e" * 16].results == {"x": 5_000.0}
    assert found["9" * 16].results["x"] == 3.0
    assert {key[0] for key, stored in found.items() if not stored.intact} == {"9"}


def test_reading_creates_no_files(tmp_path: Path) -> None:
    """Check that reading before the first run creates neither database nor folder."""
    path = tmp_path / "home" / "mlflow.db"
    store = open_tracking_store(f"sqlite:///{path}")
    assert isinstance(store, SqliteStore)
    assert store.find(KEYS) == {}
    assert not path.parent.exists()


@pytest.mark.parametrize("locked", ["mlflow.db", "home"])
def test_a_read_only_database_is_reported_at_once(
    tmp_path: Path, record: Make, monkeypatch: pytest.MonkeyPatch, locked: str
) -> None:
    """Check that a read-only database or folder is reported at once, while MLflow would retry for minutes."""
    database = tmp_path / "home" / "mlflow.db"
    database.parent.mkdir()
    database.touch()
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != locked)
    monkeypatch.setattr(SqliteStore, "_mlflow", lambda _: pytest.fail("MLflow was called"))
    with pytest.raises(TrackingError, match=f"^MLflow at sqlite:///{database} cannot be written$"):
        SqliteStore(f"sqlite:///{database}").put(record("a" * 16), [], "1", {})


def test_the_schema_is_that_of_the_installed_mlflow(uri: str) -> None:
    """Check that SCHEMA is the schema of the installed MLflow; if not, compare both schemas before updating SCHEMA."""
    with sqlite3.connect(uri.removeprefix("sqlite:///")) as database:
        assert database.execute("SELECT version_num FROM alembic_version").fetchall() == [(SCHEMA,)]


def test_another_schema_is_read_through_mlflow(uri: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a database with an unknown schema is read through MLflow."""
    monkeypatch.setattr("harness.tracking.sqlite_store.SCHEMA", "another")
    monkeypatch.setattr("harness.tracking.sqlite_store._read", lambda *_: pytest.fail("the database was read directly"))
    assert SqliteStore(uri).find(KEYS).keys() == MlflowStore(uri).find(KEYS).keys()


def test_a_damaged_database(tmp_path: Path) -> None:
    """Check that a damaged database gives a one-sentence error."""
    (tmp_path / "mlflow.db").write_bytes(b"no database " * 100)
    uri = f"sqlite:///{tmp_path / 'mlflow.db'}"
    with pytest.raises(TrackingError, match=f"^MLflow at {uri} does not answer: file is not a database$"):
        SqliteStore(uri).find(KEYS)


def test_other_addresses_are_read_through_mlflow() -> None:
    """Check that all addresses other than plain SQLite files are read through MLflow."""
    assert isinstance(open_tracking_store("http://127.0.0.1:1"), MlflowStore)
    assert isinstance(open_tracking_store("sqlite:///here.db?mode=ro"), MlflowStore)


LOOK = """
import sys
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sqlite_store import open_tracking_store
from harness.tracking.sync import sync_runs
from pathlib import Path
runs = Runs(Path(sys.argv[1]))
store = store_at(sys.argv[2])
print(sync(runs, store, runs.keys()), len(store.find(runs.keys())), "mlflow" in sys.modules)
"""


def test_reading_does_not_import_mlflow(uri: str, runs: RunsFolder, record: Make) -> None:
    """Check that reading finished runs does not import MLflow, which takes seconds."""
    runs.write(record("7" * 16))
    sync_runs(runs, open_tracking_store(uri), ["7" * 16])
    command = [sys.executable, "-c", LOOK, str(runs.path), uri]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "[] 1 False\n"
