"""Check that thousands of unchanged runs cost one query, and that the cache hides no loss and changes no number."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest

from harness.tracking import sync_cache
from harness.tracking.record import Record
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.sync_cache import CACHE_FILE, sync_cached

pytest.importorskip("mlflow")
from mlflow.tracking import MlflowClient

from harness.tracking.mlflow_store import MlflowStore

Make = Callable[..., Record]
KEYS = A, B, C = [letter * 16 for letter in "abc"]


@pytest.fixture(scope="module")
def empty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("empty") / "mlflow.db"
    MlflowStore(f"sqlite:///{path}").experiment_id()
    return path


def _server(database: Path, copy: Path) -> MlflowStore:
    """Return a store with a copy of a database, at an address that does not count as a local file."""
    return MlflowStore(f"sqlite+pysqlite:///{shutil.copy(database, copy)}")


@pytest.fixture
def store(empty: Path, tmp_path: Path, runs: RunsFolder, record: Make, monkeypatch: pytest.MonkeyPatch) -> MlflowStore:
    """Return a store to which three runs have been sent, which count as many."""
    monkeypatch.setattr(sync_cache, "CACHED_FROM_RUNS", len(KEYS))
    for number, key in enumerate(KEYS):
        runs.write(record(key, started_unix_s=1000.0 + number))
        os.utime(runs.record_file(key), (number, number))
    made = _server(empty, tmp_path / "server.db")
    assert sync_cached(runs, made, KEYS, {}, pytest.fail)[0] == KEYS
    return made


def test_unchanged_runs_cost_one_query_for_one_run(runs: RunsFolder, store: MlflowStore) -> None:
    expected = store.find(KEYS)
    with patch.object(MlflowClient, "search_runs", autospec=True, side_effect=MlflowClient.search_runs) as search:
        assert sync_cached(runs, store, KEYS, {}, pytest.fail) == ([], expected)
    assert [call.kwargs["max_results"] < len(KEYS) for call in search.call_args_list] == [True]


def test_changed_labelled_and_deleted_runs_are_noticed(runs: RunsFolder, store: MlflowStore, record: Make) -> None:
    runs.write(record(A, results={"top1": 3.0}))
    shutil.rmtree(runs.run_folder(C))
    sent, found = sync_cached(runs, store, KEYS, {B: {"table.5b": "byol"}}, pytest.fail)
    assert sent == sorted(found) == [A, B]
    assert (found[A].results, found[B].labels["table.5b"]) == ({"top1": 3.0}, "byol")


def test_an_emptied_server_gets_everything_even_after_a_small_report(
    runs: RunsFolder, store: MlflowStore, empty: Path, tmp_path: Path
) -> None:
    emptied = _server(empty, tmp_path / "emptied.db")
    assert sync_cached(runs, emptied, [C], {}, pytest.fail)[0] == [C]
    assert sync_cached(runs, emptied, KEYS, {}, pytest.fail) == ([A, B], emptied.find(KEYS))


def test_a_restored_backup_gets_what_it_lacks(
    runs: RunsFolder, store: MlflowStore, record: Make, tmp_path: Path
) -> None:
    backup = _server(tmp_path / "server.db", tmp_path / "backup.db")
    runs.write(record(A, started_unix_s=1000.0, flags={"collapsed": True}))
    assert sync_cached(runs, store, KEYS, {}, pytest.fail)[0] == [A]
    assert sync_cached(runs, backup, KEYS, {}, pytest.fail)[0] == [A]


@pytest.mark.parametrize(("keys", "verify"), [(KEYS, True), ([A], False)])
def test_an_edited_number_is_never_reported(
    runs: RunsFolder, store: MlflowStore, keys: list[str], verify: bool
) -> None:
    """Check also that verifying, or a small report, corrects MLflow, and that the cache follows."""
    MlflowClient(store.uri).log_metric(store.find([A])[A].run_id, "result.pretrain.loss", 9.0)
    assert sync_cached(runs, store, KEYS, {}, pytest.fail)[1][A].results == {"pretrain.loss": 0.25}
    said: list[str] = []
    assert sync_cached(runs, store, keys, {}, said.append, verify=verify)[0] == [A]
    assert A in said[0]
    assert sync_cached(runs, store, KEYS, {}, pytest.fail) == ([], store.find(KEYS))


def test_a_damaged_cache_changes_no_result(runs: RunsFolder, store: MlflowStore) -> None:
    file, expected = runs.path.with_name(CACHE_FILE), store.find(KEYS)
    whole = file.read_bytes()
    for at in range(0, len(whole), 41):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :]):
            file.write_bytes(damaged)
            assert sync_cached(runs, store, KEYS, {}, pytest.fail) == ([], expected)
