"""Estimate the operations and the memory of a network from numbers in experiments/costs.yaml, without building it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from harness.core.errors import ConfigError

PARAMETER_BYTES = 4
# The memory for activations that are kept for the backward pass, as a fraction of the memory in float32.
# Statistics of norm layers stay in float32, so training in bfloat16 needs more than half of the float32 memory.
ACTIVATION_FRACTIONS: dict[str, float] = {
    "float32": 1.0,
    "tf32": 1.0,
    "bfloat16": 0.515,
    "float16": 0.515,
    "float64": 2.0,
}
# the memory that a training image needs besides its kept activations, as a multiple of the first layer's output
TRAINING_MAPS = 2
# without a backward pass, an image needs memory for a block's input and for the outputs of the block's layers;
# INFERENCE_MAPS is this memory as a multiple of the first layer's output
INFERENCE_MAPS = 4
# the number of channels in the first layer of an encoder of width 1
STEM_CHANNELS = 64


class WorkloadShape(NamedTuple):
    """The properties of a run that determine its speed. `encoder` contains name and width, as in `resnet50_x1`."""

    kind: str
    encoder: str
    image_size: int
    precision: str = "float32"


class MissingCostError(ConfigError):
    """Raised if experiments/costs.yaml lacks an encoder, or its cost at an image size; `shape` contains both."""

    def __init__(self, shape: WorkloadShape) -> None:
        super().__init__(f"experiments/costs.yaml: has no cost of {shape.encoder} at {shape.image_size} px")
        self.shape = shape


@dataclass(frozen=True)
class Workload:
    """The number of operations of a run, which is the same on every machine, and the disk space that the run needs.

    temporary_bytes: the size of the files that are deleted when the run has ended, such as checkpoints.
    kept_bytes: the size of the files that remain, such as the trained encoder. The network of a candidate remains only
        until the best candidate has been chosen, and image features until `harness gc` deletes them.
    """

    shape: WorkloadShape
    flops: float
    temporary_bytes: int
    kept_bytes: int = 0


class NetworkCost(NamedTuple):
    """A network that an evaluation trains, with its number of parameters and its multiply-adds for one image."""

    shape: WorkloadShape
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

    def encoder_cost(self, shape: WorkloadShape) -> tuple[EncoderCost, int]:
        """Return the cost of a run's encoder, and the multiply-adds of a forward pass at the run's image size."""
        cost = self.encoders.get(shape.encoder)
        if cost is None or shape.image_size not in cost.multiply_adds:
            raise MissingCostError(shape)
        return cost, cost.multiply_adds[shape.image_size]

    def dense_network_cost(self, shape: WorkloadShape, height: int, width: int) -> tuple[DenseNetworkCost, int]:
        """Return the cost of a run's detection, segmentation or depth network, and its multiply-adds for one image."""
        size = f"{height}x{width}"
        cost = self.scenes.get(shape.kind, {}).get(shape.encoder)
        if cost is None or size not in cost.multiply_adds:
            what = f"{shape.kind} by {shape.encoder} at {size} px"
            raise ConfigError(f"experiments/costs.yaml: has no cost of {what}; count it with harness.models.pass_cost")
        return cost, cost.multiply_adds[size]

    def classifier_cost(self, shape: WorkloadShape, classes: int) -> NetworkCost:
        """Return the size and cost of a network that consists of a run's encoder and a linear classifier."""
        encoder, forward = self.encoder_cost(shape)
        head = encoder.features * classes
        return NetworkCost(shape, encoder.parameters + head, forward + head)

    def activation_bytes(self, shape: WorkloadShape) -> float:
        """Return the bytes of activations that are kept for each image until the encoder's backward pass, in float32.

        If an image size is not listed in costs.yaml, the value of the nearest size is used, in proportion to the number
        of pixels.
        """
        counted = self.encoders[shape.encoder].kept_bytes
        nearest = min(counted, key=lambda size: abs(size - shape.image_size))
        return counted[nearest] * (shape.image_size / nearest) ** 2


def transient_bytes(shape: WorkloadShape, maps: int = TRAINING_MAPS) -> float:
    """Return the bytes that processing an image needs, besides the activations that are kept for the backward pass."""
    width = int(shape.encoder.rpartition("_x")[2])
    return maps * PARAMETER_BYTES * STEM_CHANNELS * width * (shape.image_size / 2) ** 2


def undo_bytes(precision: str, parameters: int) -> int:
    """Return the bytes of the gradients, and of the copies of weights and momenta by which float16 undoes an update.

    The copies are made after the backward pass, when the activations have been freed. Other precisions make none.
    """
    return 3 * PARAMETER_BYTES * parameters if precision == "float16" else 0
