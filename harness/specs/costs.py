"""Estimate a network's FLOPs and memory from stored counts, without importing torch."""

from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, NamedTuple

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
# the memory that a training image needs besides its kept activations, as a multiple of the largest output of a layer
TRAINING_MAPS = 2
# the same per pretraining view, in the run's precision; fitted to torch's counts for ResNets with concatenated views
JOINED_MAPS = 4.5
# without a backward pass, an image needs memory for a block's input and for the outputs of the block's layers;
# INFERENCE_MAPS is this memory as a multiple of the largest output of a layer
INFERENCE_MAPS = 4


@dataclass(frozen=True, order=True)
class WorkloadShape:
    """The properties of a run that determine its speed.

    encoder: a `cost_name`, such as `resnet50_x1`.
    encoder_spec: an `EncoderSpec` with this name, from which the network is built if it has to be counted.
    transform: the hash of a custom transform, which may limit the speed; empty for the built-in loader.
    """

    kind: str
    encoder: str
    image_size: int
    precision: str = "float32"
    encoder_spec: Any = field(default=None, compare=False)
    transform: str = ""


def check_trainable(encoder: str, obstacle: str) -> None:
    """Raise ConfigError if an encoder cannot be trained. `obstacle` is the reason (see `EncoderCost`)."""
    if obstacle:
        remedy = "evaluate it frozen, or build it without torch.no_grad, and with torch's usual batch norms"
        raise ConfigError(f"{encoder} cannot be trained, because {obstacle}", remedy)


@dataclass(frozen=True)
class Workload:
    """The number of operations of a run, which is the same on every machine, and the disk space that the run needs.

    temporary_bytes: the size of the files that are deleted when the run has ended, such as checkpoints.
    kept_bytes: the size of the files that remain, such as the trained encoder. The network of a candidate remains only
        until the best candidate has been chosen, and image features until `harness clean` deletes them.
    fits: the number of regressions that scikit-learn solves; each takes some time, however few the images are.
    """

    shape: WorkloadShape
    flops: float
    temporary_bytes: int
    kept_bytes: int = 0
    fits: int = 0


class NetworkCost(NamedTuple):
    """A network that an evaluation trains, with its number of parameters and its multiply-adds for one image."""

    shape: WorkloadShape
    parameters: int
    forward: int


@dataclass(frozen=True, kw_only=True)
class EncoderCost:
    """The size of an encoder, and what it costs to process one image. Costs are given for each image size.

    features: the number of values in the encoder's output.
    depth: the number of convolutions and linear layers that follow each other, which is 50 for a ResNet-50.
    recomputed: the fraction of `kept_bytes` that remains with activation checkpointing.
    multiply_adds: the multiply-adds of a forward pass.
    kept_bytes: the size of the activations that are kept for the backward pass, in float32.
    map_bytes: the size of the largest output of a layer, in float32.
    obstacle: why the encoder can only be evaluated frozen; empty if it can be trained.
    """

    parameters: int
    features: int
    depth: int
    recomputed: float
    multiply_adds: dict[int, int]
    kept_bytes: dict[int, int]
    map_bytes: dict[int, int]
    obstacle: str = ""


@dataclass(frozen=True, kw_only=True)
class DenseNetworkCost:
    """The cost of processing one image with a detection, segmentation or depth network, which contains an encoder.

    multiply_adds: the multiply-adds of a forward pass for one image, by image size in pixels, such as `480x640`.
    region: a detector's multiply-adds per region proposal, which are not included in `multiply_adds`.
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
    """The costs that are known so far; the subclass in harness/planning/cost.py counts all others.

    scenes: costs of detection, segmentation and depth networks, by kind of run and encoder.
    photographs: costs of reading photographs, by dataset.
    image_bytes: the assumed mean size of an image of each other dataset, until it is prepared.
    """

    encoders: dict[str, EncoderCost]
    scenes: dict[str, dict[str, DenseNetworkCost]]
    photographs: dict[str, PhotographCost]
    image_bytes: dict[str, int]

    def count[C: (EncoderCost, DenseNetworkCost)](
        self, cost_class: type[C], shape: WorkloadShape, height: int, width: int
    ) -> C:
        """Return the cost of an encoder, or of the network of a dense task, at an image size that the table lacks."""
        raise NotImplementedError

    def encoder_cost(self, shape: WorkloadShape) -> tuple[EncoderCost, int]:
        """Return the cost of a run's encoder, and the multiply-adds of a forward pass at the run's image size."""
        cost = self.encoders.get(shape.encoder)
        if cost is None or shape.image_size not in cost.multiply_adds:
            counted = self.count(EncoderCost, shape, shape.image_size, shape.image_size)
            known = cost or counted
            cost = self.encoders[shape.encoder] = replace(
                known,
                multiply_adds=known.multiply_adds | counted.multiply_adds,
                kept_bytes=known.kept_bytes | counted.kept_bytes,
                map_bytes=known.map_bytes | counted.map_bytes,
            )
        return cost, cost.multiply_adds[shape.image_size]

    def encoder(self, shape: WorkloadShape) -> EncoderCost:
        """Return the cost of a run's encoder at one or more image sizes, which need not include the run's size."""
        return self.encoders.get(shape.encoder) or self.encoder_cost(shape)[0]

    def dense_network_cost(self, shape: WorkloadShape, height: int, width: int) -> tuple[DenseNetworkCost, int]:
        """Return the cost of a run's detection, segmentation or depth network, and its multiply-adds for one image."""
        size = f"{height}x{width}"
        networks = self.scenes.setdefault(shape.kind, {})
        cost = networks.get(shape.encoder)
        if cost is None or size not in cost.multiply_adds:
            counted = self.count(DenseNetworkCost, shape, height, width)
            multiply_adds = (cost or counted).multiply_adds | counted.multiply_adds
            cost = networks[shape.encoder] = replace(counted, multiply_adds=multiply_adds)
        return cost, cost.multiply_adds[size]

    def classifier_cost(self, shape: WorkloadShape, classes: int) -> NetworkCost:
        """Return the size and cost of a network that consists of a run's encoder and a linear classifier."""
        encoder, forward = self.encoder_cost(shape)
        check_trainable(f"the encoder {shape.encoder}", encoder.obstacle)
        head = encoder.features * classes
        return NetworkCost(shape, encoder.parameters + head, forward + head)

    def activation_bytes(self, shape: WorkloadShape) -> float:
        """Return the bytes of activations that are kept for an image until the encoder's backward pass, in float32."""
        return _scale_to_size(self.encoder(shape).kept_bytes, shape.image_size)

    def transient_bytes(self, shape: WorkloadShape, maps: float = TRAINING_MAPS) -> float:
        """Return the bytes that processing an image needs, besides the activations kept for the backward pass."""
        return maps * _scale_to_size(self.encoder(shape).map_bytes, shape.image_size)


def _scale_to_size(counted: dict[int, int], image_size: int) -> float:
    """Extrapolate the bytes from the nearest counted image size, in proportion to the number of pixels.

    Only dense tasks have sizes that were not counted. Their encoders are ResNets, for which the proportion holds.
    """
    nearest = min(counted, key=lambda size: abs(size - image_size))
    return counted[nearest] * (image_size / nearest) ** 2


def feature_bytes(precision: str, images: int, features: int) -> int:
    """Return the size of the cached features of these images."""
    value_bytes = PARAMETER_BYTES // 2 if precision in ("bfloat16", "float16") else PARAMETER_BYTES
    return value_bytes * images * features


def count_mlp_parameters(widths: tuple[int, ...]) -> int:
    """Return the number of weights in linear layers with these input and output widths."""
    return sum(inputs * outputs for inputs, outputs in pairwise(widths))
