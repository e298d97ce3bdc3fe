"""The encoders: residual networks (ResNet, version 1) of several depths and widths.

Parameters have torchvision's names, so weights can be exchanged with torchvision (except `num_batches_tracked` and
`fc`).
"""

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.utils.checkpoint import checkpoint

from harness.models.encoder import Encoder
from harness.models.initialisation import initialise_weights
from harness.models.norm import BatchNorm, Norm, StandardisedConv2d, ViewsInBatch, build_norm


class Convolution(nn.Conv2d):
    """A convolution that a CPU trains as one matrix product, if it has many channels and a small output.

    torch's kernel for CPUs is slow if the weights do not fit into the cache, and each is used for only a few positions
    of an image. This is the case in the last stage of a ResNet for images of up to 96 pixels.
    """

    LEAST_CHANNELS, LARGEST_SIDE = 512, 3

    def forward(self, x: Tensor) -> Tensor:
        """Apply the convolution to maps (B, C, H, W)."""
        if torch.compiler.is_compiling() or not self._is_faster_as_product(x):
            return self._conv_forward(x, self.weight, self.bias)
        padded = F.pad(x.permute(0, 2, 3, 1), (0, 0, 1, 1, 1, 1))
        patches = padded.unfold(1, 3, self.stride[0]).unfold(2, 3, self.stride[1]).movedim(3, -1).flatten(3)
        # with channels_last, the weights are already stored in the order of a patch: row, column, channel
        return F.linear(patches, self.weight.permute(0, 2, 3, 1).flatten(1), self.bias).permute(0, 3, 1, 2)

    def _is_faster_as_product(self, x: Tensor) -> bool:
        if self.out_channels < self.LEAST_CHANNELS or max(x.shape[2:]) > self.LARGEST_SIDE * self.stride[0]:
            return False
        usual = (self.kernel_size, self.padding, self.dilation) == ((3, 3), (1, 1), (1, 1))
        return usual and self.training and x.is_cpu and not torch.is_autocast_enabled("cpu")


class BasicBlock(nn.Module):
    """Computes relu(x + norm(conv3x3(relu(norm(conv3x3(x)))))).

    If the shape changes, a 1x1 convolution is applied to x.
    """

    expansion = 1

    def __init__(self, inputs: int, channels: int, stride: int, norm: Norm) -> None:
        super().__init__()
        self.conv1 = build_convolution(inputs, channels, 3, stride, norm=norm)
        self.bn1 = build_norm(channels, norm)
        self.conv2 = build_convolution(channels, channels, 3, norm=norm)
        self.bn2 = build_norm(channels, norm)
        self.downsample = build_shortcut(inputs, channels, stride, norm)

    def forward(self, x: Tensor) -> Tensor:
        """Return the sum of the convolutions' output and the shortcut, after a ReLU."""
        y = F.relu(self.bn1(self.conv1(x)), inplace=True)
        y = self.bn2(self.conv2(y))
        return F.relu(y + self.downsample(x), inplace=True)


class Bottleneck(nn.Module):
    """Applies 1x1, 3x3 and 1x1 convolutions; as in haiku's BlockV1, the 3x3 convolution has the stride."""

    expansion = 4

    def __init__(self, inputs: int, channels: int, stride: int, norm: Norm) -> None:
        super().__init__()
        outputs = channels * self.expansion
        self.conv1 = build_convolution(inputs, channels, 1, norm=norm)
        self.bn1 = build_norm(channels, norm)
        self.conv2 = build_convolution(channels, channels, 3, stride, norm=norm)
        self.bn2 = build_norm(channels, norm)
        self.conv3 = build_convolution(channels, outputs, 1, norm=norm)
        self.bn3 = build_norm(outputs, norm)
        self.downsample = build_shortcut(inputs, outputs, stride, norm)

    def forward(self, x: Tensor) -> Tensor:
        """Return the sum of the convolutions' output and the shortcut, after a ReLU."""
        y = F.relu(self.bn1(self.conv1(x)), inplace=True)
        y = F.relu(self.bn2(self.conv2(y)), inplace=True)
        y = self.bn3(self.conv3(y))
        return F.relu(y + self.downsample(x), inplace=True)


class Stem(nn.Module):
    """Computes pool(relu(norm(conv(x)))). The ResNet owns conv, norm and pool, and passes them to `forward`."""

    def forward(self, x: Tensor, conv: nn.Module, norm: nn.Module, pool: nn.Module) -> Tensor:
        """Return the input of the first stage for images `x`."""
        y: Tensor = pool(F.relu(norm(conv(x)), inplace=True))
        return y


@dataclass(frozen=True, kw_only=True)
class Architecture:
    """The architecture of an encoder.

    Attributes:
        block: The type of residual block.
        depths: Number of blocks in each stage.
        channels: Number of channels in the first stage; it doubles in each further stage.
        stem: The layers before the first stage. `imagenet` is a 7x7 convolution and a 3x3 max-pool, both with a stride
            of 2. `small` is a single 3x3 convolution with a stride of 2, for images of 16 to 32 pixels. `cifar` is the
            same with a stride of 1, as is usual for images of CIFAR.

    """

    block: type[BasicBlock] | type[Bottleneck]
    depths: tuple[int, ...]
    channels: int
    stem: Literal["imagenet", "small", "cifar"]


ENCODERS: dict[str, Architecture] = {
    "resnet_tiny": Architecture(block=BasicBlock, depths=(1, 1, 1), channels=16, stem="small"),
    "resnet18": Architecture(block=BasicBlock, depths=(2, 2, 2, 2), channels=64, stem="imagenet"),
    "resnet18_cifar": Architecture(block=BasicBlock, depths=(2, 2, 2, 2), channels=64, stem="cifar"),
    "resnet34": Architecture(block=BasicBlock, depths=(3, 4, 6, 3), channels=64, stem="imagenet"),
    "resnet50": Architecture(block=Bottleneck, depths=(3, 4, 6, 3), channels=64, stem="imagenet"),
    "resnet101": Architecture(block=Bottleneck, depths=(3, 4, 23, 3), channels=64, stem="imagenet"),
    "resnet152": Architecture(block=Bottleneck, depths=(3, 8, 36, 3), channels=64, stem="imagenet"),
    "resnet200": Architecture(block=Bottleneck, depths=(3, 24, 36, 3), channels=64, stem="imagenet"),
}


class ResNet(Encoder):
    """Computes representations (B, features) of images (B, 3, H, W).

    Args:
        encoder: A name in ENCODERS.
        width: The factor by which the number of channels of every layer is multiplied.
        norm: The type of normalisation. With `group`, the network uses group norm and convolutions with standardised
            weights, so that images do not affect each other. The names of the parameters do not depend on `norm`.

    """

    def __init__(self, encoder: str, width: int = 1, norm: Norm = "batch") -> None:
        super().__init__()
        if encoder not in ENCODERS:
            raise ValueError(f"no encoder named {encoder!r}: choose one of {', '.join(ENCODERS)}")
        architecture = ENCODERS[encoder]
        base = architecture.channels * width
        stem_kernel = 7 if architecture.stem == "imagenet" else 3
        stem_stride = 1 if architecture.stem == "cifar" else 2
        self.conv1 = build_convolution(3, base, stem_kernel, stem_stride, norm=norm)
        self.bn1 = build_norm(base, norm)
        self.pool = nn.MaxPool2d(3, 2, 1) if architecture.stem == "imagenet" else nn.Identity()
        self.stem = Stem()
        stages = [(depth, base * 2**i) for i, depth in enumerate(architecture.depths)]
        self.build_stages(architecture.block, stages, norm)
        # whether activations are computed again in the backward pass, which saves memory
        self.recomputes = False
        # distance in image pixels between neighbouring positions in the output of the last stage
        self.stride = {"imagenet": 4, "small": 2, "cifar": 1}[architecture.stem] * 2 ** (len(architecture.depths) - 1)
        # with channels_last, training is a quarter faster on the CPU, and also faster on the tensor cores of GPUs
        self.to(memory_format=torch.channels_last)

    def build_stages(
        self, block: type[BasicBlock] | type[Bottleneck], stages: Sequence[tuple[int, int]], norm: Norm
    ) -> None:
        """Create or replace the stages that follow the stem, given the number of blocks and of channels of each."""
        self.stages = [f"layer{i + 1}" for i in range(len(stages))]
        inputs = self.conv1.out_channels
        for i, (depth, channels) in enumerate(stages):
            blocks: list[nn.Module] = []
            for j in range(depth):
                stride = 2 if i > 0 and j == 0 else 1
                blocks.append(block(inputs, channels, stride, norm))
                inputs = channels * block.expansion
            self.add_module(self.stages[i], nn.Sequential(*blocks))
        self.features = inputs

    def forward(self, x: Tensor) -> Tensor:
        """Return the representation y of the paper, which is the output of the final average pooling."""
        return self.maps(x, self.stages).mean((2, 3))

    def maps(self, x: Tensor, stages: Sequence[str]) -> Tensor:
        """Apply the encoder up to the last stage in `stages`, and return the output (B, channels, height, width)."""
        x = x.contiguous(memory_format=torch.channels_last)
        stem = (x, self.conv1, self.bn1, self.pool)
        if self.recomputes and torch.is_grad_enabled():
            views = self.bn1.views if isinstance(self.bn1, BatchNorm) else ViewsInBatch()
            x = _run_checkpointed(self.stem, views, *stem)
            for name in stages:
                for block in self.get_submodule(name).children():
                    x = _run_checkpointed(block, views, x)
            return x
        x = self.stem(*stem)
        for name in stages:
            x = self.get_submodule(name)(x)
        return x


def _run_checkpointed(part: nn.Module, views: ViewsInBatch, *inputs: Any) -> Tensor:
    """Execute a part of the network, and keep only its input; the backward pass executes the part again.

    If a layer is executed again in the backward pass, batch norm records the same statistics twice, which does not
    change their mean.
    """
    contexts = nullcontext(), views.set_to(views.count)  # the second pass must divide the batch like the first
    # do not save the state of the random generator: this would wait for the GPU, and encoders use no random numbers
    y: Tensor = checkpoint(part, *inputs, use_reentrant=False, preserve_rng_state=False, context_fn=lambda: contexts)
    return y


def enable_activation_checkpointing(networks: Sequence[nn.Module]) -> None:
    """Make the encoders in `networks` compute activations inside blocks again in the backward pass, to save memory."""
    for network in networks:
        for module in network.modules():
            if isinstance(module, ResNet):
                module.recomputes = True


def build_convolution(inputs: int, outputs: int, size: int, stride: int = 1, *, norm: Norm) -> nn.Conv2d:
    """Return a convolution without bias and with a padding of size // 2.

    With group norm, the weights of the convolution are standardised.
    """
    kind = Convolution if norm == "batch" else StandardisedConv2d
    layer = kind(inputs, outputs, size, stride, padding=size // 2, bias=False)
    initialise_weights(layer)
    return layer


def build_shortcut(inputs: int, outputs: int, stride: int, norm: Norm) -> nn.Module:
    """Return a layer that does nothing or, if the shape of the data changes, a 1x1 convolution and a norm."""
    if stride == 1 and inputs == outputs:
        return nn.Identity()
    return nn.Sequential(build_convolution(inputs, outputs, 1, stride, norm=norm), build_norm(outputs, norm))


def set_residual_scales(network: nn.Module, scale: float) -> None:
    """Set the scale (gamma) of the last norm in every residual block; with 0, a block passes on only its shortcut."""
    for block in network.modules():
        if isinstance(block, BasicBlock | Bottleneck):
            last_norm = block.bn2 if isinstance(block, BasicBlock) else block.bn3
            nn.init.constant_(last_norm.get_parameter("weight"), scale)


def find_foreign_encoders(network: nn.Module) -> list[Encoder]:
    """Return the encoders in `network` that are not our ResNets, and about whose layers nothing is known."""
    return [module for module in network.modules() if isinstance(module, Encoder) and not isinstance(module, ResNet)]
