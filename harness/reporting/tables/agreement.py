"""Measure how similar our order of a table's rows is to the paper's, with rank correlations and their uncertainty."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from statistics import mean

import numpy as np
from numpy.typing import NDArray

from harness.reporting.tables.aggregate import CellNumber

MIN_ROWS = 4  # with fewer than four rows, a rank correlation says little
BOOTSTRAP_SAMPLES = 2000
LOW_PERCENTILE, HIGH_PERCENTILE = 5, 95  # the percentiles at the two ends of the 90 % interval


@dataclass(frozen=True)
class RankCorrelation:
    """A rank correlation between our rows and the paper's: 1 if the order is the same, and -1 if it is reversed.

    `low` and `high` are the ends of the 90 % bootstrap interval, which is computed by resampling the seeds. `low` and
    `high` are None if no row has two seeds.
    """

    value: float
    low: float | None
    high: float | None


@dataclass(frozen=True)
class RankAgreement:
    """How similar our order of the rows is to the paper's, for one metric.

    `rows` is the number of rows that are compared. A row is compared only if we and the paper have a number for it, and
    none of its seeds collapsed.
    """

    metric: str
    rows: int
    kendall: RankCorrelation
    spearman: RankCorrelation


def measure_rank_agreement(numbers: Collection[CellNumber]) -> Iterator[RankAgreement]:
    """Yield the rank correlations for each metric with at least MIN_ROWS rows, unless all numbers are equal."""
    for metric in dict.fromkeys(number.metric for number in numbers):
        rows = _comparable_rows(numbers, metric)
        paper = np.array([theirs for theirs, _ in rows])
        ours = np.array([[mean(values) for _, values in rows]])
        if len(rows) < MIN_ROWS or len(set(paper)) == 1 or len(set(ours[0])) == 1:
            continue
        coefficients = rank_correlations(paper, ours)[0]
        intervals = _bootstrap_intervals(paper, [values for _, values in rows])
        kendall, spearman = (
            RankCorrelation(
                float(coefficients[measure]),
                *(intervals[:, measure].tolist() if intervals is not None else (None, None)),
            )
            for measure in range(2)
        )
        yield RankAgreement(metric, len(rows), kendall, spearman)


def _comparable_rows(numbers: Collection[CellNumber], metric: str) -> list[tuple[float, Sequence[float]]]:
    """Return for each row the paper's number, and our result for each seed.

    Rows whose runs have the same settings, except for settings without effect, count as one row, with the mean of their
    numbers.
    """
    theirs: defaultdict[tuple[object, ...], list[float]] = defaultdict(list)
    ours: defaultdict[tuple[object, ...], defaultdict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number in numbers:
        if number.metric == metric and number.paper is not None and number.values and not number.collapsed:
            theirs[number.condition].append(number.paper.mean)
            for seed, value in number.values.items():
                ours[number.condition][seed].append(value)
    return [(mean(theirs[condition]), [mean(values) for values in seeds.values()]) for condition, seeds in ours.items()]


def _bootstrap_intervals(paper: NDArray[np.float64], seeds: Sequence[Sequence[float]]) -> NDArray[np.float64] | None:
    """Return the 90 % bootstrap intervals of both rank correlations, computed by resampling the seeds of each row.

    Return None if no row has more than one seed.
    """
    if all(len(values) == 1 for values in seeds):
        return None
    generator = np.random.default_rng(0)
    means = [generator.choice(values, (BOOTSTRAP_SAMPLES, len(values))).mean(axis=1) for values in seeds]
    intervals: NDArray[np.float64] = np.nanpercentile(
        rank_correlations(paper, np.stack(means, axis=1)), (LOW_PERCENTILE, HIGH_PERCENTILE), axis=0
    )
    return intervals


def rank_correlations(paper: NDArray[np.float64], ours: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return Kendall's tau-b and Spearman's rho between `paper` and every row of `ours`; NaN if all numbers are equal.

    Tau-b is the cosine similarity between the signs of x_i - x_j and the signs of y_i - y_j, over all pairs of i and j.
    Rho is the cosine similarity between the ranks of x and of y, each minus its mean. Summed over all j, the signs of
    x_i - x_j give twice the difference between the rank of x_i and the mean rank.
    """
    paper_signs, our_signs = (np.sign(x[..., :, None] - x[..., None, :]) for x in (paper[None], ours))
    kendall = _cosine(paper_signs.reshape(1, -1), our_signs.reshape(len(ours), -1))
    return np.stack([kendall, _cosine(paper_signs.sum(-1), our_signs.sum(-1))], axis=1)


def _cosine(first: NDArray[np.float64], second: NDArray[np.float64]) -> NDArray[np.float64]:
    with np.errstate(invalid="ignore"):
        cosine: NDArray[np.float64] = (first * second).sum(-1) / np.sqrt((first**2).sum(-1) * (second**2).sum(-1))
    return cosine
