"""Check when our results count as different from the paper's: against scipy, by simulation, and at the limits."""

from __future__ import annotations

import sys

import numpy as np
import pytest
from scipy import stats

from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.tables.verdict import estimate_paper_spread, judge_number

DRAWS = 2000


def print_like_paper(values: np.ndarray) -> PaperNumber:
    """Return the results of three runs in the paper's form: one decimal, and the half-range if it is above 0.25."""
    half_range = float(np.ptp(values)) / 2
    return PaperNumber(
        mean=round(float(values.mean()), 1), half_range=round(half_range, 1) if half_range > 0.25 else None
    )


@pytest.mark.parametrize("seeds", [1, 2, 3, 20])
@pytest.mark.parametrize("half_range", [None, 0.4, 13.4])
def test_the_interval_equals_scipys(seeds: int, half_range: float | None) -> None:
    ours, paper = np.random.default_rng(0).normal(71, 0.5, seeds), PaperNumber(mean=70.0, half_range=half_range)
    theirs = 70 + estimate_paper_spread(paper) * np.array([-1, 0, 1])
    verdict = judge_number(ours.tolist(), paper)
    assert (verdict.low, verdict.high) == pytest.approx(tuple(stats.ttest_ind(ours, theirs).confidence_interval(0.95)))


def test_the_half_range_estimates_the_spread_without_bias() -> None:
    papers = map(print_like_paper, np.random.default_rng(0).normal(70, 2, (DRAWS, 3)))
    assert np.mean([estimate_paper_spread(paper) for paper in papers]) == pytest.approx(2, rel=0.03)


@pytest.mark.variants
@pytest.mark.parametrize("seeds", [1, 3])
@pytest.mark.parametrize(("spread", "most"), [(0.15, 1.0), (0.4, 1.0), (1.0, 0.98), (3.0, 0.975)])
def test_the_interval_covers_the_true_difference(spread: float, most: float, seeds: int) -> None:
    """Check for 95 %, less two standard errors of the simulation; a hidden half-range makes the interval wider."""
    runs = np.random.default_rng(0).normal(70, spread, (DRAWS, 3 + seeds))
    pairs = [(one[3:], print_like_paper(one[:3])) for one in runs]
    right, wrong = ([judge_number((ours + error).tolist(), paper) for ours, paper in pairs] for error in (0, 2))
    covered = np.mean([verdict.low <= 2 <= verdict.high for verdict in wrong])
    marked = [np.mean([verdict.name == "different" for verdict in verdicts]) for verdicts in (right, wrong)]
    print(f"| {spread} | {seeds} | {covered:.1%} | {marked[0]:.1%} | {marked[1]:.1%} |")
    assert 0.94 <= covered <= most
    assert marked[0] <= 0.06


@pytest.mark.parametrize(
    ("ours", "half_range", "name"),
    [
        ([63.4] * 3, None, "close"),  # in binary, 64.4 - 63.4 is slightly more than 1
        ([63.3] * 3, None, "different"),
        ([65.5] * 3, None, "different"),
        ([60.0, 62.0, 64.0], None, "undecided"),
        ([60.0] * 3, 13.4, "undecided"),
        ([63.0], None, "undecided"),
        ([62.9], None, "different"),
    ],
)
def test_a_different_number_is_beyond_a_point_and_the_noise(
    ours: list[float], half_range: float | None, name: str
) -> None:
    assert judge_number(ours, PaperNumber(mean=64.4, half_range=half_range)).name == name


@pytest.mark.parametrize(("signs", "name"), [((1, 1, -1), "undecided"), ((-1, -1, -1), "different")])
def test_huge_results_get_a_verdict(signs: tuple[int, ...], name: str) -> None:
    """Check that results whose sum or spread is too large for a float do not end the report."""
    assert judge_number([sign * sys.float_info.max for sign in signs], PaperNumber(mean=72.5)).name == name
