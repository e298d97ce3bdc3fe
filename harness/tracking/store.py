"""Define how runs are stored in MLflow, how the harness reads and writes them, and an implementation in memory."""

from __future__ import annotations

import hashlib
import math
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from harness.specs.run_key import by_dotted_name
from harness.tracking.metric_log import Point
from harness.tracking.record import FINISHED, Record

EXPERIMENT = "byol-tables"
KEY = "harness.key"
# MLflow's own tag for the name of a run
NAME = "mlflow.runName"
STARTED = "harness.started"
_DIGEST = "harness.digest"
_STATE = "harness.state"
INFINITE = sys.float_info.max  # MLflow stores an infinite number as the largest floating-point number
RESULT = "result."
COST = "cost."
# the folder beside a local database for files that users attach to runs in MLflow
ARTIFACTS = "artifacts"
# the tags that are set when a run is created in MLflow
BEGINNING = (STARTED, "harness.forgotten")
# the beginnings of the names of tags that only some finished runs have
ENDING = ("harness.error", "harness.selection", "harness.flag.")
_FLAG = "harness.flag."


class StoreError(RuntimeError):
    """Raised if MLflow cannot be used at the moment; the message is a sentence that names the server or database."""


@dataclass(frozen=True)
class Stored:
    """A run as MLflow has stored it, with everything that reports need. `labels` may include tags set by users."""

    key: str
    run_id: str
    state: str
    stamp: str
    results: dict[str, float] = field(default_factory=dict)
    flags: dict[str, bool] = field(default_factory=dict)
    labels: dict[str, str] = field(default_factory=dict)
    # the id of the MLflow experiment that contains the run
    experiment: str = ""
    # False if the state or the results were changed in MLflow after the harness had sent them
    intact: bool = True


class Store(Protocol):
    """A collection of runs, each of which is identified by its key and start time.

    The key alone does not identify a run, because a run of another user, or an earlier run that was discarded, may have
    the same key.
    Calling `put` several times never duplicates a run or its metrics.
    """

    uri: str

    def experiment(self) -> str:
        """Return the id of the MLflow experiment that contains the runs, and create the experiment if necessary."""
        ...

    def find(self, keys: Iterable[str], began: Mapping[str, float] | None = None) -> dict[str, Stored]:
        """Return the requested runs that exist, by key.

        Args:
            keys: the keys of the requested runs.
            began: the start time of each run in Unix seconds. If `began` is None and several runs have the same key,
                the latest finished run is preferred.

        """
        ...

    def put(
        self, record: Record, points: Iterable[Point], stamp: str, labels: Mapping[str, str], forgotten: int = 0
    ) -> Stored:
        """Create the MLflow run that belongs to a record, or add missing data to this run if it exists.

        Args:
            record: the record of the run.
            points: all valid metrics that the run has reported.
            stamp: a text that changes with the record and the metrics, so that unchanged runs need not be sent again.
            labels: tags by which users can find the run.
            forgotten: how many times earlier metrics were marked as invalid. If `forgotten` differs from the previous
                call, the metrics that MLflow has for this run are removed first.

        """
        ...

    def label(self, stored: Stored, labels: Mapping[str, str]) -> None:
        """Add tags to a run that `find` has returned."""
        ...

    def forget(self, record: Record) -> None:
        """Remove the MLflow run that belongs to a record."""
        ...


class MemoryStore:
    """Runs that are stored only in memory. Tests can set `uri` to the address of a server."""

    def __init__(self, uri: str = "memory") -> None:
        self.uri = uri
        self.runs: dict[str, Stored] = {}
        # all values of metrics, by run key, and then by time, number of the update and name of the metric
        self.points: dict[str, dict[tuple[int, int, str], float]] = {}
        self._attempt: dict[str, tuple[float, int]] = {}

    def experiment(self) -> str:
        return "1"

    def find(self, keys: Iterable[str], began: Mapping[str, float] | None = None) -> dict[str, Stored]:
        return {key: self.runs[key] for key in keys if key in self.runs}

    def put(
        self, record: Record, points: Iterable[Point], stamp: str, labels: Mapping[str, str], forgotten: int = 0
    ) -> Stored:
        if self._attempt.setdefault(record.key, (record.started_unix_s, forgotten)) != (
            record.started_unix_s,
            forgotten,
        ):
            self.forget(record)
            self._attempt[record.key] = (record.started_unix_s, forgotten)
        known = self.points.setdefault(record.key, {})
        for point in points:
            known.update({(point.time_unix_ms, point.step, name): value for name, value in point.metrics.items()})
        before = self.runs.get(record.key) or Stored(record.key, f"memory-{record.key}", record.state, stamp)
        stored = replace(
            before,
            state=record.state,
            stamp=stamp,
            results=dict(record.results),
            flags=dict(record.flags),
            labels={**before.labels, **labels},
            intact=True,
        )
        self.runs[record.key] = stored
        return stored

    def label(self, stored: Stored, labels: Mapping[str, str]) -> None:
        self.runs[stored.key] = replace(stored, labels={**stored.labels, **labels})

    def forget(self, record: Record) -> None:
        for known in (self.runs, self.points, self._attempt):
            known.pop(record.key, None)


def tags(record: Record, stamp: str, forgotten: int) -> dict[str, str]:
    told = {
        "harness.kind": record.kind,
        _STATE: record.state,
        _DIGEST: _digest(record.state, record.results, record.flags),
        "harness.seed": str(record.spec.get("seed", "")),
        "harness.commit": record.commit,
        "harness.code": record.code,
        STARTED: repr(record.started_unix_s),
        "harness.forgotten": str(forgotten),
        "harness.stamp": stamp,
    }
    told.update({f"{_FLAG}{flag}": str(value).lower() for flag, value in record.flags.items()})
    if record.selection:
        told["harness.selection"] = ", ".join(f"{what}={value}" for what, value in record.selection.items())[:4900]
    if record.error:
        told["harness.error"] = record.error[:4900]
    return told


def stored(key: str, run_id: str, experiment: str, told: Mapping[str, str], metrics: Mapping[str, float]) -> Stored:
    """Convert the tags and the last metrics of a run in MLflow to the form in which reports use them."""
    results = {
        metric.removeprefix(RESULT): _number(value) for metric, value in metrics.items() if metric.startswith(RESULT)
    }
    flags = {tag.removeprefix(_FLAG): value == "true" for tag, value in told.items() if tag.startswith(_FLAG)}
    state, stamp = told.get(_STATE, "running"), told.get("harness.stamp", "")
    intact = told.get(_DIGEST) == _digest(state, results, flags)
    return Stored(key, run_id, state, stamp, results, flags, dict(told), experiment, intact)


def _number(value: float) -> float:
    return math.copysign(math.inf, value) if abs(value) >= INFINITE else value


def _digest(state: str, results: Mapping[str, float], flags: Mapping[str, bool]) -> str:
    """Return a hash of all values that reports use, by which a report notices if numbers were changed in MLflow."""
    # adding 0.0 turns -0.0 into 0.0, so that both give the same hash
    numbers = sorted((name, repr(_number(value) + 0.0)) for name, value in results.items())
    return hashlib.sha256(repr((state, numbers, sorted(flags.items()))).encode()).hexdigest()[:16]


def meant(runs: Iterable[tuple[str, Mapping[str, str]]], began: float | None) -> str | None:
    """Choose one of several MLflow runs with the same key, given their ids and tags, and return its id.

    If two processes have sent the same run at the same time, MLflow may contain it twice. If two copies of a run have
    the same start time, the copy with the smaller id is chosen.
    """
    if began is not None:
        return min((run for run, told in runs if told.get(STARTED) == repr(began)), default=None)

    def place(run: tuple[str, Mapping[str, str]]) -> tuple[bool, float, str]:
        return run[1].get(_STATE) not in FINISHED, -float(run[1].get(STARTED, 0.0)), run[0]

    return min(runs, key=place, default=("", {}))[0] or None


def parameters(spec: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each setting in a spec, in a form and length that MLflow accepts."""
    return ((name, str(value)[:6000]) for name, value in by_dotted_name(spec))
