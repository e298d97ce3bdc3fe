"""Semantic segmentation: train an encoder with a fully convolutional head on images with masks."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import DenseData, Float32Precision, Spec
from harness.specs.bounds import (
    Choices,
    Interval,
    NonNegative,
    NormBatch,
    Positive,
    PositiveInt,
    RateDrops,
    Share,
    ShareBelowOne,
)
from harness.specs.choice import CandidateGrid, CandidateSpec
from harness.specs.costs import CostTable, NetworkCost
from harness.specs.metrics import Metric

STRIDE = 16  # the network aligns each position of its feature maps with every 16th pixel, including the last


@dataclass(frozen=True, kw_only=True)
class SegmentationSpec(CandidateSpec):
    """Trains a segmentation network, and scores it by mean IoU on validation images to compare learning rates.

    Attributes:
        crop: the size of the square crop, in pixels.
        scales: the range of the scale factor applied before cropping.
        learning_rate: the learning rate, which is not scaled with the batch size.
        drops: when to divide the learning rate by 10, as fractions of `steps`.

    """

    kind: Literal["segmentation"]
    evaluation_version: int
    subject: str
    data: DenseData
    crop: PositiveInt
    scales: Interval[Positive]
    flip_prob: Share
    learning_rate: Positive
    drops: RateDrops
    steps: PositiveInt
    batch_size: NormBatch
    momentum: ShareBelowOne
    weight_decay: NonNegative
    seed: int
    precision: Float32Precision = "float32"

    activation_factor = 1.2  # the head has large feature maps

    @property
    def image_shapes(self) -> list[tuple[int, int]]:
        return [(self.crop, self.crop)]

    def network_cost(self, costs: CostTable, others: Mapping[str, Spec]) -> NetworkCost:
        shape = self.workload_shape(others, self.crop)
        network, forward = costs.dense_network_cost(shape, self.crop, self.crop)
        return NetworkCost(shape, network.parameters, forward)


@dataclass(frozen=True, kw_only=True)
class SegmentationGrid(CandidateGrid):
    """The content of a file in experiments/evaluations with kind `segmentation`.

    Each learning rate gives a candidate, which is a `SegmentationSpec`.

    Attributes:
        crop: the size of the square crop, in pixels; 1 plus a multiple of 16.
        scales: the range of the scale factor applied before cropping.
        flip_prob: the probability of a horizontal flip.
        learning_rates: the learning rates to try, which are not scaled with the batch size.
        drops: when to divide the learning rate by 10, as fractions of `steps`.
        steps: the number of optimizer steps.
        batch_size: the number of images per optimizer step.
        momentum: the optimizer's momentum.
        weight_decay: the weight decay (L2 penalty).
        precision: the floating-point precision of the networks.

    """

    kind: Literal["segmentation"]
    evaluation: str
    evaluation_version: int
    data: DenseData
    crop: PositiveInt
    scales: Interval[Positive]
    flip_prob: Share
    learning_rates: Choices[Positive]
    drops: RateDrops
    steps: PositiveInt
    batch_size: NormBatch
    momentum: ShareBelowOne
    weight_decay: NonNegative
    retrain: Literal["train+valid"]
    seed: int
    precision: Float32Precision = "float32"

    title = "segmentation"
    metrics = (Metric("miou", "mIoU", "percent", 1),)
    needs_feature_maps = True
    candidate_class = SegmentationSpec

    def varied_settings(self) -> Iterator[dict[str, Any]]:
        return ({"learning_rate": learning_rate} for learning_rate in self.learning_rates)

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "mask")
        if self.crop % STRIDE != 1:
            aligned = STRIDE * max(1, round(self.crop / STRIDE)) + 1
            raise StructureError("crop", f"must be 1 plus a multiple of {STRIDE}, such as {aligned}, not {self.crop}")
        if self.data.train != "train":
            problem = f"{self.data.train} includes images from {self.data.select}, used for selection; use train"
            raise StructureError("data.train", problem)


CONFIG = SegmentationGrid
