"""Check the common loss of BYOL and SimCLR against the released code, a double loop, and both original losses."""

from __future__ import annotations

import math

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.methods.byol import regression_loss
from harness.methods.simclr import infonce_loss
from tests.support import GOLDEN_FOLDER

GOLDEN = np.load(GOLDEN_FOLDER / "reference_loss.npz")
Views = tuple[Tensor, Tensor, Tensor, Tensor]


def draw(batch: int = 5, features: int = 4, seed: int = 0) -> Views:
    """Return random predictions and targets of two views in float64."""
    generator = torch.Generator().manual_seed(seed)
    p1, p2, z1, z2 = torch.randn(4, batch, features, dtype=torch.float64, generator=generator)
    return p1, p2, z1, z2


def brute_force(views: Views, beta: float, alpha: float) -> float:
    """Return the loss by the formula in Section 5 of the BYOL paper, summed over i and j with plain Python numbers."""
    p1, p2, z1, z2 = (view.tolist() for view in views)

    def s(u: list[float], v: list[float]) -> float:
        dot = sum(a * b for a, b in zip(u, v, strict=True))
        return dot / math.sqrt(sum(a * a for a in u)) / math.sqrt(sum(b * b for b in v))

    size = len(p1)
    total = 0.0
    for p, same, other in ((p1, z1, z2), (p2, z2, z1)):
        for i in range(size):
            negatives = sum(math.exp(s(p[i], same[j]) / alpha) for j in range(size) if j != i)
            negatives += sum(math.exp(s(p[i], other[j]) / alpha) for j in range(size))
            total += 2 - 2 * s(p[i], other[i]) + beta * 2 * alpha * math.log(negatives)
    return total / size


def test_loss_and_gradients_equal_the_release() -> None:
    """Check that BYOL's loss sums both directions and averages over the batch, as in the released code."""
    p1, p2, z1, z2 = (
        torch.from_numpy(GOLDEN[f"loss_{side}_view{view}"]).clone()
        for side in ("prediction", "target")
        for view in (1, 2)
    )
    p1.requires_grad_()
    p2.requires_grad_()
    loss = regression_loss(p1, z2) + regression_loss(p2, z1)
    loss.backward()
    assert loss.item() == pytest.approx(float(GOLDEN["loss_value"]), abs=1e-5)
    torch.testing.assert_close(p1.grad, torch.from_numpy(GOLDEN["loss_grad_prediction_view1"]))
    torch.testing.assert_close(p2.grad, torch.from_numpy(GOLDEN["loss_grad_prediction_view2"]))


@pytest.mark.parametrize(("beta", "alpha"), [(0.0, 0.1), (0.3, 0.1), (1.0, 0.1), (1.0, 1.0), (2.0, 0.3)])
def test_the_loss_equals_a_double_loop(beta: float, alpha: float) -> None:
    """Check the loss against the formula in Section 5 of the BYOL paper, including which views are negatives."""
    views = draw()
    loss = infonce_loss(*views, beta=beta, temperature=alpha)
    assert loss.item() == pytest.approx(brute_force(views, beta, alpha), abs=1e-12)


def test_gradcheck() -> None:
    """Check the gradients of all inputs against finite differences."""
    views = tuple(view.requires_grad_() for view in draw(4, 3))
    assert torch.autograd.gradcheck(lambda *v: infonce_loss(*v, beta=0.7, temperature=0.2), views)


def test_the_loss_is_continuous_at_beta_0() -> None:
    """Check that the loss is continuous at beta = 0, where its gradient is BYOL's."""
    gradients = []
    for beta in (0.0, 1e-9):
        p1, p2, z1, z2 = draw()
        p1.requires_grad_()
        infonce_loss(p1, p2, z1, z2, beta=beta, temperature=0.1).backward()
        gradients.append(p1.grad)
    p1, _, _, z2 = draw()
    p1.requires_grad_()
    (2 - 2 * torch.cosine_similarity(p1, z2)).mean().backward()
    torch.testing.assert_close(gradients[0], p1.grad, rtol=0, atol=1e-6)
    torch.testing.assert_close(gradients[0], gradients[1], rtol=0, atol=1e-6)


def test_simclrs_loss_is_nt_xent_times_a_factor() -> None:
    """Check that SimCLR's loss (beta = 1) is 4 * temperature * NT-Xent + 4."""
    alpha = 0.1
    z1, z2, _, _ = draw(6, 4)
    z = torch.nn.functional.normalize(torch.cat([z1, z2]))
    total = 0.0
    for i in range(12):
        others = [j for j in range(12) if j != i]
        scores = {j: math.exp(float(z[i] @ z[j]) / alpha) for j in others}
        total -= math.log(scores[(i + 6) % 12] / sum(scores.values()))
    loss = infonce_loss(z1, z2, z1, z2, beta=1.0, temperature=alpha)
    assert loss.item() == pytest.approx(4 * alpha * total / 12 + 4, abs=1e-12)


@pytest.mark.parametrize("simclr", [True, False])
def test_two_ranks_equal_one_with_the_whole_batch(simclr: bool) -> None:
    """Check that if two ranks share their negatives, the mean of their losses is the loss of the whole batch."""
    whole = [view.requires_grad_() for view in draw(6, 4)]
    p1, p2, z1, z2 = whole[2:] + whole[2:] if simclr else whole
    expected = infonce_loss(p1, p2, z1, z2, beta=1.0, temperature=0.2)
    wanted = torch.autograd.grad(expected, whole, allow_unused=True)
    losses = []
    for start in (0, 3):
        part = [view[start : start + 3] for view in (p1, p2, z1, z2)]
        lookup = {id(part[2]): z1, id(part[3]): z2}
        losses.append(
            infonce_loss(
                *part,
                beta=1.0,
                temperature=0.2,
                gather=lambda z, lookup=lookup: lookup[id(z)],
                offset=start,
            )
        )
    loss = torch.stack(losses).mean()
    torch.testing.assert_close(loss, expected)
    for got, want in zip(torch.autograd.grad(loss, whole, allow_unused=True), wanted, strict=True):
        assert (got is None) == (want is None)
        if want is not None:
            torch.testing.assert_close(got, want)


def test_loss_and_gradient_are_finite_for_zero_vectors() -> None:
    """Check that loss and gradient are finite for zero vectors, as from a collapsed network."""
    p = torch.zeros(3, 4, requires_grad=True)
    z = torch.randn(3, 4)
    loss = infonce_loss(p, p, z, z, beta=1.0, temperature=0.1)
    loss.backward()
    assert loss.isfinite()
    assert p.grad is not None
    assert p.grad.isfinite().all()


def test_regression_loss_is_the_squared_distance_of_unit_vectors() -> None:
    """Check Equation 2: the regression loss is the squared distance between the vectors after scaling to length 1."""
    p, z, _, _ = draw()
    distance = torch.nn.functional.normalize(p) - torch.nn.functional.normalize(z)
    torch.testing.assert_close(regression_loss(p, z), distance.square().sum(1).mean())
