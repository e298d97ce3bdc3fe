"""Check the four kinds of target network: which parameters are copied or updated, and where gradients flow."""

from __future__ import annotations

import copy
from dataclasses import replace

import pytest
import torch
from torch import nn

from harness.models.heads import EncoderWithProjector, Target, build_classifier, build_predictor
from harness.models.norm import BatchNorm, find_batch_norms, update_running_stats
from harness.specs.pretraining import ModelSpec

MODEL = ModelSpec(encoder="resnet_tiny", width=1, norm="batch", projector=(16, 8), predictor=(16, 8))


@pytest.fixture
def online() -> EncoderWithProjector:
    """Return a small online network, identical in every test."""
    torch.manual_seed(0)
    return EncoderWithProjector(MODEL)


@pytest.fixture
def views() -> list[torch.Tensor]:
    """Return two views of four images."""
    torch.manual_seed(1)
    return [torch.randn(4, 3, 16, 16) for _ in range(2)]


def move(network: EncoderWithProjector) -> None:
    """Change all parameters, as an optimizer's update would."""
    with torch.no_grad():
        for p in network.parameters():
            p.add_(torch.randn_like(p))


@pytest.mark.parametrize("mode", ["ema", "constant"])
def test_a_target_starts_as_a_separate_copy(mode: str, online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check that the target network starts as a copy that shares no tensors, and uses batch statistics."""
    target = Target(online, mode)
    projections = [online(view)[1] for view in views]
    for got, want in zip(target.project(views, projections), projections, strict=True):
        assert torch.equal(got, want.detach())
    pointers = {t.data_ptr() for t in online.state_dict().values()}
    assert pointers.isdisjoint(t.data_ptr() for t in target.state_dict().values())


@pytest.mark.parametrize("mode", ["ema", "constant", "stop_gradient"])
def test_no_gradient_reaches_the_target(mode: str, online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check that no gradient reaches the target network, or flows through it to the online network."""
    target = Target(online, mode)
    projections = [online(view)[1] for view in views]
    assert not any(t.requires_grad for t in target.project(views, projections))
    assert not any(p.requires_grad for p in target.parameters())


def test_online_target_keeps_its_gradient(online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check that SimCLR's gradient flows through both the predictions and the targets of the loss."""
    projections = [online(view)[1] for view in views]
    targets = Target(online, "online").project(views, projections)
    assert all(t is z for t, z in zip(targets, projections, strict=True))


def test_stop_gradient_equals_a_hard_copy(online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check that copying the online network to the target after every update (tau = 0) equals a stop-gradient."""
    hard, stopped = Target(online, "ema"), Target(online, "stop_gradient")
    move(online)
    hard.update(online, 0.0)
    projections = [online(view)[1] for view in views]
    pairs = zip(hard.project(views, projections), stopped.project(views, projections), strict=True)
    assert all(torch.equal(a, b) for a, b in pairs)


def test_ema_moves_parameters_by_its_formula(online: EncoderWithProjector) -> None:
    """Check that the target's parameters xi become tau xi + (1 - tau) theta, where theta are the online parameters."""
    target = Target(online, "ema")
    move(online)
    assert target.network is not None
    xi = copy.deepcopy(list(target.network.parameters()))
    theta = copy.deepcopy(list(online.parameters()))
    target.update(online, 0.9)
    for now, was, then in zip(target.network.parameters(), xi, theta, strict=True):
        torch.testing.assert_close(now, 0.9 * was + 0.1 * then)
    assert all(torch.equal(a, b) for a, b in zip(online.parameters(), theta, strict=True))
    kept = copy.deepcopy(list(target.network.parameters()))
    target.update(online, 1.0)
    assert all(torch.equal(a, b) for a, b in zip(target.network.parameters(), kept, strict=True))


def test_the_target_has_its_own_running_statistics(online: EncoderWithProjector, views: list[torch.Tensor]) -> None:
    """Check that the target's running statistics come from its own forward passes, not from the online network."""
    target = Target(online, "ema")
    online(views[0])
    update_running_stats([online])
    before = copy.deepcopy(list(target.buffers()))
    target.update(online, 0.5)
    assert all(torch.equal(a, b) for a, b in zip(target.buffers(), before, strict=True))
    target.project([views[0]], [])
    update_running_stats([target])
    assert all(torch.equal(a, b) for a, b in zip(target.buffers(), online.buffers(), strict=True))


def test_constant_target_never_moves(online: EncoderWithProjector) -> None:
    """Check that a constant target network (tau = 1 in Table 5a) keeps its initial weights."""
    target = Target(online, "constant")
    before = copy.deepcopy(target.state_dict())
    move(online)
    target.update(online, 0.0)
    assert all(torch.equal(v, before[k]) for k, v in target.state_dict().items())


@pytest.mark.parametrize("mode", ["stop_gradient", "online"])
def test_no_second_network_is_stored_without_a_target(mode: str, online: EncoderWithProjector) -> None:
    """Check that no target network is stored if the online network's own projections are the targets of the loss."""
    target = Target(online, mode)
    target.update(online, 0.5)
    assert target.state_dict() == {}


def test_copy_shares_the_process_group(online: EncoderWithProjector) -> None:
    """Check that the target network shares the online network's process group, which cannot be copied."""

    class Group:
        def __deepcopy__(self, memo: dict) -> Group:
            raise TypeError

    group = Group()
    for norm in find_batch_norms(online):
        norm.group = group
    assert all(norm.group is group for norm in find_batch_norms(Target(online, "ema")))


def test_predictor_maps_projections_to_projections() -> None:
    """Check that the output of the predictor has the size of a projection, and that a model may have no predictor."""
    head = build_predictor(MODEL)
    assert head is not None
    assert head(torch.randn(4, 8)).shape == (4, 8)
    assert (
        build_predictor(ModelSpec(encoder="resnet_tiny", width=1, norm="batch", projector=(8,), predictor=None)) is None
    )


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
    assert head is not None
    return nn.ModuleList([head, EncoderWithProjector(model)])


@pytest.mark.parametrize("norm", ["group", "batch"])
def test_with_group_norm_images_do_not_affect_each_other(norm: str) -> None:
    """Check that with group norm an image's prediction does not depend on the rest of the batch."""
    head, network = build(replace(MODEL, norm=norm, projector=(64, 32), predictor=(64, 32), output_norm=True)).double()
    x = torch.randn(4, 3, 16, 16, dtype=torch.float64)
    first = head(network(x)[1])[0]
    x[1:] = torch.randn(3, 3, 16, 16, dtype=torch.float64)
    distance = (head(network(x)[1])[0] - first).abs().max().item()
    assert distance < 1e-12 if norm == "group" else distance > 1e-3


def test_predictor_starts_as_the_identity() -> None:
    """Check that RAFT's predictor starts as the identity."""
    head = build_predictor(replace(MODEL, predictor=(8,), predictor_start="identity"))
    assert head is not None
    x = torch.randn(4, 8)
    assert torch.equal(head(x), x)
    other = build_predictor(replace(MODEL, predictor=(8,)))
    assert other is not None
    assert not torch.equal(other(x), x)


def test_the_initial_scale_applies_to_weights_only() -> None:
    """Check that the setting `initial_scale` multiplies only the weights of convolutions and linear layers."""
    plain, scaled = (build(replace(MODEL, initial_scale=factor)) for factor in (1.0, 0.5))
    after = torch.get_rng_state()
    build(MODEL)
    assert torch.equal(torch.get_rng_state(), after)
    for (name, a), (_, b) in zip(plain.state_dict().items(), scaled.state_dict().items(), strict=True):
        assert torch.equal(b, 0.5 * a if a.ndim > 1 else a), name
    target = Target(scaled[1], "ema").network
    assert target is not None
    assert torch.equal(target.encoder.conv1.weight, 0.5 * plain[1].encoder.conv1.weight)


def test_a_classifier_starts_with_the_encoder_of_byol() -> None:
    """Check that supervised training and BYOL start with the same encoder weights if they have the same seed."""
    torch.manual_seed(3)
    model = replace(MODEL, projector=(), predictor=None, initial_scale=0.5)
    network = build_classifier(model, 7)
    torch.manual_seed(3)
    online = EncoderWithProjector(replace(MODEL, initial_scale=0.5))
    for (name, a), b in zip(network.encoder.state_dict().items(), online.encoder.state_dict().values(), strict=True):
        assert torch.equal(a, b), name
    x = torch.randn(4, 3, 16, 16)
    y, layer = network.encoder(x), network.classifier
    torch.testing.assert_close(network(x), y @ layer.weight.T + layer.bias)
    assert layer.weight.shape == (7, 64)


def test_initial_networks_never_change() -> None:
    """Check that a seed gives the same initial networks as in earlier versions, by comparing sums of their weights."""
    torch.manual_seed(3)
    online, head = EncoderWithProjector(MODEL), build_predictor(MODEL)
    assert head is not None
    sums = [sum(p.detach().double().abs().sum().item() for p in module.parameters()) for module in (online, head)]
    assert sums == pytest.approx([3718.569261554512, 72.23600482055917], rel=1e-6)


def test_the_output_norm_applies_to_projections_only() -> None:
    """Check that the setting `output_norm` normalises projections, but not predictions."""
    head, network = build(replace(MODEL, output_norm=True))
    z = network(torch.randn(32, 3, 16, 16))[1]
    torch.testing.assert_close(z.mean(0), torch.zeros(8), rtol=0, atol=1e-5)
    assert isinstance(network.projector.layers[-1], BatchNorm)
    assert isinstance(head.layers[-1], nn.Linear)
