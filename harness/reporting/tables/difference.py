"""Estimate the difference between the results of two sets of runs, by Welch's t-test."""

from __future__ import annotations

import math
from collections.abc import Collection
from statistics import mean

from scipy import special

from harness.reporting.tables.equivalence import SIGNIFICANCE_LEVEL, standard_deviation


def welch_interval(first: Collection[float], second: Collection[float]) -> tuple[float, float] | None:
    """Return the 90 % confidence interval of Welch's t-test for the mean of `second` minus the mean of `first`.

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
    half = float(special.stdtrit(freedom, 1 - SIGNIFICANCE_LEVEL)) * error
    return difference - half, difference + half
