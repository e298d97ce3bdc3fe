"""Say below a table how little a small set of custom images can tell."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence

from harness.config.expanded_table import CellReplicate
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.verdict import INTERVAL_NAME, critical_value
from harness.specs.datasets import DATASETS
from harness.specs.logistic import FOLDS, LogisticSpec

FEW_TEST_IMAGES = 1000  # with fewer, an accuracy can be off by three points and more


def wilson_interval(accuracy: float, images: int) -> tuple[float, float]:
    """Return Wilson's confidence interval of an accuracy in percent, which also holds near 100 % and for few images."""
    share, weight = accuracy / 100, critical_value(math.inf) ** 2 / images
    centre, half = share + weight / 2, math.sqrt(max(0, weight * share * (1 - share)) + weight**2 / 4)
    return 100 * (centre - half) / (1 + weight), 100 * (centre + half) / (1 + weight)


def describe_small_sets(
    replicates: Sequence[CellReplicate], numbers: Mapping[tuple[str, str], CellNumber]
) -> Iterator[str]:
    """Yield the size of each small test split with the interval of its best accuracy, and what is cross-validated."""
    best: dict[str, float] = {}
    for one in replicates:
        name, number = one.evaluation.data.dataset, numbers.get((one.cell, one.test_metric))
        if (
            DATASETS[name].is_custom
            and DATASETS[name].test_images < FEW_TEST_IMAGES
            and number
            and number.ours is not None
        ):
            best[name] = max(number.ours, best.get(name, 0))
    for name, accuracy in best.items():
        low, high = wilson_interval(accuracy, images := DATASETS[name].test_images)
        yield f"Only {images} test images in {name}: {accuracy:.1f} has the {INTERVAL_NAME} {low:.1f} to {high:.1f}."
    if any(isinstance(one.evaluation, LogisticSpec) and one.evaluation.cross_validates for one in replicates):
        yield f"Validation is by {FOLDS}-fold cross-validation on the training and validation images."
