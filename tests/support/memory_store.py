"""Keep the results of runs in memory."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import Record
from harness.tracking.store import TrackedRun


class MemoryStore:
    """Results that a test has put into `runs`."""

    def __init__(self, uri: str = "memory") -> None:
        self.uri = uri
        self.runs: dict[str, TrackedRun] = {}

    def find(self, keys: Iterable[str]) -> dict[str, TrackedRun]:
        return {key: self.runs[key] for key in keys if key in self.runs}

    def record(self, _key: str) -> Record | None:
        return None

    def curve(self, _key: str) -> list[MetricPoint]:
        return []

    def folder(self, _key: str) -> Path | None:
        return None
