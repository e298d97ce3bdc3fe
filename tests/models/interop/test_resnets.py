"""Check that the architecture of a ResNet is found from its tensors, and that it can pad like TensorFlow's SAME."""

import pytest
import torch
import torchvision
from torch import Tensor, nn

from harness.models.interop.resnets import (
    ArchitectureMismatchError,
    ResNetShape,
    build_imported_encoder,
    infer_shape,
    match_resnet,
    use_same_padding,
)
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except


@pytest.mark.parametrize(
    ("encoder", "width"),
    [("resnet_tiny", 1), ("resnet18_cifar", 1), ("resnet50", 4), *soak_except([("resnet34", 2), ("resnet200", 2)])],
)
def test_depth_and_width_are_inferred_from_shapes(encoder: str, width: int) -> None:
    with torch.device("meta"):
        tensors = build_imported_encoder(encoder, width).state_dict()
        assert match_resnet(tensors)[:2] == (encoder, width)


def test_an_encoder_can_be_built_from_the_text_of_its_shape() -> None:
    shape = ResNetShape("basic", 16, ((1, 8), (2, 8), (1, 32), (3, 16)))
    assert str(shape) == "basic-16-1x8-2x8-1x32-3x16"
    net = build_imported_encoder(str(shape), 1)
    assert infer_shape(net.state_dict()) == shape
    assert net(torch.randn(2, 3, 33, 33)).shape == (2, net.features)
    assert net.features == 16


def changed(name: str, tensor: Tensor | None) -> dict[str, Tensor]:
    """Return the tensors of a ResNet-18, one of which is replaced, added or removed."""
    with torch.device("meta"):
        tensors = dict(build_imported_encoder("resnet18", 1).state_dict())
    if tensor is None:
        del tensors[name]
    else:
        tensors[name] = tensor
    return tensors


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "tensor", "named"),
    [
        ("layer2.0.conv2.weight", torch.zeros(128, 4, 3, 3), ["128x4x3x3", "128x128x3x3"]),
        ("layer4.1.bn2.bias", None, ["resnet18", 512]),
        ("bn1.running_var", torch.zeros(64).long(), [64, "int64", "float32"]),
        ("layer1.0.se.fc1.weight", torch.zeros(4, 64), ["4x64", "resnet18"]),
        ("conv1.weight", None, []),
        ("conv1.weight", torch.zeros(64), [64]),
        ("conv1.weight", torch.zeros(64, 3, 5, 5), ["64x3x5x5", "64x3x7x7"]),
        ("layer1.0.conv1.weight", None, []),
    ],
)
def test_the_first_wrong_tensor_is_named(name: str, tensor: Tensor | None, named: list) -> None:
    with raises_naming(ArchitectureMismatchError, name, *named):
        match_resnet(changed(name, tensor))


def test_a_fifth_stage_is_refused() -> None:
    with raises_naming(ArchitectureMismatchError, "layer5", 5, 4):
        match_resnet(changed("layer5.0.conv1.weight", torch.zeros(64, 3, 3, 3)))


@pytest.mark.slow
def test_wide_and_grouped_resnets_are_refused() -> None:
    for name, tensor in (("wide_resnet50_2", "layer1.0.conv3.weight"), ("resnext50_32x4d", "layer1.0.conv2.weight")):
        with torch.device("meta"):
            state = torchvision.models.get_model(name, weights=None).state_dict()
        with raises_naming(ArchitectureMismatchError, tensor, "x".join(map(str, state[tensor].shape))):
            match_resnet(state)


@pytest.mark.parametrize("shape", [(1 << 50, 0, 7, 7), (0, 3, 7, 7), (64, 3, 7)])
def test_a_first_convolution_without_weights_is_refused(shape: tuple[int, ...]) -> None:
    with raises_naming(ArchitectureMismatchError, "conv1.weight", "x".join(map(str, shape))):
        match_resnet({"conv1.weight": torch.empty(shape)})


@pytest.mark.parametrize("side", [7, 8, 9, 12])
@pytest.mark.parametrize("kernel", [3, 7])
def test_same_padding_by_brute_force(side: int, kernel: int) -> None:
    """Check TensorFlow's SAME padding: ceil(side / 2) windows, and any extra pixel of padding right and below."""
    conv = nn.Conv2d(1, 1, kernel, 2, kernel // 2, bias=False)
    x = torch.randn(1, 1, side, side + 1)
    weight = conv.weight.detach().clone()
    use_same_padding(conv)
    rows = -(-side // 2)
    columns = -(-(side + 1) // 2)
    before = [max((n - 1) * 2 + kernel - s, 0) // 2 for n, s in ((rows, side), (columns, side + 1))]
    canvas = torch.zeros(side + 2 * kernel, side + 1 + 2 * kernel)
    canvas[before[0] : before[0] + side, before[1] : before[1] + side + 1] = x[0, 0]
    got = conv(x)[0, 0]
    assert got.shape == (rows, columns)
    for i in range(rows):
        for j in range(columns):
            window = canvas[2 * i : 2 * i + kernel, 2 * j : 2 * j + kernel]
            torch.testing.assert_close(got[i, j], (window * weight[0, 0]).sum())
