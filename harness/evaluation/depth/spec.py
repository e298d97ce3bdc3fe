"""Depth estimation: train an encoder with up-projection blocks on images whose depths are known."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import DenseData, EndToEndSpec, EvaluationConfig, Float32Precision, Spec
from harness.specs.bounds import HueShift, Interval, NonNegative, NormBatch, Positive, PositiveInt, Share, ShareBelowOne
from harness.specs.costs import CostTable, NetworkCost
from harness.specs.metrics import Metric


@dataclass(frozen=True, kw_only=True)
class DepthSpec(EndToEndSpec, EvaluationConfig):
    """Trains a network of the encoder and up-projection blocks with the reverse Huber loss, and tests it.

    Attributes:
        frame: the height and width to which images are resized.
        crop: the height and width of the centre crop.
        flip_prob, grayscale_prob: the probabilities of a horizontal flip and of conversion to grayscale.
        brightness, hue: the maximum brightness and hue shifts.
        saturation: the range of the saturation factor.
        warmup_fraction: the fraction of `steps` over which the learning rate rises from 0 to `learning_rate`.
        decay: `cosine` lowers the learning rate to 0 after the warm-up; `none` keeps it constant.

    """

    kind: Literal["depth"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: DenseData
    frame: tuple[PositiveInt, PositiveInt]
    crop: tuple[PositiveInt, PositiveInt]
    flip_prob: Share
    grayscale_prob: Share
    brightness: Share
    saturation: Interval[NonNegative]
    hue: HueShift
    learning_rate: Positive
    steps: PositiveInt
    batch_size: NormBatch
    momentum: ShareBelowOne
    weight_decay: NonNegative
    seed: int
    warmup_fraction: Share = 0.0
    decay: Literal["cosine", "none"] = "none"
    precision: Float32Precision = "float32"

    title = "depth estimation"
    metrics = (
        Metric("pct_1.25", "pct < 1.25", "percent", 1),
        Metric("pct_1.25_2", "pct < 1.25²", "percent", 1),
        Metric("pct_1.25_3", "pct < 1.25³", "percent", 1),
        Metric("rms", "rms", "1", 3, higher_is_better=False),
        Metric("rel", "rel", "1", 3, higher_is_better=False),
    )
    has_validation = False
    needs_feature_maps = True
    activation_factor = 2.8  # the decoder has large feature maps

    @property
    def image_shapes(self) -> list[tuple[int, int]]:
        return [self.crop]

    def network_cost(self, costs: CostTable, others: Mapping[str, Spec]) -> NetworkCost:
        shape = self.workload_shape(others, max(self.crop))
        network, forward = costs.dense_network_cost(shape, *self.crop)
        return NetworkCost(shape, network.parameters, forward)

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "depth")
        high, wide = self.crop
        if any(cut > whole for cut, whole in zip(self.crop, self.frame, strict=True)):
            problem = f"{high} by {wide} does not fit into frames of {self.frame[0]} by {self.frame[1]}"
            raise StructureError("crop", problem, "frame")


CONFIG = DepthSpec
