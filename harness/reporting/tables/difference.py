"""Compare cells with an experiment's baseline: differences of means, with the intervals of Student's t-test."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from statistics import mean
from typing import TYPE_CHECKING, Any

from harness.config.cells import DeclaredCell, is_before_training
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import find_recipe
from harness.core.wording import pluralize
from harness.reporting.seed_results import PRETRAIN_METRIC_PREFIX
from harness.reporting.tables.aggregate import CellNumber, aggregate_seeds
from harness.reporting.tables.verdict import INTERVAL_NAME, critical_value, standard_deviation
from harness.specs.metrics import METRICS, find_metric, is_test_metric

if TYPE_CHECKING:
    import pandas as pd

FRAME_COLUMNS = ("baseline", "seed_difference", "difference", "difference_low", "difference_high")
Place = tuple[str, str]  # a cell and a metric


def paired_interval(differences: Collection[float]) -> tuple[float, float] | None:
    """Return the confidence interval of the paired t-test; None for a single pair."""
    if (pairs := len(differences)) < 2:
        return None
    return _t_interval(mean(differences), standard_deviation(differences) / math.sqrt(pairs), pairs - 1)


def welch_interval(first: Collection[float], second: Collection[float]) -> tuple[float, float] | None:
    """Return the confidence interval of Welch's t-test for the mean of `second` minus the mean of `first`.

    Return None if one of them has fewer than two results, because their variation is then unknown.
    """
    samples = (first, second)
    if min(map(len, samples)) < 2:
        return None
    difference = mean(second) - mean(first)
    errors = [standard_deviation(values) / math.sqrt(len(values)) for values in samples]
    error = math.hypot(*errors)
    if error == 0:
        return difference, difference
    # errors are divided before they are raised to the fourth power, so that extreme results cause no overflow
    freedom = 1 / sum(
        (sample_error / error) ** 4 / (len(values) - 1) for sample_error, values in zip(errors, samples, strict=True)
    )
    return _t_interval(difference, error, freedom)


def _t_interval(centre: float, error: float, freedom: float) -> tuple[float, float]:
    half = critical_value(freedom) * error
    return centre - half, centre + half


@dataclass(frozen=True)
class Difference:
    """A number minus that of the baseline, always from all seeds that either has.

    Runs with the same seed see their images in the same order, so they are paired. If a seed has no partner, the two
    samples are treated as independent instead, which leaves none out.

    Attributes:
        baseline_name: what readers call the baseline.
        repeats_training: whether each seed has its own pretraining; if not, the interval holds only for these encoders.

    """

    number: CellNumber
    baseline: CellNumber
    baseline_name: str = ""
    repeats_training: bool = True

    @property
    def ours(self) -> float | None:
        return None if self.number.ours is None or self.baseline.ours is None else self.number.ours - self.baseline.ours

    @property
    def paper(self) -> float | None:
        return self.number.paper.mean - self.baseline.paper.mean if self.number.paper and self.baseline.paper else None

    @property
    def by_seed(self) -> dict[int, float]:
        others = self.baseline.values
        return {seed: value - others[seed] for seed, value in self.number.values.items() if seed in others}

    @property
    def is_paired(self) -> bool:
        return self.number.values.keys() == self.baseline.values.keys()

    @property
    def is_complete(self) -> bool:
        """Return whether all seeds on both sides have finished, without a failure or a divergence."""
        return self.number.status == self.baseline.status == "complete"

    @cached_property
    def interval(self) -> tuple[float, float] | None:
        """Return the confidence interval; None if the seeds do not vary, which leaves the noise unknown, not zero."""
        if self.is_paired:
            ends = paired_interval(self.by_seed.values())
        else:
            ends = welch_interval(self.baseline.values.values(), self.number.values.values())
        return None if ends is None or math.isclose(*ends, abs_tol=1e-9) else ends

    @property
    def obstacle(self) -> str:
        """Return the end of a sentence that begins with `No verdict`; empty if there can be one."""
        obstacles = {
            "on stand-in data": self.number.stand_in or self.baseline.stand_in,
            "on the validation split, by which settings are chosen": ".valid." in self.number.metric,
            "with missing or diverged seeds": not self.is_complete,
            "from one seed": min(self.number.seeds, self.baseline.seeds) < 2,
            "from one pretraining": not self.repeats_training,
            "from seeds that all give the same difference": self.interval is None,
        }
        return next((words for words, applies in obstacles.items() if applies), "")

    @property
    def verdict(self) -> str:
        """Return `better` or `worse` if the interval excludes zero, or else `undecided`; empty with an obstacle."""
        if self.obstacle or self.interval is None:
            return ""
        low, high = self.interval
        if low <= 0 <= high:
            return "undecided"
        return "better" if (low > 0) == METRICS[self.number.metric].higher_is_better else "worse"

    def format_value(self, value: float) -> str:
        """Format a difference with its sign; two decimals tell whether an interval in points includes zero."""
        return f"{value:+.2f}" if METRICS[self.number.metric].unit == "percent" else f"{value:+.2g}"

    def format_paper(self) -> str:
        return (
            "" if self.paper is None else "+" * (self.paper >= 0) + METRICS[self.number.metric].format_value(self.paper)
        )

    def format_interval(self, separator: str = " to ") -> str:
        return separator.join(map(self.format_value, self.interval or ()))

    def describe_seeds(self, name: str) -> str:
        """Say how many seeds are compared, and what has gone wrong with any; `name` is that of the number's cell."""
        seeds = self.number.seeds
        parts = [pluralize(seeds, "paired seed") if seeds > 1 else "one seed"]
        if not self.is_paired:
            parts = [f"unpaired, {pluralize(seeds, 'seed')} against {self.baseline.seeds}"]
        for title, side in ((name, self.number), (self.baseline_name, self.baseline)):
            diverged = "diverged" + ", counted as chance level" * bool(METRICS[side.metric].guesses)
            counts = {"without a result": side.seeds_required - side.seeds, diverged: side.diverged}
            counts["collapsed"] = side.collapsed
            parts += [f"{title}: {count} of {side.seeds_required} {what}" for what, count in counts.items() if count]
        return "; ".join(parts)

    def describe(self, name: str, which_baseline: str = "") -> str:
        """Return a sentence with the difference, its interval, its seeds and its verdict; empty without results."""
        if self.ours is None:
            return ""
        metric, baseline = METRICS[self.number.metric], self.baseline_name
        subject = f"{name} minus {baseline}" + f" ({which_baseline})" * bool(which_baseline)
        details = [f"{INTERVAL_NAME} {self.format_interval()}"] if self.interval else []
        details += [self.describe_seeds(name), *([f"published: {self.format_paper()}"] if self.format_paper() else [])]
        verdicts = {"": f"no verdict {self.obstacle}", "undecided": "these seeds cannot tell which is better"}
        verdict = verdicts.get(
            self.verdict, f"{name} is {self.verdict}" + " at this scale" * (not self.number.at_paper_scale)
        )
        amount = self.format_value(self.ours) + " points" * (metric.unit == "percent")
        return f"{subject} is {amount} in {metric.title} ({'; '.join(details)}): {verdict}."


def match_baseline_rows(expansion: ExpandedTable) -> dict[str, str]:
    """Return for each row of an experiment the row of the baseline with which it is compared.

    The baseline is a cell, a row, or a word in the ids of several. Then the rest of an id finds the partner: `simclr`
    compares `linear_byol_dtd` with `linear_simclr_dtd`, or with the reproduction `linear_simclr_repro_dtd`.
    """
    experiment, cells = expansion.experiment, expansion.declared
    name, rows = experiment.baseline, [cell.row for cell in cells.values() if not is_before_training(cell.name)]
    if not name:
        return {}
    if name in cells:
        return dict.fromkeys(rows, cells[name].row)
    if whole := next((one for one in (name, find_recipe(name, experiment.recipe)) if one in rows), None):
        return {row: whole for row in rows if row != whole}
    word = re.compile(rf"(.*_|)(?:custom\.)?{re.escape(name)}(?:_repro)?(_.*|)")
    found = sorted(filter(None, map(word.fullmatch, rows)), key=lambda match: len(match[2]))  # the longest rest wins
    return {
        row: match[0]
        for match in found
        for row in rows
        if row.startswith(match[1]) and row.endswith(match[2]) and not word.fullmatch(row)
    }


def compare_with_baseline(expansion: ExpandedTable, numbers: Mapping[Place, CellNumber]) -> Iterator[Difference]:
    """Yield the differences of the scores that are shown: those on the test split, or else on the validation split.

    In a grid, a cell meets the baseline with the same settings, or else the only one that is shown, such as its winner.
    Trials whose test results are never shown are not compared.
    """
    if expansion.experiment.test == "none":
        return
    experiment, cells, partners = expansion.experiment, expansion.declared, match_baseline_rows(expansion)
    shown: dict[Place, list[CellNumber]] = {}  # by row and metric
    for (cell, metric), number in numbers.items():
        if (
            cell in cells
            and number.seeds_required
            and (experiment.baseline not in cells or cell == experiment.baseline)
        ):
            shown.setdefault((cells[cell].row, metric), []).append(number)
    pairs = []
    for (cell, metric), number in numbers.items():
        if cell in cells and cells[cell].row in partners and not metric.startswith(PRETRAIN_METRIC_PREFIX):
            others = shown.get((partners[cells[cell].row], metric), [])
            alike = [one for one in others if len(others) == 1 or _shares_values(cells[cell], cells[one.cell])]
            pairs += [(number, one) for one in alike if one is not number and number.seeds_required]
    for pair in [pair for pair in pairs if is_test_metric(pair[0].metric)] or pairs:
        is_trained = not all(cells[one.cell].imported for one in pair)
        yield Difference(*pair, repeats_training=is_trained and experiment.seeds_of == "encoder")


def _shares_values(cell: DeclaredCell, baseline: DeclaredCell) -> bool:
    """Return whether a cell has the baseline's value of every varied setting that has an effect on the baseline."""
    return all(cell.combination.get(setting) == value for setting, value in baseline.combination.items())


def tabulate_differences(expansions: Iterable[ExpandedTable], frame: pd.DataFrame) -> pd.DataFrame:
    """Return a frame with each seed's difference from the baseline, and that of all seeds with its interval."""
    added = {}
    for expansion in (one for one in expansions if one.experiment.baseline):
        seeds: dict[Place, list[Any]] = {}
        for row in frame[frame["experiment"] == expansion.name].itertuples():
            seeds.setdefault((str(row.cell), str(row.metric)), []).append(row)
        numbers = {place: aggregate_seeds(rows, None) for place, rows in seeds.items() if find_metric(place[1])}
        for one in compare_with_baseline(expansion, numbers):
            for seed in seeds[one.number.cell, one.number.metric]:
                ends = one.interval or (None, None)
                added[seed.Index] = (one.baseline.cell, one.by_seed.get(seed.seed), one.ours, *ends)
    columns: dict[str, Any] = {
        name: [added[row][place] if row in added else None for row in frame.index]
        for place, name in enumerate(FRAME_COLUMNS)
    }
    return frame.assign(**columns).astype(dict.fromkeys(FRAME_COLUMNS[1:], float))
