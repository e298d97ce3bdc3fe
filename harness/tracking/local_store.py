"""Keep runs in MLflow's local SQLite file, without importing MLflow until it is needed, which takes seconds."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from harness.core.redaction import mask_secrets
from harness.core.storage_failures import shared_path_exists
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record
from harness.tracking.store import SQLITE_PREFIX, TrackedRun, TrackingError, TrackingStore


class LocalStore:
    """The MLflow experiment `byol-tables` in a local SQLite file, which is created with the first run."""

    def __init__(self, uri: str) -> None:
        self.uri = uri
        self._path = Path(uri.removeprefix(SQLITE_PREFIX))
        self._opened: TrackingStore | None = None

    def experiment_id(self) -> str:
        if not shared_path_exists(self._path):
            self._check_writable()
        return self._mlflow().experiment_id()

    def tag_experiment(self, name: str, value: str) -> None:
        self._check_writable()
        self._mlflow().tag_experiment(name, value)

    def read_experiment_tags(self) -> dict[str, str]:
        return self._mlflow().read_experiment_tags() if shared_path_exists(self._path) else {}

    def revision(self) -> str | None:
        try:
            if not shared_path_exists(self._path):
                return None
            with self._path.open("rb") as file:  # NFS asks its server only when a file is opened
                # SQLite counts its writes in bytes 24 to 27; the times of some file systems are whole seconds
                status, writes = os.fstat(file.fileno()), file.read(28)[24:].hex()
        except OSError:  # the next query reports what is wrong with the database
            return None
        return f"{status.st_ino}:{status.st_size}:{status.st_ctime_ns}:{writes}"

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        requested = list(keys)
        return self._mlflow().find(requested, start_times) if requested and shared_path_exists(self._path) else {}

    def curve(self, stored: TrackedRun) -> list[MetricPoint]:
        return self._mlflow().curve(stored)

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, tags: Mapping[str, str], drop_count: int = 0
    ) -> TrackedRun:
        self._check_writable()
        return self._mlflow().put(record, points, stamp, tags, drop_count)

    def add_tags(self, stored: TrackedRun, tags: Mapping[str, str]) -> None:
        self._check_writable()
        self._mlflow().add_tags(stored, tags)

    def delete(self, record: Record) -> None:
        self._check_writable()
        self._mlflow().delete(record)

    def _check_writable(self) -> None:
        """Raise TrackingError if the database is not writable.

        MLflow itself would try for minutes to write before it reports an error.
        """
        folder = next(parent for parent in self._path.absolute().parents if parent.exists())
        # the database's folder must be writable too, because SQLite writes a temporary file to it
        needed = [folder, self._path] if shared_path_exists(self._path) else [folder]
        if not (folder.is_dir() and all(os.access(path, os.W_OK) for path in needed)):
            raise TrackingError(f"MLflow at {mask_secrets(self.uri)} cannot be written")

    def _mlflow(self) -> TrackingStore:
        if self._opened is None:
            self._opened = _mlflow_store(self.uri)
        return self._opened


def open_tracking_store(uri: str) -> TrackingStore:
    """Return an object that reads and writes the runs of the MLflow server or database at an address."""
    return LocalStore(uri) if uri.startswith(SQLITE_PREFIX) and "?" not in uri else _mlflow_store(uri)


def _mlflow_store(uri: str) -> TrackingStore:
    from harness.tracking.mlflow_store import MlflowStore  # noqa: PLC0415  # MLflow takes seconds to import

    return MlflowStore(uri)
