"""Check the network for depth estimation: up-convolutions, number of parameters, size and position of outputs."""

from __future__ import annotations

from itertools import pairwise

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.pixel_networks import DepthNetwork, UpProjection, build_up_convolution
from harness.models.resnet import ResNet


def unpooled(x: Tensor, kernel: Tensor) -> Tensor:
    """Insert zeros to the right of and below every value, then apply a 5x5 convolution."""
    spread = x.new_zeros(*x.shape[:2], 2 * x.shape[2], 2 * x.shape[3])
    spread[..., ::2, ::2] = x
    return F.conv2d(spread, kernel, padding=2)


def interleaved(x: Tensor, kernel: Tensor) -> Tensor:
    """Apply convolutions of 3x3, 3x2, 2x3 and 2x2 taps and interleave their outputs."""
    out = x.new_zeros(len(x), len(kernel), 2 * x.shape[2], 2 * x.shape[3])
    padded = F.pad(x, (1, 1, 1, 1))
    for row in (0, 1):
        for column in (0, 1):
            taps = kernel[..., row::2, column::2]
            assert taps.shape[2:] == (3 - row, 3 - column)
            out[..., row::2, column::2] = F.conv2d(padded[..., row:, column:], taps)
    return out


def test_the_up_convolution_equals_both_published_forms(float64: None) -> None:
    """Check that the up-convolution equals both forms that Laina et al. describe, the plain one and the fast one."""
    layer = build_up_convolution(3, 4)
    kernel = layer.weight.transpose(0, 1).flip(2, 3)
    x = torch.randn(2, 3, 5, 4)
    torch.testing.assert_close(layer(x), unpooled(x, kernel), rtol=1e-13, atol=1e-13)
    torch.testing.assert_close(layer(x), interleaved(x, kernel), rtol=1e-13, atol=1e-13)


def test_an_up_projection_equals_its_layers(float64: None) -> None:
    """Check that an up-projection block equals its convolutions and norms, applied one after the other."""
    block = UpProjection(3, 4).eval()
    for norm in (block.norm1, block.norm2, block.norm3):
        norm.running_mean.normal_()
        norm.running_var.uniform_(0.5, 2)
    x = torch.randn(2, 3, 5, 4)
    first, second = (unpooled(x, up.weight.transpose(0, 1).flip(2, 3)) for up in (block.up, block.projection))
    y = F.conv2d(F.relu(block.norm1(first)), block.conv.weight, padding=1)
    torch.testing.assert_close(block(x), F.relu(block.norm2(y) + block.norm3(second)))


def test_the_scale_of_the_initial_weights() -> None:
    """Check that initial weights have the scale 1 / sqrt(fan_in), where fan_in includes all 25 weights of a kernel."""
    weight = build_up_convolution(8, 64).weight
    assert weight.shape == (8, 64, 5, 5)
    assert weight.std().item() == pytest.approx(0.8796 / (8 * 25) ** 0.5, rel=0.02)


def test_the_number_of_parameters() -> None:
    """Check the number of parameters: 63.6 million, of which 23.5 million belong to ResNet-50."""
    with torch.device("meta"):
        net = DepthNetwork(ResNet("resnet50"))
    ups = [layer for layer in net.modules() if isinstance(layer, nn.ConvTranspose2d)]
    assert [tuple(up.weight.shape[:2]) for up in ups[::2]] == [(1024, 512), (512, 256), (256, 128), (128, 64)]
    halving, widths = 2048 * 1024 + 2 * 1024, [1024, 512, 256, 128, 64]
    each = [2 * 25 * before * after + 9 * after**2 + 6 * after for before, after in pairwise(widths)]
    assert sum(p.numel() for p in net.parameters()) == 23_508_032 + halving + sum(each) + 9 * 64 + 1 == 63_563_009


@pytest.mark.parametrize(
    ("encoder", "positions"), [("resnet50", (128, 160)), ("resnet18", (128, 160)), ("resnet_tiny", (464, 608))]
)
def test_the_size_of_the_prediction(encoder: str, positions: tuple[int, int]) -> None:
    """Check that images of 304 x 228 pixels give predictions of 160 x 128 positions, as in Laina et al."""
    inside: list[torch.Size] = []
    with torch.device("meta"):
        net = DepthNetwork(ResNet(encoder))
        net.prediction.register_forward_hook(lambda *args: inside.append(args[2].shape))
        assert net(torch.empty(2, 3, 228, 304)).shape == (2, 228, 304)
    assert inside == [(2, 1, *positions)]


def test_predictions_are_aligned_with_the_pixels() -> None:
    """Check that predictions are aligned with the image: the first value covers the first two pixels, and so on."""
    net = DepthNetwork(ResNet("resnet18")).eval()
    rising = torch.arange(160.0).expand(1, 1, 128, 160)
    net.prediction.register_forward_hook(lambda *_: rising)
    with torch.no_grad():
        depth = net(torch.zeros(1, 3, 228, 304))[0]
    pixels = torch.arange(304.0)
    torch.testing.assert_close(depth[100, 1:-1], pixels[1:-1] / 2 - 0.25)


def test_every_parameter_gets_a_gradient() -> None:
    """Check that every parameter gets a gradient."""
    net = DepthNetwork(ResNet("resnet_tiny"), filters=(8, 4))
    net(torch.rand(2, 3, 24, 20)).square().mean().backward()
    assert not [name for name, p in net.named_parameters() if p.grad is None or not p.grad.abs().sum()]
