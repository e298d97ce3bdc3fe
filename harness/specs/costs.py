"""Estimate the operations and the memory of a network from numbers in experiments/costs.yaml, without building it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from harness.core.errors import ConfigError

PARAMETER_BYTES = 4
# The memory for activations that are kept for the backward pass, as a fraction of the memory in float32.
# Statistics of norm layers stay in float32, so training in bfloat16 needs more than half of the float32 memory.
ACTIVATION_FRACTIONS: dict[str, float] = {"float32": 1.0, "tf32": 1.0, "bfloat16": 0.515, "float64": 2.0}
# the memory that a training image needs besides its kept activations, as a multiple of the first layer's output
TRAINING_MAPS = 2
# without a backward pass, an image needs memory for a block's input and for the outputs of the block's layers;
# SCORED_MAPS is this memory as a multiple of the first layer's output
INFERENCE_MAPS = 4
# the number of channels in the first layer of an encoder of width 1
STEM_CHANNELS = 64


class WorkloadShape(NamedTuple):
    """The properties of a run that determine its speed. `encoder` contains name and width, as in `resnet50_x1`."""

    kind: str
    encoder: str
    image_size: int


class MissingCostError(ConfigError):
    """Raised if experiments/costs.yaml lacks an encoder, or its cost at an image size; `form` contains both."""

    def __init__(self, form: WorkloadShape) -> None:
        super().__init__(f"experiments/costs.yaml: has no cost of {form.encoder} at {form.image_size} px")
        self.form = form


@dataclass(frozen=True)
class Workload:
    """The number of operations of a run, which is the same on every machine, and the disk space that the run needs.

    temporary_bytes: the size of the files that are deleted when the run has ended, such as checkpoints.
    kept_bytes: the size of the files that remain, such as the trained encoder. The network of a candidate remains only
        until the best candidate has been chosen, and features only while other runs may need them.
    """

    form: WorkloadShape
    flops: float
    temporary_bytes: int
    kept_bytes: int = 0


class NetworkCost(NamedTuple):
    """A network that an evaluation trains, with its number of parameters and its multiply-adds for one image."""

    form: WorkloadShape
    parameters: int
    forward: int


@dataclass(frozen=True, kw_only=True)
class EncoderCost:
    """The size of an encoder, and what it costs to process one image. Costs are given for each image size.

    features: the number of values in the encoder's output.
    recomputed: the fraction of `kept_bytes` that remains if activations are computed again in the backward pass.
    multiply_adds: the multiply-adds of a forward pass.
    kept_bytes: the size of the activations that are kept for the backward pass, in float32.
    """

    parameters: int
    features: int
    recomputed: float
    multiply_adds: dict[int, int]
    kept_bytes: dict[int, int]


@dataclass(frozen=True, kw_only=True)
class DenseNetworkCost:
    """The cost of processing one image with a detection, segmentation or depth network, which contains an encoder.

    multiply_adds: the multiply-adds of a forward pass for one image, by image size in pixels, such as `480x640`.
    region: the multiply-adds that a detector needs for each region of an image that may show an object; they are not
        part of `multiply_adds`.
    """

    parameters: int
    multiply_adds: dict[str, int]
    region: int = 0


@dataclass(frozen=True, kw_only=True)
class PhotographCost:
    """The mean size of a photograph in bytes, and how many photographs a CPU core decodes and crops per second."""

    image_bytes: int
    images_s_a_core: int


@dataclass(frozen=True, kw_only=True)
class CostTable:
    """The content of experiments/costs.yaml.

    scenes: costs of detection, segmentation and depth networks, by kind of run and encoder.
    photographs: costs of reading photographs, by dataset.
    """

    encoders: dict[str, EncoderCost]
    scenes: dict[str, dict[str, DenseNetworkCost]]
    photographs: dict[str, PhotographCost]

    def encoder(self, form: WorkloadShape) -> tuple[EncoderCost, int]:
        """Return the cost of a run's encoder, and the multiply-adds of a forward pass at the run's image size."""
        known = self.encoders.get(form.encoder)
        if known is None or form.image_size not in known.multiply_adds:
            raise MissingCostError(form)
        return known, known.multiply_adds[form.image_size]

    def scene(self, form: WorkloadShape, height: int, width: int) -> tuple[DenseNetworkCost, int]:
        """Return the cost of a run's detection, segmentation or depth network, and its multiply-adds for one image."""
        size = f"{height}x{width}"
        known = self.scenes.get(form.kind, {}).get(form.encoder)
        if known is None or size not in known.multiply_adds:
            what = f"{form.kind} by {form.encoder} at {size} px"
            raise ConfigError(f"experiments/costs.yaml: has no cost of {what}; count it with harness.models.pass_cost")
        return known, known.multiply_adds[size]

    def classifier(self, form: WorkloadShape, classes: int) -> NetworkCost:
        """Return the size and cost of a network that consists of a run's encoder and a linear classifier."""
        encoder, forward = self.encoder(form)
        head = encoder.features * classes
        return NetworkCost(form, encoder.parameters + head, forward + head)

    def kept(self, form: WorkloadShape) -> float:
        """Return the bytes of activations that are kept for each image until the encoder's backward pass, in float32.

        If an image size is not listed in costs.yaml, the value of the nearest size is used, in proportion to the number
        of pixels.
        """
        counted = self.encoders[form.encoder].kept_bytes
        nearest = min(counted, key=lambda size: abs(size - form.image_size))
        return counted[nearest] * (form.image_size / nearest) ** 2


def transient_bytes(form: WorkloadShape, maps: int = TRAINING_MAPS) -> float:
    """Return the bytes that processing an image needs, besides the activations that are kept for the backward pass."""
    width = int(form.encoder.rpartition("_x")[2])
    return maps * PARAMETER_BYTES * STEM_CHANNELS * width * (form.image_size / 2) ** 2
