"""Read runs from a local MLflow database without importing MLflow; for other addresses, use MLflow's client."""

from __future__ import annotations

import json
import math
import os
import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

from harness.core.redaction import mask_secrets
from harness.tracking import mlflow_tags, store
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record
from harness.tracking.store import TrackedRun, TrackingError, TrackingStore

if TYPE_CHECKING:
    from harness.tracking.mlflow_store import MlflowStore

PREFIX = "sqlite:///"
# the version of the database schema of MLflow 3.17
SCHEMA = "dc11669786a5"
# how long to wait while another process writes to the database; MLflow itself waits equally long
WAIT_SECONDS = 20.0

_RUNS = """
SELECT own.value, own.run_uuid, experiment_id
FROM tags AS own JOIN runs USING (run_uuid) JOIN experiments USING (experiment_id)
WHERE own.key = ? AND own.value IN (SELECT value FROM json_each(?)) AND runs.lifecycle_stage = 'active'
AND experiments.name = ? AND experiments.workspace = 'default'
"""
_TAGS = "SELECT run_uuid, key, value FROM tags WHERE run_uuid IN (SELECT value FROM json_each(?))"
_METRICS = """
SELECT run_uuid, key, value, is_nan FROM latest_metrics WHERE run_uuid IN (SELECT value FROM json_each(?))
"""


class SqliteStore:
    """The MLflow experiment `byol-tables` in a local SQLite file, which is created with the first run."""

    def __init__(self, uri: str) -> None:
        self.uri = uri
        self._path = Path(uri.removeprefix(PREFIX))
        self._writer: MlflowStore | None = None

    def experiment(self) -> str:
        if not self._path.exists():
            self._check_writable()
        return self._mlflow().experiment()

    def find(self, keys: Iterable[str], began: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        requested = list(keys)
        if not self._path.exists():
            return {}
        try:
            with closing(sqlite3.connect(self._path, timeout=WAIT_SECONDS, isolation_level=None)) as database:
                # a transaction makes all following reads consistent, even if another process writes at the same time
                database.execute("BEGIN")
                known = _schema(database) == SCHEMA
                found = _read(database, requested, began or {}) if known else {}
        except sqlite3.Error as error:
            raise TrackingError(f"MLflow at {mask_secrets(self.uri)} does not answer: {error}") from error
        return found if known else self._mlflow().find(requested, began)

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, labels: Mapping[str, str], forgotten: int = 0
    ) -> TrackedRun:
        self._check_writable()
        return self._mlflow().put(record, points, stamp, labels, forgotten)

    def label(self, stored: TrackedRun, labels: Mapping[str, str]) -> None:
        self._check_writable()
        self._mlflow().label(stored, labels)

    def forget(self, record: Record) -> None:
        self._check_writable()
        self._mlflow().forget(record)

    def _check_writable(self) -> None:
        """Raise StoreError if the database is not writable.

        MLflow itself would try for minutes to write before it reports an error.
        """
        folder = next(one for one in self._path.absolute().parents if one.exists())
        # the database's folder must be writable too, because SQLite writes a temporary file to it
        needed = [folder, self._path] if self._path.exists() else [folder]
        if not (folder.is_dir() and all(os.access(one, os.W_OK) for one in needed)):
            raise TrackingError(f"MLflow at {mask_secrets(self.uri)} cannot be written")

    def _mlflow(self) -> MlflowStore:
        if self._writer is None:
            from harness.tracking.mlflow_store import MlflowStore  # noqa: PLC0415  # MLflow takes seconds to import

            self._writer = MlflowStore(self.uri)
        return self._writer


def _schema(database: sqlite3.Connection) -> str | None:
    """Return the version of the database's tables; None if the database is empty or was not created by MLflow."""
    if not database.execute("SELECT 1 FROM sqlite_master WHERE name = 'alembic_version'").fetchone():
        return None
    row = database.execute("SELECT version_num FROM alembic_version").fetchone()
    return None if row is None else str(row[0])


def _read(database: sqlite3.Connection, keys: list[str], began: Mapping[str, float]) -> dict[str, TrackedRun]:
    # for each run key, the id of every MLflow run and of its experiment
    with_key: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for key, run, experiment in database.execute(_RUNS, (mlflow_tags.KEY_TAG, json.dumps(keys), store.EXPERIMENT_NAME)):
        with_key[key][run] = str(experiment)
    tags: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for run, name, text in database.execute(_TAGS, (json.dumps([run for runs in with_key.values() for run in runs]),)):
        tags[run][name] = text
    chosen = {
        key: run
        for key, runs in with_key.items()
        if (run := mlflow_tags.pick_mlflow_run([(one, tags[one]) for one in runs], began.get(key)))
    }
    metrics: defaultdict[str, dict[str, float]] = defaultdict(dict)
    for run, name, value, is_nan in database.execute(_METRICS, (json.dumps(list(chosen.values())),)):
        metrics[run][name] = math.nan if is_nan else value
    return {
        key: mlflow_tags.parse_mlflow_run(key, run, with_key[key][run], tags[run], metrics[run])
        for key, run in chosen.items()
    }


def open_tracking_store(uri: str) -> TrackingStore:
    """Return an object that reads and writes the runs of the MLflow server or database at an address."""
    if uri.startswith(PREFIX) and "?" not in uri:
        return SqliteStore(uri)
    from harness.tracking.mlflow_store import MlflowStore  # noqa: PLC0415  # MLflow takes seconds to import

    return MlflowStore(uri)
