"""Build the ResNet of another project.

Its architecture follows from the shapes of its tensors. How it scales and pads images cannot be seen from them, and is
described by `EncoderConventions`.
"""

import itertools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.core.errors import ConfigError
from harness.models.norm import BatchNorm, Norm
from harness.models.resnet import ENCODERS, BasicBlock, Bottleneck, ResNet, build_convolution
from harness.specs.base import EncoderSpec
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.encoders import ImportedEncoderSpec

_SHAPE_TEXT = re.compile(r"(basic|bottleneck)-(\d+)((?:-\d+x\d+){4})(-cifar)?")
# the names of tensors that are ignored: torchvision's classifier, and the batch counters of its batch norms
_IGNORED_TENSORS = re.compile(r"fc\..*|.*\.num_batches_tracked")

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
    def of(cls, spec: EncoderSpec) -> EncoderConventions:
        """Return the conventions of an imported encoder, or of one of our ResNets."""
        mean, std = spec.normalisation
        if isinstance(spec, ImportedEncoderSpec):
            return cls(spec.padding, spec.inputs, mean, std)
        return cls(mean=mean, std=std)

    def __str__(self) -> str:
        if not (self.mean and self.std):
            return f"{self.padding} padding and {self.inputs} inputs"
        mean = ",".join(map(str, self.mean))
        std = ",".join(map(str, self.std))
        scaling = f"mean {mean} and std {std}"
        return scaling if self.padding == "torch" else f"{self.padding} padding, {scaling}"

    def apply_to(self, encoder: ResNet) -> None:
        """Make `encoder` pad and scale normalised images by these conventions, without changing its weights."""
        if self.inputs == "unit":
            # undo the normalisation before padding, because encoders for values from 0 to 1 expect a black border
            encoder.conv1.register_forward_pre_hook(_undo_normalisation)
        elif self.mean and self.std:
            conversion = Renormalisation(self.mean, self.std)
            # as a submodule, its constants move to a GPU with the encoder, and are not copied in every forward pass
            encoder.add_module("renormalise", conversion)
            encoder.conv1.register_forward_pre_hook(partial(_renormalise, conversion))
        if self.padding == "same":
            use_same_padding(encoder)
        elif self.padding == "same_pool":
            use_same_padding(encoder.pool)
        elif self.padding == "wide_stem":
            encoder.conv1.padding = (2, 2)


TORCH_CONVENTIONS = EncoderConventions()


DEEPMIND_CONVENTIONS = EncoderConventions(padding="same")


SIMCLR_CONVENTIONS = EncoderConventions(padding="same_pool", inputs="unit")


class ArchitectureMismatchError(ConfigError):
    """Raised for the first tensor that does not fit a ResNet; the message says what was found and what is required."""


@dataclass(frozen=True)
class ResNetShape:
    """The architecture of a ResNet; `stages` holds the number of blocks and of channels for each stage.

    The output of a bottleneck block has four times as many channels as `stages` says. The architecture can be written
    as a text such as `bottleneck-64-3x64-4x128-6x256-3x512`: the type of block, the channels of the first layer, and
    the stages.
    """

    block: Literal["basic", "bottleneck"]
    stem: int
    stages: tuple[tuple[int, int], ...]

    def __str__(self) -> str:
        return "-".join([self.block, str(self.stem), *(f"{blocks}x{channels}" for blocks, channels in self.stages)])


def build_imported_encoder(
    encoder: str, width: int, conventions: EncoderConventions = TORCH_CONVENTIONS, norm: Norm = "batch"
) -> ResNet:
    """Build the network of an imported encoder, with initial weights."""
    unnamed = _SHAPE_TEXT.fullmatch(encoder)
    net = ResNet(encoder, width, norm) if unnamed is None else _build_from_text(unnamed)
    conventions.apply_to(net)
    return net


def match_resnet(tensors: Mapping[str, Tensor]) -> tuple[str, int, dict[str, Tensor]]:
    """Return the encoder's name and width, and its tensors in single precision, from tensors with torchvision's names.

    The returned name is a key of ENCODERS or, for any other architecture, the text form of its `ResNetShape`. Raises
    ArchitectureMismatchError if the tensors do not fit a ResNet.
    """
    encoder, width = _find_name_and_width(infer_shape(tensors), tensors["conv1.weight"].shape)
    return encoder, width, take_resnet_tensors(tensors, encoder, width)


def take_resnet_tensors(
    tensors: Mapping[str, Tensor], encoder: str, width: int, norm: Norm = "batch"
) -> dict[str, Tensor]:
    """Return the tensors of this ResNet in single precision; raise ArchitectureMismatchError if they do not fit."""
    if width < 1 or not (encoder in ENCODERS or _SHAPE_TEXT.fullmatch(encoder)):
        raise ArchitectureMismatchError(f"{encoder!r} of width {width} is not a ResNet")
    state = {}
    with torch.device("meta"):
        wanted = build_imported_encoder(encoder, width, norm=norm).state_dict()
    for name, want in wanted.items():
        if name not in tensors:
            raise ArchitectureMismatchError(
                f"{name} is missing; {encoder} of width {width} needs {_format_shape(want)}"
            )
        if tensors[name].shape != want.shape or not tensors[name].is_floating_point():
            description = f"found {_format_shape(tensors[name])} of {str(tensors[name].dtype).removeprefix('torch.')}"
            raise ArchitectureMismatchError(
                f"{name}: {description}; {encoder} of width {width} needs {_format_shape(want)} of float32"
            )
        state[name] = tensors[name].detach().float().clone(memory_format=torch.contiguous_format)
    for name, tensor in tensors.items():
        if name not in wanted and not _IGNORED_TENSORS.fullmatch(name):
            raise ArchitectureMismatchError(
                f"{name}: found {_format_shape(tensor)}; {encoder} of width {width} has no tensor of that name"
            )
    return state


def infer_shape(tensors: Mapping[str, Tensor]) -> ResNetShape:
    """Find the architecture of a ResNet from the names of its tensors and the sizes of a few convolutions.

    The function `match_resnet` checks the sizes of all tensors later.
    """
    stem = _count_output_channels("conv1.weight", tensors)
    stages: list[tuple[int, int]] = []
    for stage in itertools.count(1):
        first = f"layer{stage}.0.conv1.weight"
        if stage > 1 and first not in tensors:
            break
        channels = _count_output_channels(first, tensors)
        blocks = 1
        while f"layer{stage}.{blocks}.conv1.weight" in tensors:
            blocks += 1
        stages.append((blocks, channels))
    return ResNetShape("bottleneck" if "layer1.0.conv3.weight" in tensors else "basic", stem, tuple(stages))


def _build_from_text(text: re.Match[str]) -> ResNet:
    """Build a ResNet with four stages from the text that describes its architecture."""
    block, stem, stages, cifar = text.groups()
    kind = BasicBlock if block == "basic" else Bottleneck
    with torch.device("meta"):
        net = ResNet("resnet18_cifar" if cifar else "resnet18")
    net.conv1 = build_convolution(3, int(stem), net.conv1.kernel_size[0], net.conv1.stride[0], norm="batch")
    net.bn1 = BatchNorm(int(stem))
    sizes = [(int(depth), int(channels)) for depth, channels in re.findall(r"(\d+)x(\d+)", stages)]
    net.build_stages(kind, sizes, "batch")
    return net.to(memory_format=torch.channels_last)


def _find_name_and_width(shape: ResNetShape, first: torch.Size) -> tuple[str, int]:
    """Return the name in ENCODERS and the width of the encoder with this architecture.

    If several encoders fit, choose the one whose first convolution has weights of the shape `first`. If no encoder
    fits, return the text that describes the architecture, and the width 1; it ends in `-cifar` for a 3x3 stem.
    """
    fitting = {}
    for name, plan in ENCODERS.items():
        width = shape.stem // plan.channels
        if width and plan.depths == tuple(blocks for blocks, _ in shape.stages):
            with torch.device("meta"):
                net = ResNet(name, width)
            if infer_shape(net.state_dict()) == shape:
                fitting[net.conv1.weight.shape] = name, width
    if first in fitting:
        return fitting[first]
    if first[2:] == (3, 3) and len(shape.stages) == 4:
        return f"{shape}-cifar", 1
    if fitting:
        return next(iter(fitting.values()))  # `match_resnet` will say how its first convolution differs
    if len(shape.stages) != 4:
        raise ArchitectureMismatchError(
            f"layer{len(shape.stages)} is the last of {len(shape.stages)} stages; a ResNet has 4"
        )
    return str(shape), 1


def _count_output_channels(name: str, tensors: Mapping[str, Tensor]) -> int:
    """Return the number of output channels of a convolution."""
    if name not in tensors:
        raise ArchitectureMismatchError(f"{name} is missing; every ResNet has one")
    if tensors[name].ndim != 4 or not tensors[name].numel():
        raise ArchitectureMismatchError(
            f"{name}: found {_format_shape(tensors[name])}; a ResNet needs outputs x inputs x height x width"
        )
    return len(tensors[name])


def _format_shape(tensor: Tensor) -> str:
    return "x".join(map(str, tensor.shape)) or "a single number"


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
    # compute the padding for every input, because a segmentation may change the layer's stride and
    # dilation
    kernel = 1 + _square_side(layer.dilation) * (_square_side(layer.kernel_size) - 1)
    stride = _square_side(layer.stride)
    top, bottom = _same_padding(x.shape[-2], kernel, stride)
    left, right = _same_padding(x.shape[-1], kernel, stride)
    return F.pad(x, (left, right, top, bottom))


def _same_padding(side: int, kernel: int, stride: int) -> tuple[int, int]:
    windows = (side + stride - 1) // stride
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
        usual_mean = torch.tensor(IMAGENET_MEAN, device="cpu")[:, None, None]
        usual_std = torch.tensor(IMAGENET_STD, device="cpu")[:, None, None]
        own_mean = torch.tensor(mean, device="cpu")[:, None, None]
        own_std = torch.tensor(std, device="cpu")[:, None, None]
        self.register_buffer("scale", usual_std / own_std, persistent=False)
        self.register_buffer("shift", (usual_mean - own_mean) / own_std, persistent=False)

    def forward(self, x: Tensor) -> Tensor:
        """Return (x * ImageNet's std + ImageNet's mean - mean) / std."""
        return x * self.scale.to(x) + self.shift.to(x)


def _renormalise(conversion: Renormalisation, _conv: nn.Module, inputs: tuple[Tensor]) -> Tensor:
    return conversion.forward(*inputs)


def _undo_normalisation(_conv: nn.Module, inputs: tuple[Tensor]) -> Tensor:
    """Undo the normalisation of the images: x * std + mean."""
    (x,) = inputs
    mean = x.new_tensor(IMAGENET_MEAN)[:, None, None]
    std = x.new_tensor(IMAGENET_STD)[:, None, None]
    return x * std + mean
