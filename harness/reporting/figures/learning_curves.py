"""Create learning curves from the metrics that pretrainings report, with the mean and range over all seeds."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from statistics import fmean

from harness.config.expanded_table import ExpandedTable
from harness.reporting.marks import MarkCounts, count_marks
from harness.reporting.seed_results import SeedResult, collect_results
from harness.specs.custom_method import TERM_PREFIX
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from harness.tracking.inputs import OUTDATED
from harness.tracking.metric_log import MetricPoint
from harness.tracking.record import FINISHED_STATES, Record
from harness.tracking.results import Results

SeedCurve = tuple[tuple[float, float], ...]  # pairs of epoch and value, sorted by epoch


@dataclass(frozen=True)
class EpochSummary:
    """The mean, minimum and maximum of a metric over all seeds at one epoch."""

    epoch: float
    mean: float
    low: float
    high: float


@dataclass(frozen=True)
class LearningCurve:
    """The learning curves of a cell for one metric, with a curve for each seed.

    Attributes:
        lines: the learning curve of each seed that has reported the metric.
        states: the state of each seed's run; `pending` if the results do not contain the run.

    """

    lines: Mapping[int, SeedCurve]
    states: Mapping[int, str]
    run_keys: Mapping[int, str]

    @property
    def finished(self) -> bool:
        return bool(self.states) and all(state in FINISHED_STATES for state in self.states.values())

    def epoch_summaries(self) -> list[EpochSummary]:
        """Return the mean and range at all epochs for which every seed has a value.

        The curve of the mean would jump if a seed were missing at some epochs.
        """
        if not self.lines:
            return []
        lines = [dict(line) for line in self.lines.values()]
        common = sorted(set.intersection(*(set(line) for line in lines)))
        seeds = [[line[epoch] for line in lines] for epoch in common]
        return [
            EpochSummary(epoch, fmean(values), min(values), max(values))
            for epoch, values in zip(common, seeds, strict=True)
        ]

    def seeds_ahead(self) -> dict[int, SeedCurve]:
        """Return, for each seed that is ahead of others, the values since the last epoch that all seeds reached."""
        last = max((spread.epoch for spread in self.epoch_summaries()), default=-math.inf)
        rest = {seed: tuple(point for point in line if point[0] >= last) for seed, line in self.lines.items()}
        return {seed: line for seed, line in rest.items() if line[-1][0] > last}


class CurveReader:
    """Provides the learning curves for the cells of tables at one profile.

    The metrics of each run are read only once.
    """

    def __init__(self, results: Results, expansions: Iterable[ExpandedTable]) -> None:
        self._results = results
        self._expansions = {expansion.table: expansion for expansion in expansions}
        self._read: dict[str, list[MetricPoint]] = {}
        self._collected: dict[str, dict[str, list[SeedResult]]] = {}

    def curve(self, table: str, cell: str, metric: str) -> LearningCurve:
        """Return the learning curve of a cell for a metric such as `pretrain.loss`.

        The curve is empty if the cell has no pretraining.
        """
        pretrainings = self._pretrainings(table, cell)
        stored = self._results.find([key for _, key in pretrainings.values()])
        current = {key for key, run in stored.items() if run.state != OUTDATED}
        lines = {seed: self._line(key, spec, metric) for seed, (spec, key) in pretrainings.items() if key in current}
        return LearningCurve(
            lines={seed: line for seed, line in lines.items() if line},
            states={seed: stored[key].state if key in stored else "pending" for seed, (_, key) in pretrainings.items()},
            run_keys={seed: key for seed, (_, key) in pretrainings.items()},
        )

    def loss_terms(self, table: str, cell: str) -> dict[str, str]:
        """Return the name of each term that a cell's own method has reported beside its loss, by metric."""
        prefix = f"pretrain.{TERM_PREFIX}"
        keys = self.curve(table, cell, "pretrain.loss").run_keys.values()
        metrics = (metric for key in keys for point in self._read.get(key, ()) for metric in point.metrics)
        return {metric: metric.removeprefix(prefix) for metric in metrics if metric.startswith(prefix)}

    def seed_results(self, table: str, cell: str) -> list[SeedResult]:
        """Return the results of each seed of a cell; empty if its runs were not requested."""
        if table in self._expansions and table not in self._collected:
            self._collected[table] = collect_results(self._expansions[table], self._results)
        return self._collected.get(table, {}).get(cell, [])

    def marks(self, table: str, cell: str) -> MarkCounts:
        """Return the marks of the runs of a cell, without those that concern a score."""
        return count_marks(self.seed_results(table, cell), ())

    def epochs(self, table: str, cell: str) -> int | None:
        """Return the number of epochs of a cell's pretraining at this profile; None if the cell has no pretraining."""
        return max((spec.schedule.epochs for spec, _ in self._pretrainings(table, cell).values()), default=None)

    def first_pretraining(self, table: str, cell: str) -> tuple[PretrainSpec, Record] | None:
        """Return the spec and record of the pretraining of a cell's first seed; None if it is missing or outdated."""
        spec, key = next(iter(self._pretrainings(table, cell).values()), (None, ""))
        if spec is None or any(run.state == OUTDATED for run in self._results.find([key]).values()):
            return None
        return (spec, record) if (record := self._results.record(key)) else None

    def _pretrainings(self, table: str, cell: str) -> dict[int, tuple[PretrainSpec, str]]:
        """Return the spec and key of each pretraining of a cell, by seed."""
        if table not in self._expansions:
            return {}
        return {
            replicate.seed: (replicate.pretraining, replicate.encoder_key)
            for replicate in self._expansions[table].replicates
            if replicate.cell == cell and replicate.pretraining
        }

    def _line(self, key: str, spec: PretrainSpec, metric: str) -> SeedCurve:
        """Return the values of a metric by epoch; values that are not finite are left out.

        Update number k belongs to epoch k * update_batch / images.
        """
        if key not in self._read:
            self._read[key] = self._results.curve(key)
        images = DATASETS[spec.data.dataset].images(spec.data.split)
        known = {point.step: point.metrics[metric] for point in self._read[key] if metric in point.metrics}
        epochs = ((step * spec.schedule.update_batch / images, value) for step, value in sorted(known.items()))
        return tuple((epoch, value) for epoch, value in epochs if math.isfinite(value))
