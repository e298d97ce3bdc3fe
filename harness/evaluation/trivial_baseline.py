"""Compute what a task gives without looking at the image, and flag the scores of a run that are no better.

The trivial baseline gives the same answer for every image, such as the most frequent classes.
"""

from collections.abc import Iterator, Mapping
from contextlib import closing
from functools import cache, partial

import numpy as np
import torch

from harness.data.loading.dense import DenseLoader, Transform
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import TOP_K, map11, present_classes, read_flags
from harness.evaluation.running import import_runner
from harness.specs.base import RunSpec
from harness.specs.kinds import find_metric, get_metric
from harness.specs.metrics import trivial_flag

MEAN_IMAGES = 1000  # the mean box and the mean depth map are computed from at most this many training images


def flag_trivial_scores(scores: Mapping[str, float], spec: RunSpec, dataset: Dataset, threads: int) -> dict[str, bool]:
    """Return a flag for each score that is no better than the trivial baseline, in the digits that tables print.

    This reads the labels of the test split, so it is called only for scores that are final. `spec` has the settings of
    the network that was scored.
    """
    baselines = cache(partial(score_trivial_baseline, spec, dataset, threads=threads))
    flags = {}
    for name in sorted(filter(find_metric, scores)):
        split = "valid" if ".valid." in name else "test"
        short_name = name.replace(".valid.", ".").partition(".")[2]
        metric = get_metric(name)
        baseline = baselines(split).get(short_name)
        if baseline is None:  # a score of its own, which only its evaluation knows
            continue
        printed_score = float(metric.format_value(scores[name]))
        printed_baseline = float(metric.format_value(baseline))
        is_trivial = printed_score <= printed_baseline if metric.higher_is_better else printed_score >= printed_baseline
        if is_trivial:
            flags[trivial_flag(name)] = True
    return flags


def score_trivial_baseline(spec: RunSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return the metrics of the trivial baseline on a split, by their short names, such as `top1`."""
    if dataset.facts.record not in ("class", "labels"):
        scores: dict[str, float] = import_runner(spec.kind).score_trivial_baseline(spec, dataset, split, threads)
        return scores
    if dataset.facts.record == "labels":
        flags = torch.from_numpy(read_flags(dataset, split))
        return {"map11": map11(torch.zeros(flags.shape), flags)}
    images = np.sort(np.bincount(present_classes(dataset, split)))[::-1]
    accuracies = {f"top{guesses}": float(100 * images[:guesses].sum() / images.sum()) for guesses in TOP_K}
    return accuracies | {"mean_per_class": 100 / int(np.count_nonzero(images))}


def read_examples[ExampleT](
    dataset: Dataset, split: str, transform: Transform[ExampleT], threads: int, most: int | None = None
) -> Iterator[ExampleT]:
    """Yield the transformed images of a split: all of them, or at most `most` that are evenly spaced."""
    with closing(DenseLoader(dataset, split, threads)) as loader:
        count = len(loader) if most is None else min(most, len(loader))
        order = np.linspace(0, len(loader) - 1, count).round().astype(np.int64)
        for batch in loader.batches(order, threads, transform):
            yield from batch
