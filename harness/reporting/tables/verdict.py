"""Judge whether our number differs from the paper's; docs/verdicts.md gives the reasons for the rule."""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from functools import cache
from statistics import mean
from typing import Literal

from harness.reporting.layouts.table_layout import PaperNumber

MARGIN_POINTS = 1.0
CONFIDENCE = 0.95
INTERVAL_NAME = f"{100 * CONFIDENCE:g} % interval"
PAPER_SEEDS = 3
# the paper prints "± x", half the range of its results, only if x is above 0.25 points
PAPER_MAX_HIDDEN_HALF_RANGE = 0.25
# the expected difference between the highest and lowest of three numbers from a standard normal distribution
EXPECTED_RANGE_OF_THREE = 3 / math.sqrt(math.pi)

VerdictName = Literal["close", "different", "undecided"]


@dataclass(frozen=True)
class Verdict:
    """Our mean minus the paper's, in percentage points, with the ends of its 95 % confidence interval."""

    difference: float
    low: float
    high: float

    @property
    def name(self) -> VerdictName:
        """Return `close` within the margin; beyond it, `different` if the interval excludes zero, else `undecided`."""
        if abs(round(self.difference, 2)) <= MARGIN_POINTS:
            return "close"
        return "different" if self.low > 0 or self.high < 0 else "undecided"

    @property
    def detail(self) -> str:
        return f"{self.difference:+.2f}, {INTERVAL_NAME} {self.low:+.2f} to {self.high:+.2f}"

    @property
    def text(self) -> str:
        return f"{self.name} ({self.detail})"


def judge_number(ours: Collection[float], paper: PaperNumber) -> Verdict:
    """Compare our seeds with the paper's three by Student's two-sample t-test, which pools the variances."""
    seeds, difference = len(ours), mean(ours) - paper.mean
    freedom = seeds + PAPER_SEEDS - 2
    our_part = standard_deviation(ours) * math.sqrt(seeds - 1) if seeds > 1 else 0.0
    pooled = math.hypot(our_part, estimate_paper_spread(paper) * math.sqrt(PAPER_SEEDS - 1)) / math.sqrt(freedom)
    half = critical_value(freedom) * pooled * math.sqrt(1 / seeds + 1 / PAPER_SEEDS)
    return Verdict(difference, difference - half, difference + half)


def standard_deviation(values: Collection[float]) -> float:
    """Return the sample's standard deviation; unlike `statistics.stdev`, infinity where it is too large for a float."""
    centre = mean(values)
    return math.hypot(*(value - centre for value in values)) / math.sqrt(len(values) - 1)


def estimate_paper_spread(paper: PaperNumber | None) -> float:
    """Return the standard deviation of the paper's runs, estimated from the half-range that it prints or may hide."""
    half_range = paper.half_range if paper and paper.half_range else PAPER_MAX_HIDDEN_HALF_RANGE
    return 2 * half_range / EXPECTED_RANGE_OF_THREE


@cache
def critical_value(freedom: float) -> float:
    """Return the critical value of a two-sided t-test."""
    from scipy import special  # noqa: PLC0415  # scipy takes a second to import

    return float(special.stdtrit(freedom, 1 - (1 - CONFIDENCE) / 2))
