"""Check the common loss of BYOL and SimCLR against the released code, a double loop, and both original losses."""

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
