"""Keep runs in memory, in the place of MLflow, whose import takes seconds."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from harness.tracking.metric_log import MetricPoint
from harness.tracking.mlflow_tags import group_metrics
from harness.tracking.record import Record
from harness.tracking.store import TrackedRun


class MemoryStore:
    """Runs that are stored only in memory. Tests can set `uri` to the address of a server."""

    def __init__(self, uri: str = "memory") -> None:
        self.uri = uri
        self.experiment_tags: dict[str, str] = {}
        self.runs: dict[str, TrackedRun] = {}
        # all values of metrics, by run key, and then by time, number of the update and name of the metric
        self.points: dict[str, dict[tuple[int, int, str], float]] = {}
        self._attempt: dict[str, tuple[float, int]] = {}

    def experiment_id(self) -> str:
        return "1"

    def tag_experiment(self, name: str, value: str) -> None:
        self.experiment_tags[name] = value

    def read_experiment_tags(self) -> dict[str, str]:
        return dict(self.experiment_tags)

    def curve(self, stored: TrackedRun) -> list[MetricPoint]:
        return group_metrics((*place, value) for place, value in self.points.get(stored.key, {}).items())

    def revision(self) -> str | None:
        return None

    def find(self, keys: Iterable[str], start_times: Mapping[str, float] | None = None) -> dict[str, TrackedRun]:
        return {key: self.runs[key] for key in keys if key in self.runs}

    def put(
        self, record: Record, points: Iterable[MetricPoint], stamp: str, tags: Mapping[str, str], drop_count: int = 0
    ) -> TrackedRun:
        if self._attempt.setdefault(record.key, (record.started_unix_s, drop_count)) != (
            record.started_unix_s,
            drop_count,
        ):
            self.delete(record)
            self._attempt[record.key] = (record.started_unix_s, drop_count)
        values = self.points.setdefault(record.key, {})
        for point in points:
            values.update({(point.time_unix_ms, point.step, name): value for name, value in point.metrics.items()})
        before = self.runs.get(record.key) or TrackedRun(record.key, f"memory-{record.key}", record.state, stamp)
        stored = replace(
            before,
            state=record.state,
            stamp=stamp,
            results=dict(record.results),
            flags=dict(record.flags),
            caveats=record.caveats,
            tags={**before.tags, **tags},
            intact=True,
            inputs=dict(record.inputs),
            output=record.output,
        )
        self.runs[record.key] = stored
        return stored

    def add_tags(self, stored: TrackedRun, tags: Mapping[str, str]) -> None:
        self.runs[stored.key] = replace(stored, tags={**stored.tags, **tags})

    def delete(self, record: Record) -> None:
        for by_key in (self.runs, self.points, self._attempt):
            by_key.pop(record.key, None)
