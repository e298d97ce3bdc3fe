"""Combine the seeds of a cell into one number of a table, with its range and status."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import mean
from typing import Any, Literal

from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.marks import MARK_COLUMNS, MarkCounts
from harness.reporting.tables.verdict import Verdict, standard_deviation

NumberStatus = Literal["complete", "partial", "pending", "outdated", "failed", "diverged", "stopped", "quoted"]


@dataclass(frozen=True)
class CellNumber:
    """The result of one cell for one metric, computed from all seeds, and the number that the paper prints for it.

    `half_range` is half the difference between the highest and lowest result; None if there are fewer than two seeds.
    """

    cell: str
    metric: str
    ours: float | None
    half_range: float | None
    seeds: int
    seeds_required: int
    paper: PaperNumber | None
    status: NumberStatus
    run_keys: tuple[str, ...]
    values: Mapping[int, float] = field(default_factory=dict)  # our result for each seed
    marks: MarkCounts = field(default_factory=dict)
    at_paper_scale: bool = False
    stand_in: bool = False
    # the verdict is None if data or scale differ from the paper's, or if a seed has no result yet
    verdict: Verdict | None = None
    commands: tuple[str, ...] = ()  # the commands that prepare missing datasets
    shows_std: bool = False  # whether ± is the standard deviation, and not `half_range`
    seeds_unknown: int = 0  # beside a mean, the seeds with neither a value nor a mark, such as unfinished ones

    @property
    def seeds_known(self) -> int:
        """Return the seeds among which marks are counted: one that has not run is no seed without a collapse."""
        return self.seeds_required - self.seeds_unknown

    @property
    def std(self) -> float | None:
        """Return the sample standard deviation of the seeds."""
        return standard_deviation(self.values.values()) if len(self.values) > 1 else None

    @property
    def plus_minus(self) -> float | None:
        return self.std if self.shows_std else self.half_range

    @property
    def collapsed(self) -> int:
        return self.marks.get("collapsed", 0)

    @property
    def diverged(self) -> int:
        return self.marks.get("diverged", 0)

    @property
    def differs(self) -> bool:
        return self.verdict is not None and self.verdict.name == "different"

    @property
    def delta(self) -> float | None:
        return None if self.ours is None or self.paper is None else self.ours - self.paper.mean


def aggregate_seeds(rows: Sequence[Any], paper: PaperNumber | None) -> CellNumber:
    """Combine the rows that the frame of results has for one cell and metric, as `itertuples` yields them."""
    values = {row.seed: row.value for row in rows if math.isfinite(row.value)}
    marks = {name: sum(getattr(row, name) for row in rows) for name in MARK_COLUMNS}
    unknown = [row for row in rows if row.seed not in values and not any(getattr(row, name) for name in marks)]
    return CellNumber(
        cell=rows[0].cell,
        metric=rows[0].metric,
        ours=mean(values.values()) if values else None,
        half_range=(max(values.values()) - min(values.values())) / 2 if len(values) > 1 else None,
        seeds=len(values),
        seeds_required=len(rows),
        paper=paper,
        status=_status(["not finite" if row.state == "done" and row.seed not in values else row.state for row in rows]),
        run_keys=tuple(row.evaluation_key for row in rows),
        values=values,
        marks={name: seeds for name, seeds in marks.items() if seeds},
        seeds_unknown=len(unknown) if values else 0,
    )


def _status(states: list[str]) -> NumberStatus:
    if all(state == "done" for state in states):
        return "complete"
    if "failed" in states or "not finite" in states:
        return "failed"
    if "outdated" in states:
        return "outdated"
    if "diverged" in states:
        return "diverged"
    if set(states) == {"stopped"}:
        return "stopped"
    return "partial" if "done" in states else "pending"
