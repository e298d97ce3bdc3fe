"""Make an imported encoder scale and pad images as it did in its own project.

These conventions cannot be seen from the weights of an encoder.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.resnet import ResNet
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import ImportedEncoderSpec


def use_same_padding(encoder: nn.Module) -> None:
    """Make strided convolutions and max-pools pad their inputs like TensorFlow's option SAME; weights do not change.

    For a stride of 1 and an odd kernel, torch and SAME pad in the same way. For a 3x3 kernel of stride 2 and an even
    image side, SAME pads only on the right and at the bottom, but torch pads all sides, which shifts the result by one
    pixel.
    """
    for layer in encoder.modules():
        if (
            isinstance(layer, nn.Conv2d | nn.MaxPool2d)
            and _square_side(layer.stride) > 1
            and _square_side(layer.kernel_size) > 1
        ):
            layer.padding = (0, 0)
            layer.register_forward_pre_hook(_pad)


def _pad(layer: nn.Module, inputs: tuple[Tensor]) -> Tensor:
    """Add zeros around the input, so that the output has a side length of ceil(side / stride).

    If an odd number of rows or columns is added, the bottom or right side gets one more than the opposite side. Zeros
    are also correct for max-pools, because their inputs come from a ReLU and are never negative.
    """
    (x,) = inputs
    # compute the padding for every input, because `pixel_networks.dilate_last_stage` may change the layer's stride and
    # dilation
    kernel, stride = (
        1 + _square_side(layer.dilation) * (_square_side(layer.kernel_size) - 1),
        _square_side(layer.stride),
    )
    top, bottom = _same_padding(x.shape[-2], kernel, stride)
    left, right = _same_padding(x.shape[-1], kernel, stride)
    return F.pad(x, (left, right, top, bottom))


def _same_padding(side: int, kernel: int, stride: int) -> tuple[int, int]:
    windows = -(-side // stride)
    missing = max((windows - 1) * stride + kernel - side, 0)
    return missing // 2, missing - missing // 2


def _square_side(value: Any) -> int:
    """Return the side of a square kernel or stride; torch stores one number for pools and two for convolutions."""
    return int(value[0] if isinstance(value, tuple) else value)


class Renormalisation(nn.Module):
    """Converts images that are normalised by ImageNet's mean and deviation to another mean and deviation."""

    scale: Tensor
    shift: Tensor

    def __init__(self, mean: Sequence[float], std: Sequence[float]) -> None:
        super().__init__()
        usual_mean, usual_std, own_mean, own_std = (
            torch.tensor(values, device="cpu")[:, None, None] for values in (IMAGENET_MEAN, IMAGENET_STD, mean, std)
        )
        self.register_buffer("scale", usual_std / own_std, persistent=False)
        self.register_buffer("shift", (usual_mean - own_mean) / own_std, persistent=False)

    def forward(self, x: Tensor) -> Tensor:
        """Return (x * ImageNet's std + ImageNet's mean - mean) / std."""
        return x * self.scale.to(x) + self.shift.to(x)


def _renormalise(conversion: Renormalisation, _conv: nn.Module, inputs: tuple[Tensor]) -> Tensor:
    return conversion.forward(*inputs)


Padding = Literal["torch", "same", "same_pool", "wide_stem"]
InputScale = Literal["normalised", "unit"]


@dataclass(frozen=True)
class EncoderConventions:
    """How an encoder expects images to be scaled, and how its layers pad their inputs.

    Attributes:
        padding: How strided convolutions and max-pools pad: symmetrically, as in torch, or like TensorFlow's SAME (the
            encoders of DeepMind's BYOL), or like SAME only in max-pools (SimCLR). `wide_stem` is like torch, but the
            first convolution pads by 2 pixels although it is 3x3 (solo-learn's encoders for CIFAR).
        inputs: `normalised` for images from which ImageNet's mean was subtracted and which were divided by its standard
            deviation, or `unit` for values from 0 to 1 (SimCLR).
        mean, std: By which the encoder normalises values from 0 to 1, if not by ImageNet's.

    """

    padding: Padding = "torch"
    inputs: InputScale = "normalised"
    mean: tuple[float, ...] | None = None
    std: tuple[float, ...] | None = None

    @classmethod
    def of(cls, spec: ImportedEncoderSpec) -> EncoderConventions:
        """Return the conventions of an imported encoder."""
        return cls(spec.padding, spec.inputs, spec.mean, spec.std)

    def __str__(self) -> str:
        if not (self.mean and self.std):
            return f"{self.padding} padding and {self.inputs} inputs"
        mean, std = (",".join(map(str, values)) for values in (self.mean, self.std))
        return ("" if self.padding == "torch" else f"{self.padding} padding, ") + f"mean {mean} and deviation {std}"

    def apply_to(self, encoder: ResNet) -> None:
        """Make `encoder` pad and scale normalised images by these conventions, without changing its weights."""
        if self.inputs == "unit":
            # undo the normalisation before padding, because encoders for values from 0 to 1 expect a black border
            encoder.conv1.register_forward_pre_hook(_undo_normalisation)
        elif self.mean and self.std:
            encoder.conv1.register_forward_pre_hook(partial(_renormalise, Renormalisation(self.mean, self.std)))
        if self.padding == "same":
            use_same_padding(encoder)
        elif self.padding == "same_pool":
            use_same_padding(encoder.pool)
        elif self.padding == "wide_stem":
            encoder.conv1.padding = (2, 2)


TORCH_CONVENTIONS = EncoderConventions()
DEEPMIND_CONVENTIONS = EncoderConventions(padding="same")
SIMCLR_CONVENTIONS = EncoderConventions(padding="same_pool", inputs="unit")


def _undo_normalisation(_conv: nn.Module, inputs: tuple[Tensor]) -> Tensor:
    """Undo the normalisation of the images: x * std + mean."""
    (x,) = inputs
    mean, std = (x.new_tensor(values)[:, None, None] for values in (IMAGENET_MEAN, IMAGENET_STD))
    return x * std + mean
