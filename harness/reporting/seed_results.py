"""Look up the results of a table's runs, for each cell and seed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.specs.datasets import DATASETS
from harness.specs.metrics import find_metric
from harness.tracking.inputs import OUTDATED
from harness.tracking.record import FINISHED_STATES
from harness.tracking.results import Results
from harness.tracking.store import TrackedRun

# the prefix of all metrics that the pretraining itself reports, such as alignment
PRETRAIN_METRIC_PREFIX = "pretrain."


@dataclass(frozen=True)
class SeedResult:
    """The results of all runs for one seed of a cell; None stands for a run that has no results yet."""

    seed: int
    encoder_key: str
    evaluation_key: str
    encoder: TrackedRun | None
    evaluation: TrackedRun | None
    classes: int
    # the evaluations from which the best is selected; empty if there is only one evaluation
    candidates: tuple[TrackedRun | None, ...] = ()

    @property
    def runs(self) -> list[TrackedRun]:
        """Return those of the encoder, the candidates and the evaluation that have begun."""
        return [run for run in (self.encoder, *self.candidates, self.evaluation) if run is not None]

    @property
    def state(self) -> str:
        """Return a single state for all runs of this seed: done, diverged, stopped, failed, outdated or pending."""
        for stored in (self.evaluation, self.encoder):
            if stored is not None and stored.state in ("failed", "diverged", "stopped"):
                return stored.state
        if self.evaluation is None and any(
            candidate is not None and candidate.state == "failed" for candidate in self.candidates
        ):
            return "failed"  # a diverged candidate is no failure, because another candidate can be selected
        if any(stored is not None and stored.state == OUTDATED for stored in (self.evaluation, self.encoder)):
            return OUTDATED
        return "done" if self.evaluation is not None and self.evaluation.state == "done" else "pending"

    def value(self, metric: str) -> float | None:
        """Return the value of a metric; None if there is no value yet.

        A diverged run has the score of random guessing, or None if the metric has no such score.
        """
        if self.state == "diverged":
            return known.chance(self.classes) if (known := find_metric(metric)) else None
        run = self.encoder if metric.startswith(PRETRAIN_METRIC_PREFIX) else self.evaluation
        return run.results.get(metric) if self.state == "done" and run else None

    @property
    def caveats(self) -> list[str]:
        """Return the caveats of the encoder and of its evaluation, as far as these have finished."""
        finished = (run for run in (self.encoder, self.evaluation) if run and run.state in FINISHED_STATES)
        return [caveat for run in finished for caveat in run.caveats]

    @property
    def collapsed(self) -> bool:
        return bool(self.encoder is not None and self.encoder.state != OUTDATED and self.encoder.flags.get("collapsed"))


def collect_results(expansion: ExpandedTable, results: Results) -> dict[str, list[SeedResult]]:
    """Return the results of every cell, sorted by seed."""
    keys = {key for replicate in expansion.replicates for key in replicate.keys}
    stored = results.find(sorted(keys))
    cells: dict[str, list[SeedResult]] = {cell: [] for cell in expansion.cells}
    for replicate in expansion.replicates:
        cells[replicate.cell].append(_seed_result(replicate, stored))
    return cells


def _seed_result(replicate: CellReplicate, stored: Mapping[str, TrackedRun]) -> SeedResult:
    return SeedResult(
        replicate.seed,
        replicate.encoder_key,
        replicate.evaluation_key,
        stored.get(replicate.encoder_key),
        stored.get(replicate.evaluation_key),
        DATASETS[replicate.evaluation.data.dataset].classes,
        tuple(stored.get(key) for key in replicate.keys[1:-1]),
    )
