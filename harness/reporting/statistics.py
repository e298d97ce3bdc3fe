"""Combine seeds into a mean, and compare it with the published number or with another mean.

docs/protocol.md gives the reasons for the rules.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache, cached_property
from statistics import mean
from typing import TYPE_CHECKING, Any, Literal

from harness.config.experiment.labels import lower_heading
from harness.core.text import pluralize
from harness.reporting.frame import MARK_COLUMNS, NOT_RECORDED, MarkCounts
from harness.reporting.layouts.table_layout import PaperNumber
from harness.specs.kinds import get_metric

if TYPE_CHECKING:
    import pandas as pd

CONFIDENCE = 0.95
INTERVAL_NAME = f"{100 * CONFIDENCE:g} % CI"
INTERVAL_SEEDS = 3  # two seeds would give 12.7 standard errors on each side, which can exceed 100 points
TOO_FEW_SEEDS = "a confidence interval needs three seeds"
MARGIN_POINTS = 1.0
PAPER_SEEDS = 3
MAX_HIDDEN_HALF_RANGE = 0.25  # in points; like the paper, we print only larger half-ranges
EXPECTED_RANGE_OF_THREE = 3 / math.sqrt(math.pi)  # of three numbers from a standard normal distribution

Place = tuple[str, str]  # a cell and a metric
NumberStatus = Literal[
    "complete", "partial", "pending", "outdated", "failed", "diverged", "stopped", "not recorded", "quoted"
]
VerdictName = Literal["close", "different", "inconclusive"]


# The seeds of one cell


@dataclass(frozen=True)
class CellNumber:
    """Our results for one cell and metric, and the number that the paper prints for them.

    Attributes:
        ours: the mean of `values`, or a fact that needs no run, such as the size of a dataset.
        values: the result of each seed that has one.
        marks: how many seeds have each mark.
        seeds_unknown: the number of seeds with neither a value nor a mark (e.g. unfinished); 0 if there is no mean.
        shares_encoder: whether the seeds are several evaluations of one encoder.
        commands: the commands that prepare missing datasets.
        shows_std: whether ± is the standard deviation, and not half the range.

    """

    cell_id: str
    metric: str
    status: NumberStatus
    ours: float | None = None
    paper: PaperNumber | None = None
    values: Mapping[int, float] = field(default_factory=dict)
    marks: MarkCounts = field(default_factory=dict)
    seeds_required: int = 0
    seeds_unknown: int = 0
    run_keys: tuple[str, ...] = ()
    shares_encoder: bool = False
    at_paper_scale: bool = False
    is_toy: bool = False
    commands: tuple[str, ...] = ()
    shows_std: bool = False

    @property
    def seeds(self) -> int:
        return len(self.values)

    @property
    def encoders(self) -> int:
        """Return the number of seeds that count in a comparison: one encoder is one, however often it is evaluated."""
        return min(self.seeds, 1) if self.shares_encoder else self.seeds

    @property
    def seeds_known(self) -> int:
        """Return the number of seeds with a known outcome, so that a pending seed does not count as healthy."""
        return self.seeds_required - self.seeds_unknown

    @property
    def has_outcome(self) -> bool:
        """Return whether a seed has a value or has diverged, or all seeds have finished without this metric."""
        return self.ours is not None or self.diverged > 0 or self.status == NOT_RECORDED

    @property
    def lacks_seeds(self) -> bool:
        return 0 < self.seeds < self.seeds_required

    @property
    def half_range(self) -> float | None:
        if self.seeds < 2:
            return None
        return (max(self.values.values()) - min(self.values.values())) / 2

    @property
    def std(self) -> float | None:
        return standard_deviation(self.values.values()) if self.seeds > 1 else None

    @property
    def plus_minus(self) -> float | None:
        return self.std if self.shows_std else self.half_range

    @property
    def error_bar(self) -> tuple[float, float] | None:
        """Return the worst and the best seed in ascending order, or the mean ± one standard deviation."""
        if self.ours is None or self.std is None:
            return None
        if self.shows_std:
            return self.ours - self.std, self.ours + self.std
        return min(self.values.values()), max(self.values.values())

    @property
    def collapsed(self) -> int:
        return self.marks.get("collapsed", 0)

    @property
    def diverged(self) -> int:
        return self.marks.get("diverged", 0)

    @property
    def delta(self) -> float | None:
        if self.ours is None or self.paper is None:
            return None
        return self.ours - self.paper.mean

    @cached_property
    def verdict(self) -> Verdict | None:
        """Compare with the paper. This requires a percentage metric, all seeds, and the paper's data and scale."""
        if self.paper is None or not self.paper.has_known_noise or not self.values or self.lacks_seeds:
            return None
        if self.is_toy or not self.at_paper_scale or get_metric(self.metric).unit != "percent":
            return None
        return judge_number(self.values.values(), self.paper)

    @property
    def published_range(self) -> str:
        """Return the range against which this number is judged if the paper's tables disagree, and otherwise ""."""
        if self.paper is None or not self.paper.across_tables:
            return ""
        return f"{min(self.paper.across_tables):g} to {max(self.paper.across_tables):g}"

    @property
    def differs(self) -> bool:
        return self.verdict is not None and self.verdict.name == "different"


def summarize_seeds(frame: pd.DataFrame) -> dict[Place, CellNumber]:
    """Return a number for each cell and metric in the frame of one experiment's results."""
    rows_by_place = defaultdict[Place, list[Any]](list)
    for row in frame.itertuples():  # `groupby` would build a frame for each of a sweep's thousands of groups
        rows_by_place[str(row.cell), str(row.metric)].append(row)
    return {place: _combine_rows(rows) for place, rows in rows_by_place.items()}


def _combine_rows(rows: Sequence[Any]) -> CellNumber:
    values = {}
    marks = Counter[str]()
    unknown = 0
    for row in rows:
        own_marks = [name for name in MARK_COLUMNS if getattr(row, name)]
        marks.update(own_marks)
        if math.isfinite(row.value):
            values[row.seed] = row.value
        elif not own_marks and row.state != NOT_RECORDED:
            unknown += 1
    states = {"failed" if row.state == "done" and row.seed not in values else row.state for row in rows}
    return CellNumber(
        cell_id=rows[0].cell,
        metric=rows[0].metric,
        status=_combine_states(states),
        ours=mean(values.values()) if values else None,
        values=values,
        marks=dict(marks),
        seeds_required=len(rows),
        seeds_unknown=unknown if values else 0,
        run_keys=tuple(row.evaluation_key for row in rows),
        shares_encoder=len({row.encoder_key for row in rows}) < len(rows),
    )


def _combine_states(states: set[str]) -> NumberStatus:
    if states == {"done"}:
        return "complete"
    worst_first: tuple[NumberStatus, ...] = ("failed", "outdated", "diverged")
    for status in worst_first:
        if status in states:
            return status
    if states == {"stopped"}:
        return "stopped"
    if states <= {"done", NOT_RECORDED}:
        return "not recorded"
    return "partial" if "done" in states else "pending"


# Ours against the published number


@dataclass(frozen=True)
class Verdict:
    """The difference in points between two numbers that should be equal, with its confidence interval.

    Attributes:
        expected: the smallest and largest difference of a perfect reproduction. Both are zero unless the paper prints
            several numbers for the run.

    """

    difference: float
    low: float
    high: float
    expected: tuple[float, float] = (0.0, 0.0)

    @property
    def name(self) -> VerdictName:
        """Return `close` within the margin; beyond it, `different` unless the interval reaches what is expected."""
        smallest, largest = self.expected
        distance = max(smallest - self.difference, self.difference - largest)
        if round(distance, 2) <= MARGIN_POINTS:
            return "close"
        return "different" if self.low > largest or self.high < smallest else "inconclusive"

    @property
    def detail(self) -> str:
        return f"{self.difference:+.1f}, {INTERVAL_NAME} {self.low:+.1f} to {self.high:+.1f}"


def judge_number(ours: Collection[float], paper: PaperNumber) -> Verdict:
    """Compare our seeds with the paper's three by Student's two-sample t-test, which pools the variances."""
    seeds = len(ours)
    freedom = seeds + PAPER_SEEDS - 2
    our_part = standard_deviation(ours) * math.sqrt(seeds - 1) if seeds > 1 else 0.0
    paper_part = estimate_paper_spread(paper) * math.sqrt(PAPER_SEEDS - 1)
    pooled = math.hypot(our_part, paper_part) / math.sqrt(freedom)
    difference = mean(ours) - paper.mean
    error = pooled * math.sqrt(1 / seeds + 1 / PAPER_SEEDS)
    low, high = _t_interval(difference, error, freedom)
    published = paper.across_tables or (paper.mean,)
    return Verdict(difference, low, high, expected=(min(published) - paper.mean, max(published) - paper.mean))


def estimate_paper_spread(paper: PaperNumber) -> float:
    """Estimate the paper's standard deviation from its half-range, or from the largest half-range that it omits."""
    return 2 * (paper.half_range or MAX_HIDDEN_HALF_RANGE) / EXPECTED_RANGE_OF_THREE


# One cell against another


@dataclass(frozen=True)
class Difference:
    """The difference between a number and its baseline, using all available seeds of both.

    Runs with the same seed see their images in the same order, so they are paired. If a seed has no partner, the two
    samples are treated as independent instead, so that no seed is dropped.

    Attributes:
        baseline_name: the baseline's display name.

    """

    number: CellNumber
    baseline: CellNumber
    baseline_name: str = ""

    @property
    def are_seeds_alike(self) -> bool:
        """Return whether the seeds of both sides repeat the same thing: the pretraining, or only the evaluation."""
        return self.number.shares_encoder == self.baseline.shares_encoder

    @property
    def ours(self) -> float | None:
        if self.number.ours is None or self.baseline.ours is None:
            return None
        return self.number.ours - self.baseline.ours

    @property
    def paper(self) -> float | None:
        if self.number.paper is None or self.baseline.paper is None:
            return None
        return self.number.paper.mean - self.baseline.paper.mean

    @property
    def by_seed(self) -> dict[int, float]:
        others = self.baseline.values if self.are_seeds_alike else {}
        return {seed: value - others[seed] for seed, value in self.number.values.items() if seed in others}

    @property
    def is_paired(self) -> bool:
        return self.are_seeds_alike and self.number.values.keys() == self.baseline.values.keys()

    @property
    def is_complete(self) -> bool:
        """Return whether all seeds on both sides have finished, without a failure or a divergence."""
        return self.number.status == self.baseline.status == "complete"

    @property
    def has_too_few_seeds(self) -> bool:
        return min(self.number.seeds, self.baseline.seeds) < INTERVAL_SEEDS or not self.are_seeds_alike

    @cached_property
    def interval(self) -> tuple[float, float] | None:
        """Return the confidence interval; None if too few seeds, or equal differences, leave the noise unknown."""
        if self.has_too_few_seeds:
            return None
        if self.is_paired:
            ends = paired_interval(self.by_seed.values())
        else:
            ends = welch_interval(self.baseline.values.values(), self.number.values.values())
        return None if math.isclose(*ends, abs_tol=1e-9) else ends

    @property
    def is_one_run(self) -> bool:
        """Return whether either side has only one pretraining run, so that run-to-run variance is unknown."""
        return min(self.number.encoders, self.baseline.encoders) < 2

    @property
    def ends(self) -> tuple[float, float]:
        """Return the bounds of the interval. Without an interval, both bounds equal the difference."""
        difference = self.ours or 0.0
        return self.interval or (difference, difference)

    @property
    def sign(self) -> int:
        low, high = self.ends
        if low <= 0 <= high:
            return 0
        return 1 if low > 0 else -1

    @property
    def obstacle(self) -> str:
        """Return the reason why there is no verdict, or "" if there is a verdict."""
        obstacles = {
            "the validation split is used for tuning": ".valid." in self.number.metric,
            "missing or diverged seeds": not self.is_complete,
            "only one pretraining run per row": self.is_one_run and not self.paper,
            TOO_FEW_SEEDS: self.has_too_few_seeds and not self.is_one_run,
            "all seeds give the same difference": self.interval is None and not self.is_one_run,
        }
        for words, applies in obstacles.items():
            if applies:
                return words
        return ""

    @property
    def verdict(self) -> str:
        """Return the outcome of the comparison with its caveats, or "" if there is an obstacle."""
        if self.obstacle:
            return ""
        return qualify_verdict(self._outcome, self.is_one_run, self.number.is_toy or self.baseline.is_toy)

    @property
    def _outcome(self) -> str:
        if self.sign == 0:
            return "inconclusive"
        if self.paper:
            return "same direction" if self.sign * self.paper > 0 else "opposite direction"
        return "better" if (self.sign > 0) == get_metric(self.number.metric).higher_is_better else "worse"

    @property
    def is_significant(self) -> bool:
        return self.sign != 0 and not (self.obstacle or self.is_one_run)

    def format_value(self, value: float) -> str:
        """Format a difference with its sign, and with as many decimals as the table gives our score."""
        return _format_like_score(value, self.number.ours or 0.0, self.number.metric)

    def format_paper(self) -> str:
        if self.paper is None or self.number.paper is None:
            return ""
        return _format_like_score(self.paper, self.number.paper.mean, self.number.metric)

    def format_interval(self, separator: str = " to ") -> str:
        return separator.join(map(self.format_value, self.interval or ()))

    def describe_seeds(self, name: str) -> str:
        """Describe how many seeds are compared, and any problems with them. `name` is the cell's display name."""
        seeds = self.number.encoders
        if not self.is_paired:
            parts = [f"unpaired, {pluralize(seeds, 'seed')} vs. {self.baseline.encoders}"]
        elif seeds > 1:
            parts = [f"{seeds} paired seeds"]
        else:
            parts = ["1 seed"]
        diverged = "diverged, counted as chance level" if get_metric(self.number.metric).guesses else "diverged"
        for title, side in ((name, self.number), (self.baseline_name, self.baseline)):
            missing = side.seeds_required - side.seeds
            counts = {"without a result": missing, diverged: side.diverged, "collapsed": side.collapsed}
            parts += [f"{title}: {count} of {side.seeds_required} {what}" for what, count in counts.items() if count]
        return "; ".join(parts)

    def describe(self, name: str, dataset: str = "", paper_dataset: str = "") -> str:
        """Summarise our difference and the paper's in one line; return "" if there are no results."""
        if self.ours is None:
            return ""
        amount = f"{self.format_value(self.ours)} {lower_heading(get_metric(self.number.metric).title)}"
        if dataset or self.number.is_toy or self.baseline.is_toy:
            amount += f" on {dataset or 'toy data'}"
        details = [self.describe_seeds(name)]
        if self.interval:
            scope = " over repeated evaluations" if self.number.shares_encoder else ""
            details.append(f"{INTERVAL_NAME} {self.format_interval()}{scope}")
        line = f"{name} vs. {self.baseline_name}: {amount} ({'; '.join(details)})"
        if self.obstacle:
            line += f"; no verdict ({self.obstacle})"
        elif self.sign == 0 or not self.paper:
            line += f"; {self._outcome}"
        if self.number.paper and self.paper is not None:
            published = "The paper reports" if self.number.paper.has_known_noise else "The published difference is"
            line += f". {published} {self.format_paper()}" + (f" on {paper_dataset}" if paper_dataset else "")
        return f"{line}."


def _format_like_score(difference: float, score: float, metric: str) -> str:
    """Round a difference like a score. Zero keeps its sign, which tells whether an interval includes zero."""
    last_digit = int(Decimal(get_metric(metric).format_value(score)).as_tuple().exponent)
    return f"{difference:+.{max(0, -last_digit)}f}"


def qualify_verdict(words: str, is_one_run: bool, is_toy: bool) -> str:
    """Append the caveats to a verdict, so that it is never quoted without them."""
    limits = []
    if is_one_run:
        limits.append("single run")
    if is_toy:
        limits.append("toy data")
    return f"{words} ({', '.join(limits)})" if limits else words


# Intervals


def paired_interval(differences: Collection[float]) -> tuple[float, float]:
    """Return the confidence interval of the paired t-test."""
    return _t_interval(mean(differences), _standard_error(differences), len(differences) - 1)


def welch_interval(first: Collection[float], second: Collection[float]) -> tuple[float, float]:
    """Return the confidence interval of Welch's t-test for the mean of `second` minus the mean of `first`."""
    difference = mean(second) - mean(first)
    error = math.hypot(_standard_error(first), _standard_error(second))
    if error == 0:
        return difference, difference
    # errors are divided before they are raised to the fourth power, so that extreme results cause no overflow
    freedom = 1 / sum((_standard_error(values) / error) ** 4 / (len(values) - 1) for values in (first, second))
    return _t_interval(difference, error, freedom)


def wilson_interval(accuracy: float, images: int) -> tuple[float, float]:
    """Return Wilson's confidence interval of an accuracy in percent, which also holds near 100 % and for few images."""
    share = accuracy / 100
    weight = _critical_value(math.inf) ** 2 / images
    centre = share + weight / 2
    half = math.sqrt(max(0, weight * share * (1 - share)) + weight**2 / 4)
    return 100 * (centre - half) / (1 + weight), 100 * (centre + half) / (1 + weight)


def standard_deviation(values: Collection[float]) -> float:
    """Return the sample standard deviation. Unlike `statistics.stdev`, this returns infinity on overflow."""
    centre = mean(values)
    return math.hypot(*(value - centre for value in values)) / math.sqrt(len(values) - 1)


def _standard_error(values: Collection[float]) -> float:
    return standard_deviation(values) / math.sqrt(len(values))


def _t_interval(centre: float, error: float, freedom: float) -> tuple[float, float]:
    half = _critical_value(freedom) * error
    return centre - half, centre + half


@cache
def _critical_value(freedom: float) -> float:
    from scipy import special  # noqa: PLC0415  # scipy takes a second to import

    return float(special.stdtrit(freedom, 1 - (1 - CONFIDENCE) / 2))
