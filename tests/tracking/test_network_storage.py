"""Check that runs and MLflow's file work on storage with client caches, or without file locks."""

import errno
import fcntl
import io
import os
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from harness.config.expansion.expand import expand_table
from harness.core import files
from harness.core.files import write_atomically
from harness.study import running
from harness.tracking.attempts import Attempt, attempt_is_over, begin_attempt
from harness.tracking.mlflow import sqlite_file
from harness.tracking.mlflow.client import Mlflow
from harness.tracking.records import Record, RunsFolder
from harness.tracking.results import Results, TrackingError
from tests.support.messages import raises_naming

KEY = "0" * 16


@pytest.fixture
def pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Behave as MooseFS does: lists are current, but a name that was missing stays so until the returned pause."""
    missing = set[str]()

    def look_up(real: Callable[..., Any], path: Any, *arguments: Any, **options: Any) -> Any:
        if str(path) in missing:
            raise FileNotFoundError(errno.ENOENT, "remembered as missing", str(path))
        try:
            return real(path, *arguments, **options)
        except FileNotFoundError:
            if str(path).startswith(str(tmp_path)):
                missing.add(str(path))
            raise

    for module, name in ((os, "stat"), (os, "lstat"), (io, "open")):
        monkeypatch.setattr(module, name, partial(look_up, getattr(module, name)))
    sleep = Mock(side_effect=lambda _: missing.clear())
    monkeypatch.setattr(files, "time", SimpleNamespace(sleep=sleep))
    return sleep


def test_the_end_of_a_watched_run_is_seen_at_once(runs: RunsFolder, record: Callable[..., Record], pause: Mock) -> None:
    attempt = begin_attempt(runs, KEY, lambda _: record(state="running", ended_unix_s=None))
    assert isinstance(attempt, Attempt)
    attempt.raise_if_taken_over()
    assert not attempt_is_over(attempt.folder)
    assert runs.metric_log(KEY).read() == []
    runs.metric_log(KEY).append(1, {"loss": 0.5})
    attempt.end(record())
    attempt.release()
    assert runs.read(KEY) == record()
    assert len(runs.metric_log(KEY).read()) == 1
    pause.assert_not_called()


def test_names_that_this_host_remembers_as_missing_are_waited_for(tmp_path: Path, pause: Mock) -> None:
    file = tmp_path / "run" / "spec.json"
    assert not files.path_exists(file.parent)
    file.parent.mkdir()
    files.make_folder(file.parent)
    assert not files.path_exists(file)
    write_atomically(file, b"{}")
    assert files.read_file(file) == b"{}"


def test_a_folder_of_another_host_is_used_only_once_it_stays_visible(
    tmp_path: Path, pause: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that nothing is listed, because MooseFS would then show the hidden folder for a moment only."""
    folder = tmp_path / "run"
    assert not files.path_exists(folder)
    folder.mkdir()
    listing = Mock(wraps=os.listdir)
    monkeypatch.setattr(os, "listdir", listing)
    files.make_folder(folder)
    pause.assert_called_once()
    listing.assert_not_called()


def test_a_file_in_the_place_of_a_folder_is_refused_without_waiting(tmp_path: Path, pause: Mock) -> None:
    (tmp_path / "run").touch()
    with pytest.raises(FileExistsError):
        files.make_folder(tmp_path / "run")
    pause.assert_not_called()


def test_a_sweep_waits_for_hidden_records_and_names_those_that_stay_so(
    runs: RunsFolder, record: Callable[..., Record], monkeypatch: pytest.MonkeyPatch
) -> None:
    late = Mock(key=KEY)
    lost = Mock(key="1" * 16)
    runs.write(record(state="running", ended_unix_s=None))
    clock = SimpleNamespace(monotonic=count().__next__, sleep=lambda _: runs.write(record()))
    monkeypatch.setattr(running, "time", clock)
    assert running.wait_for_records([late, lost], Mock(store=runs)) == [lost]


def create_experiment(mlflow: Mlflow, table: str) -> None:
    table_spec = expand_table(table, "laptop", seeds=1)
    mlflow.sync_experiment(table_spec, table_spec, Results(), pytest.fail)


@pytest.mark.slow
def test_the_database_is_used_in_turns_and_closed_after_each(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file that stays open does not show the writes of other hosts; replacing it has the same effect."""
    file = tmp_path / "mlflow.db"
    store = Mlflow(f"sqlite:///{file}", tmp_path)
    create_experiment(store, "5a")
    theirs = file.read_bytes()
    create_experiment(store, "5b")
    write_atomically(file, theirs)
    assert list(store.list_experiments()) == [("laptop", "table5a")]
    monkeypatch.setattr(sqlite_file, "TURN_TIMEOUT_S", 0.0)
    with sqlite_file.take_turn(file), raises_naming(TrackingError, file):
        store.list_experiments()
    assert store.list_experiments()


@pytest.mark.slow
def test_storage_without_file_locks_is_used_without_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "my home" / "mlflow.db"
    monkeypatch.setattr(fcntl, "lockf", Mock(side_effect=OSError(errno.ENOSYS, "not implemented")))
    store = Mlflow(f"sqlite:///{file}", tmp_path)
    store.create_database()
    with closing(sqlite3.connect(file, isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")  # now SQLite gets no lock either
        create_experiment(store, "5a")
    assert list(store.list_experiments()) == [("laptop", "table5a")]
