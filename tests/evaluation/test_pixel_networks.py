"""Check the networks for segmentation and depth: strides, dilations, up-convolutions, and the position of outputs."""

import copy
from itertools import pairwise

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.evaluation.depth.network import DepthNetwork, UpProjection, build_up_convolution
from harness.evaluation.segmentation.network import FCN, dilate_last_stage
from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, build_imported_encoder
from harness.models.resnet import ResNet


def hooked(net: FCN) -> list[Tensor]:
    """Return a list that receives the coarse logits of the next forward pass."""
    coarse: list[Tensor] = []
    net.classifier.register_forward_hook(lambda *args: coarse.append(args[2]))
    return coarse


@pytest.mark.parametrize(("encoder", "stride"), [("resnet50", 16), ("resnet18", 16), ("resnet_tiny", 4)])
def test_the_total_stride_is_half_that_of_the_encoder(encoder: str, stride: int) -> None:
    with torch.device("meta"):
        plain = ResNet(encoder)
        assert plain.stride == 2 * stride
        net = FCN(plain, 21)
        coarse = hooked(net)
        assert net(torch.empty(2, 3, 513, 385)).shape == (2, 21, 513, 385)
    assert coarse[0].shape == (2, 21, 512 // stride + 1, 384 // stride + 1)


def test_the_dilations_are_those_of_the_paper() -> None:
    """Check that dilations are 2 in the 3x3 convolutions of conv5, 6 in the head, and 1 elsewhere."""
    with torch.device("meta"):
        net = FCN(ResNet("resnet50"), 21)
    found = {name: layer for name, layer in net.named_modules() if isinstance(layer, nn.Conv2d)}
    dilated = {name: layer.dilation[0] for name, layer in found.items() if layer.dilation != (1, 1)}
    assert dilated == {**{f"encoder.layer4.{i}.conv2": 2 for i in range(3)}, "head.0": 6, "head.3": 6}
    assert all(layer.padding == layer.dilation for name, layer in found.items() if name in dilated)
    assert [found[name].stride for name in ("encoder.layer4.0.conv2", "encoder.layer4.0.downsample.0")] == [(1, 1)] * 2
    assert found["encoder.layer3.0.conv2"].stride == (2, 2)
    assert [found[f"head.{i}"].weight.shape for i in (0, 3)] == [(256, 2048, 3, 3), (256, 256, 3, 3)]


def test_the_number_of_parameters_of_the_fcn() -> None:
    with torch.device("meta"):
        encoder = ResNet("resnet50")
        names = [f"encoder.{name}" for name in encoder.state_dict()]
        net = FCN(encoder, 21)
    assert sum(p.numel() for p in encoder.parameters()) == 23_508_032
    weights = 9 * 256 * (2048 + 256)
    norms = 2 * 2 * 256
    classifier = 21 * (256 + 1)
    total = sum(p.numel() for p in net.parameters())
    assert total == 23_508_032 + weights + norms + classifier == 28_822_869
    assert [name for name in net.state_dict() if name.startswith("encoder.")] == names


@pytest.mark.parametrize("padding", ["torch", "same"])
def test_dilated_convolutions_equal_larger_ones_with_zeros(padding: str) -> None:
    """Check that dilated 3x3 kernels give the same result as 5x5 kernels with zeros between the weights."""
    encoder = (
        ResNet("resnet_tiny").double()
        if padding == "torch"
        else build_imported_encoder("resnet_tiny", 1, DEEPMIND_CONVENTIONS).double()
    )
    stage = encoder.get_submodule("layer3").eval()
    convolutions = [copy.deepcopy(stage[0].conv1).weight, copy.deepcopy(stage[0].conv2).weight]
    dilate_last_stage(stage, 2)
    x = torch.randn(2, 32, 8, 7, dtype=torch.float64)
    spread = []
    for weight in convolutions:
        kernel = weight.new_zeros(*weight.shape[:2], 5, 5)
        kernel[..., ::2, ::2] = weight
        spread.append(kernel)
    block = stage[0]
    y = block.bn2(F.conv2d(F.relu(block.bn1(F.conv2d(x, spread[0], padding=2))), spread[1], padding=2))
    shortcut = block.downsample[1](F.conv2d(x, block.downsample[0].weight))
    torch.testing.assert_close(stage(x), F.relu(y + shortcut), rtol=1e-12, atol=1e-12)


def test_logits_are_enlarged_bilinearly() -> None:
    """Check that the coarse logits are enlarged bilinearly to the size of the image, and not shifted."""
    net = FCN(ResNet("resnet_tiny"), 5).double().eval()
    coarse = hooked(net)
    logits = net(torch.randn(1, 3, 33, 25, dtype=torch.float64))
    torch.testing.assert_close(logits[..., ::4, ::4], coarse[0])
    torch.testing.assert_close(logits[..., 2::4, ::4], (coarse[0][..., 1:, :] + coarse[0][..., :-1, :]) / 2)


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
    layer = build_up_convolution(3, 4)
    kernel = layer.weight.transpose(0, 1).flip(2, 3)
    x = torch.randn(2, 3, 5, 4)
    torch.testing.assert_close(layer(x), unpooled(x, kernel), rtol=1e-13, atol=1e-13)
    torch.testing.assert_close(layer(x), interleaved(x, kernel), rtol=1e-13, atol=1e-13)


def test_an_up_projection_equals_its_layers(float64: None) -> None:
    block = UpProjection(3, 4).eval()
    for norm in (block.norm1, block.norm2, block.norm3):
        norm.running_mean.normal_()
        norm.running_var.uniform_(0.5, 2)
    x = torch.randn(2, 3, 5, 4)
    first, second = (unpooled(x, up.weight.transpose(0, 1).flip(2, 3)) for up in (block.up, block.projection))
    y = F.conv2d(F.relu(block.norm1(first)), block.conv.weight, padding=1)
    torch.testing.assert_close(block(x), F.relu(block.norm2(y) + block.norm3(second)))


def test_the_scale_of_the_initial_weights() -> None:
    weight = build_up_convolution(8, 64).weight
    assert weight.shape == (8, 64, 5, 5)
    assert weight.std().item() == pytest.approx(0.8796 / (8 * 25) ** 0.5, rel=0.02)


def test_the_depth_network_has_63_million_parameters() -> None:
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


@pytest.mark.slow
def test_predictions_are_aligned_with_the_pixels() -> None:
    """Check that predictions are aligned with the image: the first value covers the first two pixels, and so on."""
    net = DepthNetwork(ResNet("resnet18")).eval()
    rising = torch.arange(160.0).expand(1, 1, 128, 160)
    net.prediction.register_forward_hook(lambda *_: rising)
    with torch.no_grad():
        depth = net(torch.zeros(1, 3, 228, 304))[0]
    pixels = torch.arange(304.0)
    torch.testing.assert_close(depth[100, 1:-1], pixels[1:-1] / 2 - 0.25)
