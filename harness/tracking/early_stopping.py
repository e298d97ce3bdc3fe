"""Define the rule by which a search stops poor trials: asynchronous successive halving (ASHA) with one rung.

A trial is compared with the trials before it in the search, and not with those that happened to be faster. The outcome
therefore depends only on the search's definition and its curves, and adding trials does not change it.
"""

import math
import statistics
from collections.abc import Iterable, Sequence

from harness.tracking.records import MetricPoint

# ASHA compares training runs by this accuracy after ASHA_TENTHS tenths of their steps, and keeps the best third.
# The accuracy initially drops in the runs that end up best, so comparing earlier is misleading (docs/sweeps.md).
ASHA_METRIC = "pretrain.knn_valid"
ASHA_TENTHS = 4
ASHA_REDUCTION = 3


def find_compared_accuracy(curve: Iterable[MetricPoint], steps: int) -> float | None:
    """Return the accuracy by which a run of this many steps is compared; None if its curve does not have it."""
    for point in curve:
        if ASHA_METRIC in point.metrics and 10 * point.step // steps == ASHA_TENTHS:
            return point.metrics[ASHA_METRIC]
    return None


def falls_behind(accuracy: float, earlier: Sequence[float]) -> bool:
    """Return whether an accuracy is below the best third of the earlier trials' accuracies.

    >>> falls_behind(65, [50, 60, 80]), falls_behind(70, [50, 60, 80]), falls_behind(10, [])
    (True, False, False)
    """
    if not earlier:
        return False
    cutoff = statistics.quantiles(earlier, n=ASHA_REDUCTION, method="inclusive")[-1]
    return accuracy < cutoff and not math.isclose(accuracy, cutoff)
