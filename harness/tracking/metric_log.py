"""Write every reported metric to a local file (the spool), and make sure it is on disk before training continues.

Each line of the file contains the time at which its metrics were first reported. MLflow identifies each value of a
metric by its time, so sending the file again creates no duplicates. Lines of the file are never deleted, except for an
incomplete last line. When a run continues from a checkpoint, a new line marks all entries after this checkpoint as
invalid.
"""

from __future__ import annotations

import json
import os
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.core.files import (
    path_exists,
    read_file,
    shared_path_exists,
)
from harness.tracking.record import RecordError, permission_message


@dataclass(frozen=True)
class MetricPoint:
    """The metrics of a run after one of its updates: a report, or the few (`is_brief`) between two reports."""

    time_unix_ms: int
    step: int
    metrics: dict[str, float]
    is_brief: bool = False


class MetricLog:
    """The file spool.jsonl in the folder of an attempt at a run.

    Only one process may write to the file at a time. A process that continues a run must call `drop_after` first.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def append(self, step: int, metrics: dict[str, float], *, is_brief: bool = False) -> None:
        raw = {"time_unix_ms": time.time_ns() // 1_000_000, "step": step, "metrics": metrics}
        self._append(raw | {"brief": True} if is_brief else raw)

    def read(self) -> list[MetricPoint]:
        """Return all valid entries; entries marked as invalid and an incomplete last line are left out."""
        return self.history()[0]

    def history(self) -> tuple[list[MetricPoint], int]:
        """Return the valid entries, and how many times earlier entries were marked as invalid."""
        try:
            lines = read_file(self.path).split(b"\n")[:-1] if shared_path_exists(self.path) else []
        except FileNotFoundError:
            return [], 0
        except PermissionError:
            raise RecordError(permission_message(self.path)) from None
        return self._parse(lines)

    def read_from(self, offset: int) -> tuple[list[MetricPoint], int]:
        """Return the valid entries from a byte on, and the offset for the next call, which then reads only new ones."""
        if not shared_path_exists(self.path):
            return [], offset
        with self.path.open("rb") as file:
            file.seek(offset)
            *lines, torn = file.read().split(b"\n")
            return self._parse(lines)[0], file.tell() - len(torn)

    def _parse(self, lines: list[bytes]) -> tuple[list[MetricPoint], int]:
        points: list[MetricPoint] = []
        drop_count = 0
        for number, line in enumerate(lines, 1):
            try:
                raw = json.loads(line)
                if "dropped_after" in raw:
                    points = [point for point in points if point.step <= raw["dropped_after"]]
                    drop_count += 1
                else:
                    metrics = dict(raw["metrics"])
                    points.append(MetricPoint(int(raw["time_unix_ms"]), int(raw["step"]), metrics, "brief" in raw))
            except (KeyError, TypeError, ValueError):
                raise RecordError(f"{self.path}:{number} is not a valid metric; delete this line to continue") from None
        return points, drop_count

    def drop_after(self, step: int) -> None:
        """Mark entries after update `step` as invalid, because a run that continues from `step` reports them again."""
        if not path_exists(self.path):
            return
        whole, newline, torn = read_file(self.path).rpartition(b"\n")
        if torn:
            os.truncate(self.path, len(whole + newline))
        if any(point.step > step for point in self.read()):
            self._append({"dropped_after": step})

    def _append(self, raw: dict[str, Any]) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("ab") as file:
            file.write(json.dumps(raw).encode() + b"\n")
            file.flush()
            os.fsync(file.fileno())
