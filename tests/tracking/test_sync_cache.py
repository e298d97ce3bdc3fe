"""Check that thousands of unchanged runs cost one query, and that the cache hides no loss and changes no number."""

from __future__ import annotations

import gzip
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest

from harness.tracking import sync
from harness.tracking.mlflow_tags import run_tags
from harness.tracking.record import Record
from harness.tracking.results import LiveResults
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.store import TrackedRun
from harness.tracking.sync import CACHE_FILE, sync_cached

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
    monkeypatch.setattr(sync, "CACHED_FROM_RUNS", len(KEYS))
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


def test_changed_tagged_and_deleted_runs_are_noticed(runs: RunsFolder, store: MlflowStore, record: Make) -> None:
    runs.write(record(A, results={"top1": 3.0}))
    shutil.rmtree(runs.run_folder(C))
    sent, found = sync_cached(runs, store, KEYS, {B: {"table.5b": "byol"}}, pytest.fail)
    assert sent == sorted(found) == [A, B]
    assert (found[A].results, found[B].tags["table.5b"]) == ({"top1": 3.0}, "byol")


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


def _forge(store: MlflowStore, forged: Record) -> None:
    """Give a run in MLflow the values of another record, together with the tag that holds their digest."""
    client, stored = MlflowClient(store.uri), store.find([forged.key])[forged.key]
    for name, value in forged.results.items():
        client.log_metric(stored.run_id, f"result.{name}", value)
    for name, value in run_tags(forged, stored.stamp, 0).items():
        client.set_tag(stored.run_id, name, value)
    assert store.find([forged.key])[forged.key].intact, "MLflow alone cannot tell"


@pytest.mark.parametrize(
    "changes",
    [{"results": {"pretrain.loss": 9.0}}, {"state": "diverged", "flags": {"collapsed": True}, "inputs": {"x": "0"}}],
)
def test_the_record_wins_over_a_forged_digest(
    runs: RunsFolder, store: MlflowStore, record: Make, changes: dict[str, object]
) -> None:
    """Check that reports get the record's values before any sync, and that verifying writes them to MLflow again."""

    def values(run: TrackedRun) -> tuple[object, ...]:
        return run.state, run.results, run.flags, run.inputs, run.intact

    true = ("done", {"pretrain.loss": 0.25}, {"collapsed": False}, {}, True)
    _forge(store, record(A, started_unix_s=1000.0, **changes))
    assert values(LiveResults(store, runs).find([A])[A]) == true
    said: list[str] = []
    sent, known = sync_cached(runs, store, KEYS, {}, said.append, verify=True)
    assert (sent, said) == ([A], [f"MLflow differed from the records of {A}; it has been corrected"])
    assert values(known[A]) == values(store.find([A])[A]) == true
    assert sync_cached(runs, store, KEYS, {}, pytest.fail, verify=True)[0] == []


def test_mlflow_does_not_stand_in_for_a_damaged_record(runs: RunsFolder, store: MlflowStore) -> None:
    """Check that a run is left out, and named, if nothing is left with which MLflow's numbers could be compared."""
    path = runs.record_file(A)
    path.write_text(path.read_text().replace('loss": 0.25', 'loss": 0.35'))
    os.utime(path, (0, 0))
    said: list[str] = []
    assert sync_cached(runs, store, [A], {}, said.append) == ([], {})
    assert str(path) in said[0]
    assert LiveResults(store, runs).find([A]) == {}


def test_the_cache_of_an_earlier_version_is_not_trusted(runs: RunsFolder, store: MlflowStore) -> None:
    """Check that answers are not reused which were cached without a comparison with the records."""
    expected = store.find(KEYS)
    forged = [vars(run) | {"results": {"pretrain.loss": 9.0}} for run in expected.values()]
    content = json.dumps({"runs": forged, "revision": None, "confirmed": []})
    runs.path.with_name(CACHE_FILE).write_bytes(gzip.compress(content.encode()))
    assert sync_cached(runs, store, KEYS, {}, pytest.fail) == ([], expected)


def test_a_damaged_cache_changes_no_result(runs: RunsFolder, store: MlflowStore) -> None:
    file, expected = runs.path.with_name(CACHE_FILE), store.find(KEYS)
    whole = file.read_bytes()
    for at in range(0, len(whole), 41):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :]):
            file.write_bytes(damaged)
            assert sync_cached(runs, store, KEYS, {}, pytest.fail) == ([], expected)
