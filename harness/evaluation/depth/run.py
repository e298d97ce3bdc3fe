"""Execute a depth estimation."""

import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.depth.compute import DepthTally, DepthTraining, decoder_filters
from harness.evaluation.depth.frames import DepthTestTransform
from harness.evaluation.depth.network import DepthNetwork
from harness.evaluation.depth.spec import DepthSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult
from harness.evaluation.trivial_baseline import MEAN_IMAGES, read_examples
from harness.models.pass_cost import count_dense_network
from harness.models.resnet import ResNet
from harness.specs.costs import DenseNetworkCost


def execute(run: Run, spec: DepthSpec) -> EvaluationResult:
    """Train a depth network and test it."""
    task = DepthTraining(spec, run.load_resnet(), run.dataset, run.ranks, run.expect_scoring(spec.data.test))
    run.train(task)
    return task.score(run.seal)


def build_network(encoder: ResNet, _classes: int) -> DepthNetwork:
    return DepthNetwork(encoder, decoder_filters(encoder))


def count_network(encoder: ResNet, height: int, width: int) -> DenseNetworkCost:
    return count_dense_network(build_network(encoder, 0), height, width)


def score_trivial_baseline(spec: DepthSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return the errors on a split if each pixel gets the mean depth that it has in the training images."""
    transform = DepthTestTransform(spec.frame, spec.crop)
    total, count = torch.zeros(2, *spec.crop, dtype=torch.float64)
    for frame in read_examples(dataset, spec.data.train, transform, threads, MEAN_IMAGES):
        measured = torch.isfinite(frame.depth) & (frame.depth > 0)
        total += frame.depth.where(measured, 0)
        count += measured
    # a pixel that was never measured gets the mean of all pixels
    mean_depth = (total / count).where(count > 0, total.sum() / count.sum())
    tally = DepthTally(mean_depth.device)
    for frame in read_examples(dataset, split, transform, threads):
        tally.add(mean_depth, frame.depth)
    return tally.results()
