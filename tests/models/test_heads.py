"""Check the networks around the encoder: their shapes, their norms and their initial weights."""

from __future__ import annotations

from dataclasses import replace

import pytest
import torch
import torchvision
from torch import nn

from harness.methods.byol import TargetNetwork
from harness.models.heads import EncoderWithProjector, build_classifier, build_predictor, build_resnet
from harness.models.norm import BatchNorm
from harness.specs.pretraining import ModelSpec

MODEL = ModelSpec(encoder="resnet_tiny", width=1, norm="batch", projector=(16, 8), predictor=(16, 8))


@pytest.fixture
def online() -> EncoderWithProjector:
    """Return a small online network, identical in every test."""
    torch.manual_seed(0)
    return EncoderWithProjector(MODEL, build_resnet(MODEL))


@pytest.fixture
def views() -> list[torch.Tensor]:
    """Return two views of four images."""
    torch.manual_seed(1)
    return [torch.randn(4, 3, 16, 16) for _ in range(2)]


def test_predictor_maps_projections_to_projections() -> None:
    """Check that the output of the predictor has the size of a projection."""
    head = build_predictor(MODEL)
    assert head(torch.randn(4, 8)).shape == (4, 8)


def test_network_returns_representation_and_projection(online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check the shapes of representation and projection, and that all batch norms are of our own class."""
    representation, projection = online(views[0])
    assert representation.shape == (4, online.encoder.features)
    assert projection.shape == (4, 8)
    names = {type(m).__name__ for m in online.modules() if "Norm" in type(m).__name__}
    assert names == {BatchNorm.__name__}


def build(model: ModelSpec) -> nn.ModuleList:
    """Return a predictor and an online network, always created with the same seed."""
    torch.manual_seed(5)
    head = build_predictor(model)
    return nn.ModuleList([head, EncoderWithProjector(model, build_resnet(model))])


@pytest.mark.parametrize("norm", ["group", "batch"])
def test_with_group_norm_images_do_not_affect_each_other(norm: str) -> None:
    """Check that with group norm an image's prediction does not depend on the rest of the batch."""
    head, network = build(replace(MODEL, norm=norm, projector=(64, 32), predictor=(64, 32), output_norm=True)).double()
    x = torch.randn(4, 3, 16, 16, dtype=torch.float64)
    first = head(network(x)[1])[0]
    x[1:] = torch.randn(3, 3, 16, 16, dtype=torch.float64)
    distance = (head(network(x)[1])[0] - first).abs().max().item()
    assert distance < 1e-12 if norm == "group" else distance > 1e-3


def test_a_predictor_without_norm_equals_two_plain_layers() -> None:
    head = build_predictor(replace(MODEL, predictor=(16, 8), predictor_norm=False))
    first, bias, last = head.parameters()
    projections = torch.randn(4, first.shape[1])
    torch.testing.assert_close(head(projections), (projections @ first.T + bias).relu() @ last.T)


def test_predictor_starts_as_the_identity() -> None:
    """Check that RAFT's predictor starts as the identity."""
    head = build_predictor(replace(MODEL, predictor=(8,), predictor_start="identity"))
    x = torch.randn(4, 8)
    assert torch.equal(head(x), x)
    other = build_predictor(replace(MODEL, predictor=(8,)))
    assert not torch.equal(other(x), x)


def test_the_initial_scale_applies_to_weights_only() -> None:
    """Check that the setting `initial_scale` multiplies only the weights of convolutions and linear layers."""
    plain, scaled = (build(replace(MODEL, initial_scale=factor)) for factor in (1.0, 0.5))
    after = torch.get_rng_state()
    build(MODEL)
    assert torch.equal(torch.get_rng_state(), after)
    for (name, a), (_, b) in zip(plain.state_dict().items(), scaled.state_dict().items(), strict=True):
        assert torch.equal(b, 0.5 * a if a.ndim > 1 else a), name
    target = TargetNetwork(scaled[1]).network
    assert torch.equal(target.encoder.conv1.weight, 0.5 * plain[1].encoder.conv1.weight)


def test_a_classifier_starts_with_the_encoder_of_byol() -> None:
    """Check that supervised training and BYOL start with the same encoder weights if they have the same seed."""
    torch.manual_seed(3)
    model = replace(MODEL, projector=(), predictor=None, initial_scale=0.5)
    network = build_classifier(model, build_resnet(model), 7)
    torch.manual_seed(3)
    model = replace(MODEL, initial_scale=0.5)
    online = EncoderWithProjector(model, build_resnet(model))
    for (name, a), b in zip(network.encoder.state_dict().items(), online.encoder.state_dict().values(), strict=True):
        assert torch.equal(a, b), name
    x = torch.randn(4, 3, 16, 16)
    y, layer = network.encoder(x), network.classifier
    torch.testing.assert_close(network(x), y @ layer.weight.T + layer.bias)
    assert layer.weight.shape == (7, 64)


def test_initial_networks_never_change() -> None:
    """Check that a seed gives the same initial networks as in earlier versions, by comparing sums of their weights."""
    torch.manual_seed(3)
    online, head = EncoderWithProjector(MODEL, build_resnet(MODEL)), build_predictor(MODEL)
    sums = [sum(p.detach().double().abs().sum().item() for p in module.parameters()) for module in (online, head)]
    assert sums == pytest.approx([3718.569261554512, 72.23600482055917], rel=1e-6)


def test_the_output_norm_applies_to_projections_only() -> None:
    """Check that the setting `output_norm` normalises projections, but not predictions."""
    head, network = build(replace(MODEL, output_norm=True))
    z = network(torch.randn(32, 3, 16, 16))[1]
    torch.testing.assert_close(z.mean(0), torch.zeros(8), rtol=0, atol=1e-5)
    assert isinstance(network.projector.layers[-1], BatchNorm)
    assert isinstance(head.layers[-1], nn.Linear)


@pytest.mark.parametrize("encoder", ["resnet18", "resnet50"])
def test_residuals_can_start_at_zero(encoder: str) -> None:
    """Check that `residual_scale: 0` zeroes the same scales as torchvision's `zero_init_residual`, and no others."""

    def zero_weights(network: nn.Module) -> set[str]:
        return {name for name, tensor in network.named_parameters() if name.endswith("weight") and not tensor.any()}

    expected = zero_weights(torchvision.models.get_model(encoder, zero_init_residual=True))
    model = replace(MODEL, encoder=encoder, residual_scale=0.0)
    assert len(expected) == {"resnet18": 8, "resnet50": 16}[encoder]
    assert zero_weights(EncoderWithProjector(model, build_resnet(model)).encoder) == expected
    assert zero_weights(build_classifier(model, build_resnet(model), 10).encoder) == expected
