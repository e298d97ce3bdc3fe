"""Check LARS against updates of the released code, and for mistakes that other implementations make."""

import numpy as np
import pytest
import torch
from torch import nn

from harness.specs.optimizers import OptimizerSpec
from harness.training.lars import LARS
from harness.training.optimizers import build_optimizer
from tests.support import GOLDEN_FOLDER

GOLDEN = np.load(GOLDEN_FOLDER / "reference_lars.npz")


def build_lars(network: nn.Module, weight_decay: float, rate: float = 0.0) -> torch.optim.Optimizer:
    """Return LARS as a training builds it, with a learning rate for all groups."""
    spec = OptimizerSpec(name="lars", base_lr=1.0, weight_decay=weight_decay, momentum=0.9, trust_coefficient=1e-3)
    optimizer = build_optimizer(spec, network)
    for group in optimizer.param_groups:
        group["lr"] = rate
    return optimizer


def one_step(w: torch.Tensor, g: torch.Tensor, **options: float) -> torch.Tensor:
    """Return the weights of a single parameter after one LARS update with learning rate 1."""
    weight = nn.Parameter(w.clone())
    weight.grad = g.clone()
    LARS([weight], lr=1.0, **{"weight_decay": 0.0, **options}).step()
    return weight.detach()


def test_five_updates_equal_the_release() -> None:
    names = [key.split(":", 1)[1] for key in GOLDEN.files if key.startswith("lars_init:")]
    net = nn.ParameterList(torch.from_numpy(GOLDEN[f"lars_init:{name}"]).clone() for name in names)
    optimizer = build_lars(net, float(GOLDEN["lars_weight_decay"]))
    for step, lr in enumerate(GOLDEN["lars_lr"]):
        for name, weight in zip(names, net, strict=True):
            weight.grad = torch.from_numpy(GOLDEN[f"lars_grad{step}:{name}"]).clone()
        for group in optimizer.param_groups:
            group["lr"] = float(lr)
        optimizer.step()
        for name, weight in zip(names, net, strict=True):
            expected = torch.from_numpy(GOLDEN[f"lars_param{step}:{name}"])
            torch.testing.assert_close(weight.detach(), expected, rtol=1e-5, atol=1e-6, msg=f"{name}, {step}")


def test_the_learning_rate_is_adapted_without_weight_decay() -> None:
    """Check that LARS also adapts the rate at a weight decay of 0, as in Table 15b."""
    w = torch.randn(7, 5)
    g = torch.randn(7, 5)
    torch.testing.assert_close(one_step(w, g), w - 1e-3 * w.norm() / g.norm() * g)


def test_the_denominator_is_the_norm_of_the_sum() -> None:
    """Check that LARS divides by |g + wd w|, not by |g| + wd |w|."""
    w = torch.randn(7, 5)
    g = -0.4 * w + 0.01 * torch.randn(7, 5)
    u = g + 0.5 * w
    torch.testing.assert_close(one_step(w, g, weight_decay=0.5), w - 1e-3 * w.norm() / u.norm() * u)


@pytest.mark.parametrize(("weight", "gradient"), [(0.0, 1.0), (1.0, 0.0), (0.0, 0.0)])
def test_zero_norms_leave_the_update_unscaled(weight: float, gradient: float) -> None:
    w = torch.full((3, 2), weight)
    g = torch.full((3, 2), gradient)
    torch.testing.assert_close(one_step(w, g), w - g)


def test_gradients_are_not_changed() -> None:
    """Check that an update does not change the gradients, which may still be logged."""
    weight = nn.Parameter(torch.randn(4, 4))
    weight.grad = torch.randn(4, 4)
    before = weight.grad.clone()
    LARS([weight], lr=0.1, weight_decay=0.1).step()
    assert torch.equal(weight.grad, before)


@pytest.mark.parametrize(("lr", "layer_lr"), [(2.0, 0.1), (0.05, 0.05), (0.0, 0.0)])
def test_clipped_lars_takes_the_lower_of_two_learning_rates(lr: float, layer_lr: float) -> None:
    """With |w| = 5 and |g| = 2, the layer's own learning rate is 0.06 * 5 / (2 + 0.2 * 5) = 0.1."""
    w = torch.tensor([[3.0, 4.0]])
    g = torch.tensor([[0.0, -2.0]])
    weight = nn.Parameter(w.clone())
    weight.grad = g.clone()
    LARS([weight], lr=lr, weight_decay=0.2, trust=0.06, clip_lr=True).step()
    torch.testing.assert_close(weight.detach(), w - layer_lr * (g + 0.2 * w))


@pytest.mark.parametrize(("weight", "gradient"), [(0.0, 1.0), (1.0, 0.0), (0.0, 0.0)])
def test_clipped_lars_neither_scales_nor_decays_a_layer_with_a_zero_norm(weight: float, gradient: float) -> None:
    w = torch.full((3, 2), weight)
    g = torch.full((3, 2), gradient)
    torch.testing.assert_close(one_step(w, g, weight_decay=0.5, clip_lr=True), w - g)
