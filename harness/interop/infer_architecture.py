"""Find out the architecture of a ResNet from the tensors in a file, and build the matching network."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

import torch
from torch import Tensor, nn

from harness.core.errors import ConfigError
from harness.interop.conventions import TORCH_CONVENTIONS, EncoderConventions
from harness.models.norm import BatchNorm, Norm
from harness.models.resnet import ENCODERS, BasicBlock, Bottleneck, ResNet, build_convolution

_SHAPE_TEXT = re.compile(r"(basic|bottleneck)-(\d+)((?:-\d+x\d+){4})(-cifar)?")
# the names of tensors that are ignored: torchvision's classifier, and the batch counters of its batch norms
_IGNORED_TENSORS = re.compile(r"fc\..*|.*\.num_batches_tracked")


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


def match_resnet(tensors: Mapping[str, Tensor]) -> tuple[str, int, dict[str, Tensor]]:
    """Return the encoder's name and width, and its tensors in single precision, from tensors with torchvision's names.

    The returned name is a key of ENCODERS or, for any other architecture, the text form of its `ResNetShape`. Raises
    ArchitectureMismatchError if the tensors do not fit a ResNet.
    """
    encoder, width = _find_name_and_width(infer_shape(tensors), tensors["conv1.weight"].shape)
    state = {}
    with torch.device("meta"):
        wanted = build_imported_encoder(encoder, width).state_dict()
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
    return encoder, width, state


def infer_shape(tensors: Mapping[str, Tensor]) -> ResNetShape:
    """Find the architecture of a ResNet from the names of its tensors and the sizes of a few convolutions.

    The function `match_resnet` checks the sizes of all tensors later.
    """
    stem = _output_channels("conv1.weight", tensors)
    stages: list[tuple[int, int]] = []
    while (first := f"layer{len(stages) + 1}.0.conv1.weight") in tensors or not stages:
        channels = _output_channels(first, tensors)
        blocks = 1
        while first.replace(".0.", f".{blocks}.") in tensors:
            blocks += 1
        stages.append((blocks, channels))
    return ResNetShape("bottleneck" if "layer1.0.conv3.weight" in tensors else "basic", stem, tuple(stages))


def build_imported_encoder(
    encoder: str, width: int, conventions: EncoderConventions = TORCH_CONVENTIONS, norm: Norm = "batch"
) -> ResNet:
    """Build the network of an imported encoder, with initial weights."""
    unnamed = _SHAPE_TEXT.fullmatch(encoder)
    net = ResNet(encoder, width, norm) if unnamed is None else _build_from_text(unnamed)
    conventions.apply_to(net)
    return net


def _build_from_text(text: re.Match[str]) -> ResNet:
    """Build a ResNet with four stages from the text that describes its architecture."""
    block, stem, stages, cifar = text.groups()
    kind = BasicBlock if block == "basic" else Bottleneck
    with torch.device("meta"):
        net = ResNet("resnet18_cifar" if cifar else "resnet18")
    net.conv1 = build_convolution(3, int(stem), net.conv1.kernel_size[0], net.conv1.stride[0], norm="batch")
    net.bn1 = BatchNorm(int(stem))
    inputs = int(stem)
    for name, stage in zip(net.stages, stages.removeprefix("-").split("-"), strict=True):
        depth, channels = map(int, stage.split("x"))
        blocks: list[nn.Module] = []
        for j in range(depth):
            blocks.append(kind(inputs, channels, 2 if name != net.stages[0] and j == 0 else 1, "batch"))
            inputs = channels * kind.expansion
        net.add_module(name, nn.Sequential(*blocks))
    net.features = inputs
    return net.to(memory_format=torch.channels_last)  # type: ignore[call-overload]  # torch's stub lacks memory_format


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
    if first not in fitting and first[2:] == (3, 3) and len(shape.stages) == 4:
        return f"{shape}-cifar", 1
    if fitting:
        return fitting.get(first) or next(iter(fitting.values()))
    if len(shape.stages) != 4:
        raise ArchitectureMismatchError(
            f"layer{len(shape.stages)} is the last of {len(shape.stages)} stages; a ResNet has 4"
        )
    return str(shape), 1


def _output_channels(name: str, tensors: Mapping[str, Tensor]) -> int:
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
