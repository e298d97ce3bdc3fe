"""Check the RAFT paper's loss and its tangential gradient against their definitions, and the theorems based on them."""

import copy
import math
from collections.abc import Callable
from functools import partial

import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from torch import Tensor, nn

from harness.methods.ablations import keep_tangential_gradient
from harness.methods.byol import l2_normalize, regression_loss
from harness.methods.raft import align_loss


def draw(batch: int = 5, features: int = 4, seed: int = 0) -> list[Tensor]:
    """Return random predictions p1 and p2 and random targets z1 and z2, in float64."""
    generator = torch.Generator().manual_seed(seed)
    return list(torch.randn(4, batch, features, dtype=torch.float64, generator=generator))


@pytest.mark.parametrize("weight", [-1.0, 1.0, -0.1, 10.0])
def test_the_loss_equals_algorithm_1(weight: float) -> None:
    """Check the loss against the RAFT paper's Algorithm 1, image by image."""
    views = draw()

    def distance(a: list[float], b: list[float]) -> float:
        return sum((x / math.hypot(*a) - y / math.hypot(*b)) ** 2 for x, y in zip(a, b, strict=True))

    total = 0.0
    for p1, p2, z1, z2 in zip(*(view.tolist() for view in views), strict=True):
        total += distance(p1, p2) + weight / 2 * (distance(p1, z1) + distance(p2, z2))
    assert align_loss(*views, cross_model=weight).item() == pytest.approx(total / 5, abs=1e-12)


@given(st.integers(0, 10**6), st.floats(0.05, 20))
def test_the_loss_is_an_upper_bound_of_byols(seed: int, beta: float) -> None:
    """Check the RAFT paper's Theorem 4.1: half of BYOL's loss is at most (1 + 1 / beta) times the loss of BYOL'."""
    p1, p2, z1, z2 = draw(seed=seed)
    byol = (regression_loss(p1, z2) + regression_loss(p2, z1)).item() / 2
    assert byol <= (1 + 1 / beta) * align_loss(p1, p2, z1, z2, cross_model=beta).item() + 1e-12


Loss = Callable[[Tensor, Tensor, Tensor, Tensor, float], Tensor]


def points(batch: int = 6, width: int = 4, seed: int = 0) -> tuple[Tensor, Tensor]:
    """Return two batches of random points that are not on the sphere, in float64."""
    generator = torch.Generator().manual_seed(seed)
    first, second = torch.randn(2, batch, width, dtype=torch.float64, generator=generator)
    return first, second


def test_the_projection_onto_the_sphere() -> None:
    """Check the projection onto the sphere, which leaves zero vectors zero."""
    x, _ = points()
    torch.testing.assert_close(l2_normalize(x), torch.nn.functional.normalize(x))
    assert torch.equal(l2_normalize(torch.zeros(2, 3)), torch.zeros(2, 3))


def test_the_tangential_gradient_equals_the_paper() -> None:
    """Check the tangential gradient against the gradient of |z - a x|^2 / a with a = stop_gradient(<z, x>)."""
    x, z = (l2_normalize(one) for one in points())
    x.requires_grad_()
    a = (x * z).sum(1, keepdim=True).detach()
    (papers,) = torch.autograd.grad(((z - a * x).square() / a).sum(), x)
    assert torch.equal(keep_tangential_gradient(x), x)
    (ours,) = torch.autograd.grad((z - keep_tangential_gradient(x)).square().sum(), x)
    (plain,) = torch.autograd.grad((z - x).square().sum(), x)
    torch.testing.assert_close(ours, papers, rtol=1e-12, atol=1e-12)
    torch.testing.assert_close((ours * x).sum(1), torch.zeros(6, dtype=torch.float64))
    assert not torch.allclose(plain, papers)


def test_normalised_losses_have_tangential_gradients() -> None:
    """Check that the gradient of a normalised loss is tangential to the sphere even if it is not projected.

    With normalised losses, the RAFT paper's variants with projected gradients (Tan) must therefore give the same
    results as the variants without.
    """
    x, z = points()
    x.requires_grad_()
    (plain,) = torch.autograd.grad((l2_normalize(x) - z).square().sum(), x)
    (projected,) = torch.autograd.grad((l2_normalize(keep_tangential_gradient(x)) - z).square().sum(), x)
    torch.testing.assert_close(projected, plain, rtol=0, atol=1e-13)


def on_the_sphere(p1: Tensor, p2: Tensor, z1: Tensor, z2: Tensor, cross_model: float) -> Tensor:
    """Return the loss of RAFT and BYOL' as runs compute it, from normalised predictions."""
    return align_loss(keep_tangential_gradient(p1), keep_tangential_gradient(p2), z1, z2, cross_model=cross_model)


def off_the_sphere(
    p1: Tensor, p2: Tensor, z1: Tensor, z2: Tensor, cross_model: float, project: Callable[[Tensor], Tensor]
) -> Tensor:
    """Return only the part of `align_loss` that depends on the target, for predictions that are not normalised."""
    pairs = ((project(p1), z1), (project(p2), z2))
    return cross_model / 2 * sum((p - z).square().sum(1).mean() for p, z in pairs)


def trained(sign: float, cross_model: float, loss: Loss) -> tuple[Tensor, Tensor]:
    """Train an encoder and the predictor `sign` * W for 20 updates, with a moving-average target; return both."""
    generator = torch.Generator().manual_seed(3)
    torch.manual_seed(3)
    encoder = nn.Sequential(nn.Linear(5, 8), nn.Tanh(), nn.Linear(8, 4)).double()
    W = nn.Parameter(sign * torch.randn(4, 4, dtype=torch.float64, generator=generator))
    teacher = copy.deepcopy(encoder)
    optimizer = torch.optim.SGD([*encoder.parameters(), W], lr=0.2)
    for _ in range(20):
        x1 = torch.randn(8, 5, dtype=torch.float64, generator=generator)
        x2 = x1 + 0.3 * torch.randn(8, 5, dtype=torch.float64, generator=generator)
        with torch.no_grad():
            z1 = l2_normalize(teacher(x1))
            z2 = l2_normalize(teacher(x2))
        optimizer.zero_grad()
        loss(l2_normalize(encoder(x1)) @ W.T, l2_normalize(encoder(x2)) @ W.T, z1, z2, cross_model).backward()
        optimizer.step()
        with torch.no_grad():
            for theirs, ours in zip(teacher.parameters(), encoder.parameters(), strict=True):
                theirs.lerp_(ours, 0.1)
    return torch.cat([p.detach().flatten() for p in encoder.parameters()]), W.detach()


@pytest.mark.parametrize("loss", [on_the_sphere, partial(off_the_sphere, project=keep_tangential_gradient)])
def test_raft_and_byol_prime_train_the_same_encoder(loss: Loss) -> None:
    """Check Theorem 5.1: RAFT and BYOL' train the same encoder if their predictors start with opposite signs.

    The trained predictors of RAFT and BYOL' (a variant of BYOL) also have opposite signs.
    """
    theta, W = trained(1.0, 1.0, loss)
    other, opposite = trained(-1.0, -1.0, loss)
    torch.testing.assert_close(other, theta, rtol=0, atol=1e-8)
    torch.testing.assert_close(opposite, -W, rtol=0, atol=1e-8)
    same_start, _ = trained(1.0, -1.0, loss)
    assert (same_start - theta).abs().max() > 1e-2
