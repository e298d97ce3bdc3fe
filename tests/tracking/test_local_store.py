"""Check the store in MLflow's local SQLite file: what it returns, its errors, and when it imports MLflow."""

from __future__ import annotations

import math
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.tracking.local_store import LocalStore, open_tracking_store
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackingError
from harness.tracking.sync import sync_cached
from tests.support.small_disk import mount_small_disk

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
    store.delete(record("f" * 16))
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


def test_corrected_and_repeated_runs_report_their_latest_results(uri: str) -> None:
    """Check that numbers are read exactly, and that only the latest results of corrected or repeated runs are read."""
    found = LocalStore(uri).find(KEYS)
    assert found.keys() == {digit * 16 for digit in "abcde9"}
    assert found["a" * 16].results == {"x": 0.1 + 0.2, "y": -1e300}
    assert found["a" * 16].flags == {"collapsed": True}
    assert repr(sorted(found["b" * 16].results.items())) == "[('down', -inf), ('none', nan), ('up', inf)]"
    assert (found["b" * 16].state, found["c" * 16].state) == ("diverged", "failed")
    assert found["d" * 16].results == {"x": 80.0}
    assert found["e" * 16].results == {"x": 5_000.0}
    assert found["9" * 16].results["x"] == 3.0
    assert {key[0] for key, stored in found.items() if not stored.intact} == {"9"}
    start_times = {"e" * 16: 1_000.0, "a" * 16: 7.0}
    earlier = LocalStore(uri).find(start_times, start_times)
    assert {key: run.results for key, run in earlier.items()} == {"e" * 16: {"x": 1_000.0}}


def test_reading_creates_no_files(tmp_path: Path) -> None:
    """Check that reading before the first run creates neither database nor folder."""
    path = tmp_path / "home" / "mlflow.db"
    store = open_tracking_store(f"sqlite:///{path}")
    assert isinstance(store, LocalStore)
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
    monkeypatch.setattr(LocalStore, "_mlflow", lambda _: pytest.fail("MLflow was called"))
    with pytest.raises(TrackingError, match=f"^MLflow at sqlite:///{database} cannot be written$"):
        LocalStore(f"sqlite:///{database}").put(record("a" * 16), [], "1", {})


def test_a_damaged_database(tmp_path: Path) -> None:
    """Check that a damaged database gives a one-sentence error."""
    (tmp_path / "mlflow.db").write_bytes(b"no database " * 100)
    uri = f"sqlite:///{tmp_path / 'mlflow.db'}"
    with pytest.raises(TrackingError, match=f"^MLflow at {uri} does not answer: file is not a database$"):
        LocalStore(uri).find(KEYS)


def test_other_addresses_are_not_local() -> None:
    """Check that all addresses other than plain SQLite files go straight to MLflow's client."""
    assert isinstance(open_tracking_store("http://127.0.0.1:1"), MlflowStore)
    assert isinstance(open_tracking_store("sqlite:///here.db?mode=ro"), MlflowStore)


REPORT = """
import sys
from pathlib import Path
from harness.tracking.local_store import open_tracking_store
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sync import sync_cached
from tests.support.small_disk import mount_small_disk
runs = RunsFolder(Path(sys.argv[1]))
store, defined = open_tracking_store(sys.argv[2]), dict.fromkeys(sys.argv[3:], "{}")
sent, tracked = sync_cached(runs, store, [*runs.keys(), "unstarted"], {}, print, definitions=defined)
print(sent, len(tracked), "mlflow" in sys.modules)
"""


@pytest.mark.parametrize("defined", [{}, {"mine": "{}"}])
def test_an_untouched_database_is_not_asked_again(
    tmp_path: Path, runs: RunsFolder, record: Make, defined: dict[str, str]
) -> None:
    """Check that a repeated report does not import MLflow, which takes seconds, even after one run was added."""
    store = open_tracking_store(f"sqlite:///{tmp_path / 'mlflow.db'}")
    for key in KEYS[:2]:
        runs.write(record(key))
        assert sync_cached(runs, store, runs.keys(), {}, pytest.fail)[0] == [key]
    if defined:
        assert sync_cached(runs, store, runs.keys(), {}, pytest.fail, definitions=defined)[0] == []
    command = [sys.executable, "-c", REPORT, str(runs.path), store.uri, *defined]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "[] 2 False\n"


def test_a_run_deleted_in_mlflow_is_sent_again(tmp_path: Path, runs: RunsFolder, record: Make) -> None:
    """Check that the cache hides no change to the database, even if a report on another run has seen it since."""
    store, (older, newer) = open_tracking_store(f"sqlite:///{tmp_path / 'mlflow.db'}"), KEYS[:2]
    for number, key in enumerate((older, newer)):
        runs.write(record(key))
        os.utime(runs.record_file(key), (number, number))
    _, tracked = sync_cached(runs, store, [older, newer], {}, pytest.fail)
    MlflowClient(store.uri).delete_run(tracked[older].run_id)
    assert sync_cached(runs, store, [newer], {}, pytest.fail)[0] == []
    assert sync_cached(runs, store, [older], {}, pytest.fail)[0] == [older]


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Path]:
    """Mount a file system of 4 MB."""
    yield from mount_small_disk(tmp_path / "small", megabytes=4)


@pytest.mark.slow
def test_a_full_disk_leaves_no_half_made_database(small: Path) -> None:
    """Check that no file stays, because MLflow can never complete a database that has only some of its tables."""
    (small / "filler").write_bytes(bytes((4096 - 250) * 1024))
    with pytest.raises(TrackingError):
        MlflowStore(f"sqlite:///{small}/mlflow.db").experiment_id()
    assert [path.name for path in small.iterdir()] == ["filler"]
