"""Give convolutions and linear layers their initial weights, as the paper's released code or torchvision does."""

import math

import torch
from torch import nn

from harness.specs.base import Init


def initialise_weights(layer: nn.Conv2d | nn.Linear) -> None:
    """Draw the weights of a layer from N(0, 1 / inputs), truncated at two standard deviations; set its bias to zero.

    The released code uses this truncated normal distribution, which is haiku's default for linear layers and
    convolutions. Here, `inputs` is the number of input values from which one output value is computed. The truncation
    of the distribution reduces its standard deviation to 0.88 / sqrt(inputs), which haiku does not correct.
    """
    # a network on the meta device is built only for the shapes of its tensors, so no time is spent on drawing weights
    if layer.weight.is_meta:
        return
    deviation = 1 / math.sqrt(layer.weight[0].numel())
    # Each weight is the normal quantile of one uniform number. `nn.init.trunc_normal_` is not used, because its
    # algorithm depends on the version of torch, and the same run key must always give the same weights.
    low = (1 + math.erf(-2 / math.sqrt(2))) / 2
    high = (1 + math.erf(2 / math.sqrt(2))) / 2
    with torch.no_grad():
        layer.weight.uniform_(2 * low - 1, 2 * high - 1).erfinv_().mul_(deviation * math.sqrt(2))
        layer.weight.clamp_(-2 * deviation, 2 * deviation)  # rounding can exceed the bounds
    if layer.bias is not None:
        nn.init.zeros_(layer.bias)


def apply_init(network: nn.Module, init: Init) -> None:
    """Initialise a ResNet or a head as `init` says; both are built with DeepMind's initial weights.

    torchvision's ResNets have a 7x7 stem. Recipes for CIFAR replace it by a new 3x3 convolution after they have built
    the network, so such a stem has PyTorch's default weights, as linear layers have.
    """
    if init == "deepmind":
        return
    for layer in network.modules():
        if isinstance(layer, nn.Conv2d) and not _is_small_stem(layer):
            nn.init.kaiming_normal_(layer.weight, mode="fan_out", nonlinearity="relu")
        elif isinstance(layer, nn.Conv2d | nn.Linear):
            layer.reset_parameters()


def _is_small_stem(layer: nn.Conv2d) -> bool:
    return layer.in_channels == 3 and layer.kernel_size == (3, 3)


@torch.no_grad()
def scale_weights(module: nn.Module, factor: float) -> None:
    """Multiply the weights of every convolution and linear layer in `module` by `factor`."""
    for layer in module.modules():
        if isinstance(layer, nn.Conv2d | nn.Linear):
            layer.weight.mul_(factor)
