"""Check the intervals of differences between two sets of runs against scipy."""

from __future__ import annotations

import numpy as np
import pytest
from scipy import stats

from harness.reporting.tables.difference import welch_interval


def test_the_interval_is_that_of_welchs_test() -> None:
    """Check the interval against scipy for samples of different sizes and spreads."""
    rng = np.random.default_rng(0)
    for sizes in ((2, 2), (3, 3), (3, 10), (20, 2)):
        first, second = (rng.normal(70, spread, size) for spread, size in zip((0.2, 3), sizes, strict=True))
        truth = stats.ttest_ind(second, first, equal_var=False).confidence_interval(0.9)
        assert welch_interval(first.tolist(), second.tolist()) == pytest.approx(tuple(truth))


def test_without_variation() -> None:
    """Check that a single result has no interval, and that the interval of equal results has no width."""
    assert welch_interval([70.0], [71.0, 72.0]) is None
    assert welch_interval([70.0, 70.0], [71.0, 71.0]) == (1.0, 1.0)
    assert welch_interval([1e300, -1e300], [0.0, 0.0]) is not None, "extreme results must not cause an error"
