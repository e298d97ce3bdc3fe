"""Check the encoders against torchvision's, and their sizes and costs."""

import math

import pytest
import torch
import torchvision
from scipy.stats import truncnorm
from torch import nn

from harness.models.initialisation import initialise_weights
from harness.models.norm import BatchNorm
from harness.models.pass_cost import count_multiply_adds
from harness.models.resnet import ResNet, build_convolution
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except


def adopting(encoder: str, theirs: nn.Module, norm: str = "batch") -> ResNet:
    """Return our encoder with torchvision's weights; all names and shapes must match."""
    state = {k: v.clone() for k, v in theirs.state_dict().items() if not k.startswith("fc.")}
    with torch.device("meta"):
        ours = ResNet(encoder, norm=norm)
    ours.load_state_dict({k: v for k, v in state.items() if not k.endswith("num_batches_tracked")}, assign=True)
    return ours.to(memory_format=torch.channels_last)


def assert_same_features(ours: nn.Module, theirs: nn.Module) -> None:
    """Check that our encoder and torchvision's compute the same features in float64."""
    theirs.fc = nn.Identity()
    x = torch.randn(2, 3, 65, 65, dtype=torch.float64)
    with torch.no_grad():
        torch.testing.assert_close(ours.double().eval()(x), theirs.double().eval()(x), rtol=1e-10, atol=1e-10)


@pytest.mark.parametrize(
    "encoder",
    soak_except(["resnet18", "resnet34", "resnet50", "resnet101", "resnet152"], "resnet18", "resnet50"),
)
def test_outputs_equal_torchvisions(encoder: str) -> None:
    """Check names, shapes and outputs against torchvision's ResNets."""
    theirs = torchvision.models.get_model(encoder, weights=None)
    with torch.no_grad():
        for name, buffer in theirs.named_buffers():  # random values, to test that buffers are copied
            if name.endswith("running_mean"):
                buffer.normal_(0, 0.1)
            elif name.endswith("running_var"):
                buffer.uniform_(0.8, 1.2)
    assert_same_features(adopting(encoder, theirs), theirs)


@pytest.mark.parametrize("encoder", soak_except(["resnet18", "resnet50"], "resnet18"))
def test_group_norm_equals_torchvisions_layers(encoder: str) -> None:
    theirs = torchvision.models.get_model(encoder, weights=None, norm_layer=lambda width: nn.GroupNorm(16, width))
    with torch.no_grad():
        for module in theirs.double().modules():
            if isinstance(module, nn.GroupNorm):
                module.weight.uniform_(0.5, 1.5)
                module.bias.normal_(0, 0.1)
        ours = adopting(encoder, theirs, "group")
        for module in theirs.modules():
            if isinstance(module, nn.Conv2d):
                flat = module.weight.flatten(1)
                centred = flat - flat.mean(1, keepdim=True)
                flat = centred / (centred.square().mean(1, keepdim=True) + 1e-4).sqrt()
                module.weight.copy_(flat.view_as(module.weight))
    assert_same_features(ours, theirs)


TABLE_9 = {  # millions of parameters, as printed in the paper
    ("resnet50", 1): 24,
    ("resnet101", 1): 43,
    ("resnet152", 1): 58,
    ("resnet200", 1): 63,
    ("resnet50", 2): 94,
    ("resnet101", 2): 170,
    ("resnet50", 3): 211,
    ("resnet152", 2): 232,
    ("resnet200", 2): 250,
    ("resnet50", 4): 375,
    ("resnet101", 3): 382,
    ("resnet152", 3): 522,
}


@pytest.mark.parametrize(
    ("encoder", "width"), soak_except(TABLE_9, ("resnet50", 4), ("resnet101", 1), ("resnet152", 3), ("resnet200", 2))
)
def test_the_numbers_of_parameters_are_those_of_the_paper(encoder: str, width: int) -> None:
    """Check the numbers of parameters in Table 9, which count the encoder without a classifier."""
    with torch.device("meta"):
        parameters = sum(parameter.numel() for parameter in ResNet(encoder, width).parameters())
    assert round(parameters / 1e6) == TABLE_9[encoder, width]


def test_both_norms_have_the_same_parameters_and_cost() -> None:
    with torch.device("meta"):
        batch = ResNet("resnet18", 2)
        group = ResNet("resnet18", 2, "group")
    batch_shapes = {name: p.shape for name, p in batch.named_parameters()}
    group_shapes = {name: p.shape for name, p in group.named_parameters()}
    assert batch_shapes == group_shapes
    assert count_multiply_adds(batch, (1, 3, 96, 96)) == count_multiply_adds(group, (1, 3, 96, 96))


def test_the_costs_are_the_known_ones() -> None:
    """Check the published costs at 224 pixels: 4.09e9 multiply-adds for ResNet-50, 1.81e9 for ResNet-18."""
    shape = (1, 3, 224, 224)
    with torch.device("meta"):
        assert count_multiply_adds(ResNet("resnet50"), shape) == pytest.approx(4.09e9, rel=1e-3)
        assert count_multiply_adds(ResNet("resnet18"), shape) == pytest.approx(1.81e9, rel=5e-3)


def test_costs_of_layers_that_were_counted_by_hand() -> None:
    """Check `count_multiply_adds` against a count by hand, and that it does not change the network."""
    net = nn.Sequential(nn.Conv2d(4, 6, 3, padding=1, groups=2), nn.Flatten(), nn.Linear(6 * 25, 7))
    assert count_multiply_adds(net, (2, 4, 5, 5)) == 2 * (6 * 25 * 2 * 9 + 150 * 7)
    assert net.training
    assert net[2].weight.device.type == "cpu"


@pytest.mark.slow
def test_the_stem_for_cifar_equals_the_usual_change_of_torchvisions() -> None:
    """Check `resnet18_cifar` against torchvision's ResNet-18 with a 3x3 convolution of stride 1 and no max-pool."""
    theirs = torchvision.models.resnet18(weights=None)
    theirs.conv1 = nn.Conv2d(3, 64, 3, 1, 1, bias=False)
    theirs.maxpool = nn.Identity()  # type: ignore[assignment]
    assert_same_features(adopting("resnet18_cifar", theirs), theirs)


@pytest.mark.parametrize(
    "encoder", soak_except(["resnet_tiny", "resnet18", "resnet18_cifar", "resnet50"], "resnet_tiny", "resnet18")
)
def test_the_maps_average_to_the_representation(encoder: str) -> None:
    net = ResNet(encoder).eval()
    x = torch.randn(1, 3, 2 * net.stride, 3 * net.stride)
    with torch.no_grad():
        last = net.maps(x, net.stages)
        before = net.maps(x, net.stages[:-1])
        torch.testing.assert_close(last.mean((2, 3)), net(x))
        torch.testing.assert_close(net.get_submodule(net.stages[-1])(before), last)
    assert last.shape == (1, net.features, 2, 3)
    assert before.shape == (1, net.features // 2, 4, 6)


def test_the_initial_weights_are_those_of_haiku() -> None:
    """Check Haiku's initial weights: truncated normal of scale 1 / sqrt(fan_in), gamma 1, beta 0."""
    net = ResNet("resnet18")
    weight = net.layer4[0].conv2.weight
    scale = 1 / math.sqrt(512 * 9)
    assert weight.abs().max() <= 2 * scale
    assert weight.std().item() == pytest.approx(0.8796 * scale, rel=0.01)
    for module in net.modules():
        if isinstance(module, BatchNorm):
            assert torch.equal(module.weight, torch.ones_like(module.weight))
            assert torch.equal(module.bias, torch.zeros_like(module.bias))


def test_an_unknown_encoder_is_refused_with_the_known_names() -> None:
    """Check that the error for an unknown encoder lists the available encoders."""
    with raises_naming(ValueError, "resnet35", "resnet18", "resnet200"):
        ResNet("resnet35")


@pytest.mark.parametrize(("height", "width", "stride"), [(2, 2, 1), (1, 3, 1), (4, 4, 2), (5, 6, 2)])
def test_a_convolution_as_a_matrix_product(height: int, width: int, stride: int) -> None:
    """Check that the faster way to train wide convolutions on small maps gives torch's outputs and gradients."""
    layer = build_convolution(5, 512, 3, stride, norm="batch").double()
    x = torch.randn(3, 5, height, width, dtype=torch.float64, requires_grad=True)
    ours = layer(x)
    theirs = nn.functional.conv2d(x, layer.weight, None, stride, 1)
    assert type(ours.grad_fn) is not type(theirs.grad_fn)
    assert ours.is_contiguous(memory_format=torch.channels_last)
    found, expected = ((y, *torch.autograd.grad(y.square().sum(), (x, layer.weight))) for y in (ours, theirs))
    torch.testing.assert_close(found, expected, rtol=1e-12, atol=1e-11)


def test_initial_weights_do_not_depend_on_the_version_of_torch(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that each weight is SciPy's quantile of one uniform number, however torch draws a truncated normal."""
    monkeypatch.setattr(nn.init, "trunc_normal_", lambda weight, std, **_bounds: nn.init.normal_(weight, std=std))
    layer = nn.Linear(100, 30)
    torch.manual_seed(0)
    uniform = torch.rand(30, 100)
    torch.manual_seed(0)
    initialise_weights(layer)
    expected = torch.from_numpy(truncnorm.ppf(uniform.double().numpy(), -2, 2, scale=0.1))
    torch.testing.assert_close(layer.weight.detach().double(), expected, rtol=0, atol=1e-6)
