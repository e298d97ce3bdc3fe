"""Measure how similar our order of a table's rows is to the paper's, with rank correlations."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from statistics import correlation, mean

from harness.reporting.tables.aggregate import CellNumber

MIN_ROWS = 4  # with fewer than four rows, a rank correlation says little


@dataclass(frozen=True)
class RankAgreement:
    """How similar our order of the rows is to the paper's, for one metric: 1 if it is the same, -1 if reversed.

    `rows` is the number of rows that are compared. A row is compared only if we and the paper have a number for it, and
    none of its seeds collapsed.
    """

    metric: str
    rows: int
    kendall: float
    spearman: float


def measure_rank_agreement(numbers: Collection[CellNumber]) -> Iterator[RankAgreement]:
    """Yield the rank correlations for each metric with at least MIN_ROWS rows, unless all numbers are equal."""
    for metric in dict.fromkeys(number.metric for number in numbers):
        rows = _comparable_rows(numbers, metric)
        paper, ours = [row[0] for row in rows], [row[1] for row in rows]
        if len(rows) >= MIN_ROWS and len(set(paper)) > 1 and len(set(ours)) > 1:
            yield RankAgreement(metric, len(rows), *rank_correlations(paper, ours))


def _comparable_rows(numbers: Collection[CellNumber], metric: str) -> list[tuple[float, float]]:
    """Return for each row the paper's number and ours.

    Rows whose runs have the same settings, except for settings without effect, count as one row, with the mean of their
    numbers.
    """
    theirs: defaultdict[tuple[object, ...], list[float]] = defaultdict(list)
    ours: defaultdict[tuple[object, ...], list[float]] = defaultdict(list)
    for number in numbers:
        if number.metric == metric and number.paper is not None and number.values and not number.collapsed:
            theirs[number.condition].append(number.paper.mean)
            ours[number.condition].extend(number.values.values())
    return [(mean(theirs[condition]), mean(values)) for condition, values in ours.items()]


def rank_correlations(paper: Sequence[float], ours: Sequence[float]) -> tuple[float, float]:
    """Return Kendall's tau-b and Spearman's rho; importing scipy.stats for them would slow down every report.

    Tau-b is the correlation between the signs of x_i - x_j and those of y_i - y_j, over all i and j. Rho is the
    correlation between the ranks; summed over j, the signs give twice the distance of x_i's rank from the mean rank.
    """
    signs = [[[(a > b) - (a < b) for b in values] for a in values] for values in (paper, ours)]
    kendall = correlation(*([sign for row in rows for sign in row] for rows in signs))
    return kendall, correlation(*([sum(row) for row in rows] for rows in signs))
