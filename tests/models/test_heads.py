"""Check projector, predictor and classifier: outputs against the released code, norms, and initial weights."""

from dataclasses import replace

import numpy as np
import pytest
import torch
import torchvision
from scipy.stats import ks_2samp
from torch import nn

from harness.methods.byol import TargetNetwork
from harness.models.heads import MLP, EncoderWithProjector, build_classifier, build_predictor, build_resnet
from harness.models.norm import BatchNorm, update_running_stats
from harness.specs.pretraining import ModelSpec
from tests.support import GOLDEN_FOLDER
from tests.support.tiers import soak_except

MODEL = ModelSpec(encoder="resnet_tiny", width=1, norm="batch", projector=(16, 8), predictor=(16, 8))


def build(model: ModelSpec) -> nn.ModuleList:
    """Return a predictor and an online network, always created with the same seed."""
    torch.manual_seed(5)
    head = build_predictor(model)
    return nn.ModuleList([head, EncoderWithProjector(model, build_resnet(model))])


@pytest.mark.parametrize("norm", ["group", "batch"])
def test_with_group_norm_images_do_not_affect_each_other(norm: str) -> None:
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


def test_a_projector_without_norm_and_with_a_bias_equals_two_linear_layers() -> None:
    model = replace(MODEL, projector_norm=False, head_bias=True, init="torchvision")
    predictor, online = build(model)
    plain = nn.Sequential(nn.Linear(64, 16), nn.ReLU(), nn.Linear(16, 8))
    plain.load_state_dict(online.projector.layers.state_dict())
    features = torch.randn(4, 64)
    torch.testing.assert_close(online.projector(features), plain(features))
    assert isinstance(predictor.layers[1], BatchNorm)
    assert predictor.layers[-1].bias.any()


def assert_same_distributions(ours: nn.Module, theirs: nn.Module) -> None:
    """Compare each parameter of `ours` with the parameter of the same name by the Kolmogorov-Smirnov test."""
    for name, parameter in ours.named_parameters():
        samples = [tensor.detach().flatten()[:5000] for tensor in (parameter, theirs.get_parameter(name))]
        assert ks_2samp(*samples, method="asymp").pvalue > 1e-5, name


@pytest.mark.slow
@pytest.mark.parametrize("encoder", ["resnet18", "resnet18_cifar"])
def test_resnets_can_start_like_torchvisions(encoder: str) -> None:
    torch.manual_seed(0)
    theirs = torchvision.models.resnet18()
    if encoder == "resnet18_cifar":
        theirs.conv1 = nn.Conv2d(3, 64, 3, padding=1, bias=False)
    assert_same_distributions(build_resnet(replace(MODEL, encoder=encoder, init="torchvision")), theirs)


def test_heads_can_start_like_pytorchs_linear_layers() -> None:
    model = replace(MODEL, projector=(256, 64), predictor=(256, 64), head_bias=True, init="torchvision")
    predictor, online = build(model)
    plain = nn.Sequential(nn.Linear(64, 256), nn.BatchNorm1d(256), nn.ReLU(), nn.Linear(256, 64))
    assert_same_distributions(predictor.layers, plain)
    assert_same_distributions(online.projector.layers, plain)
    assert_same_distributions(build_classifier(model, online.encoder, 256).classifier, plain[0])


def test_an_identity_predictor_starts_with_a_bias_of_zero() -> None:
    model = replace(MODEL, predictor=(8,), predictor_start="identity", head_bias=True, init="torchvision")
    x = torch.randn(4, 8)
    assert torch.equal(build_predictor(model)(x), x)


def test_predictor_starts_as_the_identity() -> None:
    head = build_predictor(replace(MODEL, predictor=(8,), predictor_start="identity"))
    x = torch.randn(4, 8)
    assert torch.equal(head(x), x)
    other = build_predictor(replace(MODEL, predictor=(8,)))
    assert not torch.equal(other(x), x)


@pytest.mark.parametrize("init", ["deepmind", "torchvision"])
def test_the_initial_scale_applies_to_weights_only(init: str) -> None:
    model = replace(MODEL, init=init)
    plain, scaled = (build(replace(model, initial_scale=factor)) for factor in (1.0, 0.5))
    after = torch.get_rng_state()
    build(model)
    assert torch.equal(torch.get_rng_state(), after)
    for (name, a), (_, b) in zip(plain.state_dict().items(), scaled.state_dict().items(), strict=True):
        assert torch.equal(b, 0.5 * a if a.ndim > 1 else a), name
    target = TargetNetwork(scaled[1]).network
    assert torch.equal(target.encoder.conv1.weight, 0.5 * plain[1].encoder.conv1.weight)


def test_a_classifier_starts_with_the_encoder_of_byol() -> None:
    torch.manual_seed(3)
    model = replace(MODEL, projector=(), predictor=None, initial_scale=0.5)
    network = build_classifier(model, build_resnet(model), 7)
    torch.manual_seed(3)
    model = replace(MODEL, initial_scale=0.5)
    online = EncoderWithProjector(model, build_resnet(model))
    for (name, a), b in zip(network.encoder.state_dict().items(), online.encoder.state_dict().values(), strict=True):
        assert torch.equal(a, b), name
    x = torch.randn(4, 3, 16, 16)
    y = network.encoder(x)
    layer = network.classifier
    torch.testing.assert_close(network(x), y @ layer.weight.T + layer.bias)
    assert layer.weight.shape == (7, 64)


def test_initial_networks_never_change() -> None:
    """Check that a seed gives the same initial networks as in earlier versions, by comparing sums of their weights."""
    torch.manual_seed(3)
    online = EncoderWithProjector(MODEL, build_resnet(MODEL))
    head = build_predictor(MODEL)
    sums = []
    for module in (online, head):
        magnitudes = [p.detach().double().abs().sum().item() for p in module.parameters()]
        sums.append(sum(magnitudes))
    assert sums == pytest.approx([3718.569261554512, 72.23600482055917], rel=1e-6)


def test_the_output_norm_applies_to_projections_only() -> None:
    head, network = build(replace(MODEL, output_norm=True))
    z = network(torch.randn(32, 3, 16, 16))[1]
    torch.testing.assert_close(z.mean(0), torch.zeros(8), rtol=0, atol=1e-5)
    assert isinstance(network.projector.layers[-1], BatchNorm)
    assert isinstance(head.layers[-1], nn.Linear)


@pytest.mark.slow
@pytest.mark.parametrize("encoder", soak_except(["resnet18", "resnet50"], "resnet18"))
def test_residuals_can_start_at_zero(encoder: str) -> None:
    """Check that `residual_scale: 0` zeroes the same scales as torchvision's `zero_init_residual`, and no others."""

    def zero_weights(network: nn.Module) -> set[str]:
        return {name for name, tensor in network.named_parameters() if name.endswith("weight") and not tensor.any()}

    expected = zero_weights(torchvision.models.get_model(encoder, zero_init_residual=True))
    model = replace(MODEL, encoder=encoder, residual_scale=0.0)
    assert len(expected) == {"resnet18": 8, "resnet50": 16}[encoder]
    assert zero_weights(EncoderWithProjector(model, build_resnet(model)).encoder) == expected
    assert zero_weights(build_classifier(model, build_resnet(model), 10).encoder) == expected


GOLDEN = np.load(GOLDEN_FOLDER / "reference_mlp.npz")


def parameter(name: str) -> torch.Tensor:
    """Return a parameter of the released network as a vector or matrix."""
    return torch.from_numpy(GOLDEN[f"mlp_param:projector.{name}"]).clone()


def test_outputs_and_statistics_equal_the_release() -> None:
    mlp = MLP(20, (32, 12))
    first, norm, _, last = mlp.layers
    first.load_state_dict({"weight": parameter("linear:w").T, "bias": parameter("linear:b")})
    last.load_state_dict({"weight": parameter("linear_1:w").T})
    with torch.no_grad():
        norm.weight.copy_(parameter("batch_norm:scale")[0])
        norm.bias.copy_(parameter("batch_norm:offset")[0])
        norm.momentum = 1.0  # after one update, Haiku's corrected averages equal the statistics of the batch
        x = torch.from_numpy(GOLDEN["mlp_in"])
        trained = torch.from_numpy(GOLDEN["mlp_out_train"])
        torch.testing.assert_close(mlp(x), trained, rtol=1e-4, atol=1e-5)
        update_running_stats([mlp])
        for ours, theirs in ((norm.running_mean, "mean_ema"), (norm.running_var, "var_ema")):
            average = torch.from_numpy(GOLDEN[f"mlp_state:projector.batch_norm.~.{theirs}:average"])[0]
            torch.testing.assert_close(ours, average, rtol=1e-5, atol=1e-6)
        evaluated = torch.from_numpy(GOLDEN["mlp_out_eval_after_one_update"])
        torch.testing.assert_close(mlp.eval()(x), evaluated, rtol=1e-4, atol=1e-5)


def test_the_last_layer_has_neither_bias_nor_batch_norm() -> None:
    """Check that the last layer of a projector has neither bias nor batch norm, whatever the depth (Table 14a)."""
    for widths in ((3,), (8, 3), (8, 7, 3)):
        mlp = MLP(5, widths)
        linear = [m for m in mlp.modules() if isinstance(m, nn.Linear)]
        assert tuple(layer.out_features for layer in linear) == widths
        assert [layer.bias is not None for layer in linear] == [True] * (len(widths) - 1) + [False]
        assert sum(isinstance(m, BatchNorm) for m in mlp.modules()) == len(widths) - 1
        assert isinstance(mlp.layers[-1], nn.Linear)
        assert mlp(torch.randn(4, 5)).shape == (4, 3)


def test_the_last_layer_of_simclr_has_a_batch_norm() -> None:
    mlp = MLP(5, (8, 3), output_norm=True)
    last, norm = mlp.layers[-2:]
    assert isinstance(last, nn.Linear)
    assert isinstance(norm, BatchNorm)
    assert last.bias is None
    assert norm.bias is None
    y = mlp(torch.randn(64, 5))
    torch.testing.assert_close(y.mean(0), torch.zeros(3), rtol=0, atol=1e-5)
    torch.testing.assert_close(y.var(0, correction=0), torch.ones(3), rtol=0, atol=1e-3)


def test_with_group_norm_linear_layers_are_standardised() -> None:
    """Compare with torch's layer norm of each row of weights, with the epsilon of Richemond et al."""
    mlp = MLP(5, (32, 16), norm="group").double()
    x = torch.randn(6, 5, dtype=torch.float64)
    first, norm, _, last = mlp.layers
    w1, w2 = (torch.layer_norm(layer.weight, [layer.in_features], eps=1e-4) for layer in (first, last))
    torch.testing.assert_close(mlp(x), norm(x @ w1.T + first.bias).relu() @ w2.T)
