"""Depth estimation: train an encoder with up-projection blocks on images whose depths are known."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import DenseData, EndToEndSpec, EvaluationConfig, Float32Precision, Spec, neutral
from harness.specs.costs import CostTable, NetworkCost


@dataclass(frozen=True, kw_only=True)
class DepthSpec(EndToEndSpec, EvaluationConfig):
    """Trains a network of the encoder and up-projection blocks with the reverse Huber loss, and tests it.

    Attributes:
        frame: the height and width to which images are resized.
        crop: the height and width of the central part of the image that is used.
        flip, grayscale: the probabilities that a training image is flipped, and that it is converted to grey.
        brightness, hue: the largest amounts by which brightness and hue are raised or lowered.
        saturation: the range of the factor by which the saturation is multiplied.
        warmup_fraction: the fraction of `steps` over which the learning rate rises from 0 to `learning_rate`.
        decay: `cosine` lowers the learning rate to 0 after the warm-up; `none` keeps it constant.

    """

    kind: Literal["depth"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: DenseData
    frame: tuple[int, int]
    crop: tuple[int, int]
    flip: float
    grayscale: float
    brightness: float
    saturation: tuple[float, float]
    hue: float
    learning_rate: float
    steps: int
    batch: int
    momentum: float
    weight_decay: float
    seed: int
    warmup_fraction: float = neutral(0.0)
    decay: Literal["cosine", "none"] = neutral("none")
    precision: Float32Precision = neutral("float32")

    needs_feature_maps: ClassVar[bool] = True
    activation_factor: ClassVar[float] = 2.8  # the decoder has large feature maps

    def network_cost(self, costs: CostTable, others: Mapping[str, Spec]) -> NetworkCost:
        shape = self.workload_shape(others, max(self.crop))
        network, forward = costs.dense_network_cost(shape, *self.crop)
        return NetworkCost(shape, network.parameters, forward)

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "depth")
        checks.check_sgd_settings(self)
        checks.check_statistics_batch(self.batch)
        checks.check_above_0(self.learning_rate, "learning_rate")
        checks.check_within(self.warmup_fraction, 1.0, "warmup_fraction")
        checks.check_within(self.flip, 1.0, "flip")
        checks.check_within(self.grayscale, 1.0, "grayscale")
        checks.check_within(self.brightness, math.inf, "brightness")
        checks.check_within(self.hue, 0.5, "hue")
        checks.check_range("saturation", self.saturation)
        high, wide = self.crop
        if min(self.crop) < 1:
            raise StructureError("crop", f"must be at least 1 by 1, not {high} by {wide}")
        if any(cut > whole for cut, whole in zip(self.crop, self.frame, strict=True)):
            problem = f"{high} by {wide} does not fit into frames of {self.frame[0]} by {self.frame[1]}"
            raise StructureError("crop", problem)
