"""Compute what a task gives without looking at the image, and flag the scores of a run that are no better.

The trivial baseline gives the same answer for every image: the most frequent classes, the most frequent class of
pixels (the background), the mean box of the training images for every class, or the mean of their depth maps.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from functools import cache, partial

import numpy as np
import torch
from torch import Tensor

from harness.data.loading.dense import DenseLoader, DepthTestTransform, ExampleT, SegmentationTestTransform, Transform
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import VOID, decode_boxes
from harness.evaluation.classification import TOP_K, map11, present_classes, read_flags
from harness.evaluation.depth import DepthTally
from harness.evaluation.detection import DetectionTally
from harness.specs.base import RunSpec
from harness.specs.depth import DepthSpec
from harness.specs.detection import DetectionSpec
from harness.specs.metrics import METRICS, find_metric, trivial_flag
from harness.specs.segmentation import SegmentationSpec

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
        metric = METRICS[name]
        baseline = baselines(split)[short_name]
        printed_score = float(metric.format_value(scores[name]))
        printed_baseline = float(metric.format_value(baseline))
        is_trivial = printed_score <= printed_baseline if metric.higher_is_better else printed_score >= printed_baseline
        if is_trivial:
            flags[trivial_flag(name)] = True
    return flags


def score_trivial_baseline(spec: RunSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return the metrics of the trivial baseline on a split, by their short names, such as `top1`."""
    if isinstance(spec, DepthSpec):
        return _score_mean_depth(spec, dataset, split, threads)
    if isinstance(spec, SegmentationSpec):
        crops = _read_examples(dataset, split, SegmentationTestTransform(spec.crop), threads)
        pixels = np.sum([np.bincount(crop.mask.numpy().ravel(), minlength=VOID + 1)[:VOID] for crop in crops], axis=0)
        # the intersection over union is the share of its pixels for the predicted class, and 0 for all others
        return {"miou": float(100 * pixels.max() / pixels.sum() / np.count_nonzero(pixels))}
    if isinstance(spec, DetectionSpec):
        return _score_mean_box(spec, dataset, split, threads)
    if dataset.facts.record == "labels":
        flags = torch.from_numpy(read_flags(dataset, split))
        return {"map11": map11(torch.zeros(flags.shape), flags)}
    images = np.sort(np.bincount(present_classes(dataset, split)))[::-1]
    accuracies = {f"top{guesses}": float(100 * images[:guesses].sum() / images.sum()) for guesses in TOP_K}
    return accuracies | {"mean_per_class": 100 / int(np.count_nonzero(images))}


def _score_mean_box(spec: DetectionSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return AP50 on a split if every class is detected in the mean training box, relative to the image's size."""

    def read_objects(_place: int, _number: int, pixels: Tensor, target: bytes) -> tuple[Tensor, Tensor]:
        height, width = pixels.shape[:2]
        return torch.from_numpy(decode_boxes(target)), torch.tensor([width, height] * 2, dtype=torch.float64)

    training = _read_examples(dataset, spec.data.train, read_objects, threads, MEAN_IMAGES)
    mean_box = torch.cat([objects[:, :4] / size for objects, size in training]).mean(0)
    examples = list(_read_examples(dataset, split, read_objects, threads))
    classes = dataset.classes
    tally = DetectionTally(len(examples), classes, classes, mean_box.device)
    for row, (objects, size) in enumerate(examples):
        tally.add(row, (mean_box * size).expand(classes, 4), torch.ones(classes), torch.arange(classes), objects)
    return tally.results()


def _score_mean_depth(spec: DepthSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return the errors on a split if each pixel gets the mean depth that it has in the training images."""
    transform = DepthTestTransform(spec.frame, spec.crop)
    total, count = torch.zeros(2, *spec.crop, dtype=torch.float64)
    for frame in _read_examples(dataset, spec.data.train, transform, threads, MEAN_IMAGES):
        measured = torch.isfinite(frame.depth) & (frame.depth > 0)
        total += frame.depth.where(measured, 0)
        count += measured
    # a pixel that was never measured gets the mean of all pixels
    mean_depth = (total / count).where(count > 0, total.sum() / count.sum())
    tally = DepthTally(mean_depth.device)
    for frame in _read_examples(dataset, split, transform, threads):
        tally.add(mean_depth, frame.depth)
    return tally.results()


def _read_examples(
    dataset: Dataset, split: str, transform: Transform[ExampleT], threads: int, most: int | None = None
) -> Iterator[ExampleT]:
    """Yield the transformed images of a split: all of them, or at most `most` that are evenly spaced."""
    with closing(DenseLoader(dataset, split, threads)) as loader:
        count = len(loader) if most is None else min(most, len(loader))
        order = np.linspace(0, len(loader) - 1, count).round().astype(np.int64)
        for batch in loader.batches(order, threads, transform):
            yield from batch
