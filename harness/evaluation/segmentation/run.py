"""Execute a segmentation, and test the one that is chosen."""

from collections.abc import Callable
from functools import partial

import numpy as np

from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import VOID
from harness.evaluation.running import Run
from harness.evaluation.segmentation.compute import SegmentationTraining
from harness.evaluation.segmentation.crops import SegmentationTestTransform
from harness.evaluation.segmentation.network import FCN
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.evaluation.selection import EvaluationResult
from harness.evaluation.trivial_baseline import read_examples
from harness.models.pass_cost import count_dense_network
from harness.models.resnet import ResNet
from harness.specs.costs import DenseNetworkCost

VOC_CLASSES = 21  # with the background; other numbers hardly change the cost


def execute(run: Run, spec: SegmentationSpec) -> EvaluationResult:
    """Train a candidate and score it on the validation split."""
    return EvaluationResult(_train(run, spec, spec.data.select).results(), {})


def retrain_candidate(run: Run, spec: SegmentationSpec) -> Callable[[], dict[str, float]]:
    """Train the best candidate again, and return the function that tests it."""
    return partial(_train(run, spec, spec.data.test).scores, spec.data.test)


def _train(run: Run, spec: SegmentationSpec, scored: str) -> SegmentationTraining:
    task = SegmentationTraining(spec, run.load_resnet(), run.dataset, run.ranks, run.expect_scoring(scored))
    run.train(task)
    return task


def build_network(encoder: ResNet, classes: int) -> FCN:
    return FCN(encoder, classes)


def count_network(encoder: ResNet, height: int, width: int) -> DenseNetworkCost:
    return count_dense_network(FCN(encoder, VOC_CLASSES), height, width)


def score_trivial_baseline(spec: SegmentationSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return the mean IoU on a split if every pixel gets the most frequent class, which is the background."""
    crops = read_examples(dataset, split, SegmentationTestTransform(spec.crop), threads)
    pixels = np.sum([np.bincount(crop.mask.numpy().ravel(), minlength=VOID + 1)[:VOID] for crop in crops], axis=0)
    # the intersection over union is the share of its pixels for the predicted class, and 0 for all others
    return {"miou": float(100 * pixels.max() / pixels.sum() / np.count_nonzero(pixels))}
