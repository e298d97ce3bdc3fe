"""The interface through which the harness reads and writes runs in MLflow."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from harness.core.errors import ConfigError
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record

EXPERIMENT_NAME = "byol-tables"
SQLITE_PREFIX = "sqlite:///"
# the folder beside a local database for files that users attach to runs in MLflow
ARTIFACTS_FOLDER = "artifacts"


class TrackingError(ConfigError):
    """Raised if MLflow cannot be used at the moment; the message is a sentence that names the server or database."""


@dataclass(frozen=True)
class TrackedRun:
    """A run as MLflow has stored it, with everything that reports need. `tags` may include those set by users."""

    key: str
    run_id: str  # empty if the run was read from its record alone
    state: str
    stamp: str
    results: dict[str, float] = field(default_factory=dict)
    flags: dict[str, bool] = field(default_factory=dict)
    tags: dict[str, str] = field(default_factory=dict)
    # the id of the MLflow experiment that contains the run
    experiment: str = ""
    # False if the state or the results were changed in MLflow after the harness had sent them
    intact: bool = True
    # the digests of what the run was made from, and of what it has made, as in its record
    inputs: dict[str, str] = field(default_factory=dict)
    output: str = ""
    caveats: tuple[str, ...] = ()  # as in its record
    packages: str = ""  # as in its record
    # the files that have changed since they computed a finished run; `Results.find` sets them, as they cannot be stored
    changed_files: tuple[str, ...] = ()


class TrackingStore(Protocol):
    """A collection of runs, each of which is identified by its key and start time.

    The key alone does not identify a run, because a run of another user, or an earlier run that was discarded, may have
    the same key.
    Calling `put` several times never duplicates a run or its metrics.
    """

    uri: str

    def experiment_id(self) -> str:
        """Return the id of the MLflow experiment that contains the runs, and create the experiment if necessary."""
        ...

    def tag_experiment(self, name: str, value: str) -> None:
        """Set a tag of the MLflow experiment that contains the runs."""
        ...

    def read_experiment_tags(self) -> dict[str, str]:
        """Return the tags of the MLflow experiment that contains the runs."""
        ...

    def revision(self) -> str | None:
        """Return a text that changes with every write to the store; None if only a query could tell."""
        ...

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        """Return the requested runs that exist, by key.

        Args:
            keys: the keys of the requested runs.
            start_times: the start time of each run in Unix seconds. Without it, if several runs have the same key,
                the latest run that is finished or retired is preferred.

        """
        ...

    def curve(self, stored: TrackedRun) -> list[MetricPoint]:
        """Return the metrics that a run has reported during training, in order."""
        ...

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, tags: Mapping[str, str], drop_count: int = 0
    ) -> TrackedRun:
        """Create the MLflow run that belongs to a record, or add missing data to this run if it exists.

        Args:
            record: the record of the run.
            points: all valid metrics that the run has reported.
            stamp: a text that changes with the record and the metrics, so that unchanged runs need not be sent again.
            tags: the tags by which users can find the run.
            drop_count: how many times earlier metrics were marked as invalid. If `drop_count` differs from the previous
                call, the metrics that MLflow has for this run are removed first.

        """
        ...

    def add_tags(self, stored: TrackedRun, tags: Mapping[str, str]) -> None:
        """Add tags to a run that `find` has returned."""
        ...

    def delete(self, record: Record) -> None:
        """Remove the MLflow run that belongs to a record."""
        ...
