"""Check the rank correlation between our results and the paper's with scipy and published tables."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from scipy import stats

from harness.reporting.tables.agreement import measure_rank_agreement, rank_correlations
from harness.reporting.tables.table import Table

Build = Callable[..., Table]
ranked = st.lists(st.integers(0, 8), min_size=4, max_size=12).filter(lambda values: len(set(values)) > 1)


@given(ranked, ranked)
def test_coefficients_equal_scipys(one: list[int], other: list[int]) -> None:
    """Check Kendall's tau and Spearman's rho against scipy, also for lists with ties."""
    size = min(len(one), len(other))
    x, y = one[:size], other[:size]
    assume(len(set(x)) > 1 and len(set(y)) > 1)
    expected = stats.kendalltau(x, y).statistic, stats.spearmanr(x, y).statistic
    assert rank_correlations(x, y) == pytest.approx(expected, abs=1e-12)


# Linear top-1 of five methods after 100, 200, 400 and 800 epochs (Chen and He 2020, SimSiam, Table 4).
EPOCHS = np.array([[66.5, 67.4, 66.5, 66.5, 68.1], [68.3, 69.9, 70.6, 69.1, 70.0], [69.8, 71.0, 73.2, 70.7, 70.8]])
AFTER_800 = np.array([70.4, 72.2, 74.3, 71.8, 71.3])


def test_published_results_of_short_and_long_trainings() -> None:
    """Check the rank correlations between published results after short and after long trainings."""
    kendall, spearman = np.transpose([rank_correlations(AFTER_800.tolist(), row) for row in EPOCHS.tolist()])
    assert kendall == pytest.approx([-0.1195, 0.6, 0.8], abs=1e-4)
    assert spearman == pytest.approx([-0.1118, 0.7, 0.9], abs=1e-4)


def results(**numbers: str) -> dict[str, tuple[str, str, str]]:
    """Return the same result for each of three seeds."""
    return {cell: (text, text, text) for cell, text in numbers.items()}


LAPTOP = results(
    byol="91.1", pred_ema_beta1="92.1", nopred_ema_beta1="96.1", simclr="95.5", pred_online_beta1="93.7",
    pred_online_beta0="34.8*", nopred_ema_beta0="42.9*", nopred_online_beta0="32.3*",
)  # fmt: skip


def test_collapsed_rows_are_left_out(table: Build) -> None:
    """Check that collapsed rows are left out of the correlation."""
    (found,) = measure_rank_agreement(table("laptop", LAPTOP).numbers.values())
    assert (found.metric, found.rows) == ("linear_imagenet.top1", 5)
    assert (found.kendall, found.spearman) == pytest.approx((-0.4, -0.6))


def test_rows_of_one_condition_count_once(table: Build, example: Build) -> None:
    """Check that rows whose settings have equal effects count once, and that a correlation needs at least four rows."""
    made = table("laptop", LAPTOP)
    metric = "linear_imagenet.top1"

    def same(*cells: str) -> Table:
        one = made.numbers[cells[0], metric]
        equal = {(cell, metric): replace(made.numbers[cell, metric], condition=one.condition) for cell in cells}
        return replace(made, numbers={**made.numbers, **equal})

    assert [one.rows for one in measure_rank_agreement(same("byol", "simclr").numbers.values())] == [4]
    assert not list(measure_rank_agreement(same("byol", "simclr", "pred_ema_beta1").numbers.values()))
    assert [one.rows for one in measure_rank_agreement(example("17", "complete", "laptop").numbers.values())] == [
        10,
        10,
    ]
    assert [one.rows for one in measure_rank_agreement(example("17", "complete", "imagenet").numbers.values())] == [
        28,
        28,
    ]


def test_a_condition_counts_with_the_mean_of_its_rows(table: Build) -> None:
    """Check that rows whose settings have equal effects enter the correlation as one row, with their mean result."""
    made, metric = table("laptop", LAPTOP), "linear_imagenet.top1"
    simclr = replace(made.numbers["simclr", metric], condition=made.numbers["byol", metric].condition)
    (found,) = measure_rank_agreement(
        replace(made, numbers={**made.numbers, ("simclr", metric): simclr}).numbers.values()
    )
    # 70.95 is the mean of the paper's 72.5 and 69.4, and 93.3 is the mean of our 91.1 and 95.5.
    expected = stats.kendalltau([70.95, 70.9, 70.7, 69.1], [93.3, 92.1, 96.1, 93.7]).statistic
    assert found.kendall == pytest.approx(expected)
