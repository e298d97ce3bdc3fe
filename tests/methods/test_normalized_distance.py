"""Check the normalisations of Table 20 against their formulas in Appendix G.6 of the BYOL paper."""

from __future__ import annotations

from typing import Literal

import numpy as np
import pytest
import torch

from harness.methods.ablations import VARIANCE_EPSILON, distance_loss
from tests.support.batch_slices import slice_for_ranks

Normalization = Literal["layer", "batch", "none"]
NORMALIZATIONS = ("layer", "batch", "none")


def draw(batch: int = 6, features: int = 5) -> list[torch.Tensor]:
    """Return random predictions p1 and p2 and random targets z1 and z2, with different means and scales."""
    generator = torch.Generator().manual_seed(0)
    views = torch.randn(4, batch, features, dtype=torch.float64, generator=generator)
    return [3 * (k + 1) * view + k for k, view in enumerate(views)]


def paper(x: np.ndarray, normalization: str) -> np.ndarray:
    """Compute the normalisation of Appendix G.6 with loops over the indices, with our epsilon added to the variance."""
    if normalization == "none":
        return x
    batch, d = x.shape
    y = np.empty_like(x)
    for i in range(batch):
        for j in range(d):
            over = x[i] if normalization == "layer" else x[:, j]
            variance = sum(v**2 for v in over) / len(over) - over.mean() ** 2
            y[i, j] = (x[i, j] - over.mean()) / np.sqrt((variance + VARIANCE_EPSILON) * d)
    return y


@pytest.mark.parametrize("normalization", NORMALIZATIONS)
def test_the_normalisations_equal_the_paper(normalization: Normalization) -> None:
    """Check the normalisations against the paper's formulas, with their axes, biased variances and factor sqrt(d)."""
    views = draw()
    p1, p2, z1, z2 = (paper(view.numpy(), normalization) for view in views)
    expected = ((p1 - z2) ** 2).sum(1).mean() + ((p2 - z1) ** 2).sum(1).mean()
    loss = distance_loss(*views, normalization=normalization, gather=lambda x: x)
    assert loss.item() == pytest.approx(expected, rel=1e-12)


@pytest.mark.parametrize("normalization", NORMALIZATIONS)
def test_gradcheck(normalization: Normalization) -> None:
    """Check the gradients, which also flow through the mean and variance, against finite differences."""
    views = [view.requires_grad_() for view in draw(4, 3)]
    assert torch.autograd.gradcheck(
        lambda *v: distance_loss(*v, normalization=normalization, gather=lambda x: x), views
    )


@pytest.mark.parametrize("normalization", ["layer", "batch"])
def test_normalised_losses_ignore_scale_and_shift(normalization: Normalization) -> None:
    """Check that the normalised losses do not depend on scale and shift, while the plain loss does."""
    views = draw()

    def loss(factor: float, normalization: Normalization) -> float:
        return distance_loss(*(factor * (v + 7) for v in views), normalization=normalization, gather=lambda x: x).item()

    assert loss(1e3, normalization) == pytest.approx(loss(1, normalization), rel=1e-5)
    assert loss(1e3, "none") == pytest.approx(1e6 * loss(1, "none"))


@pytest.mark.parametrize("normalization", NORMALIZATIONS)
def test_loss_and_gradient_are_finite_for_constant_predictions(normalization: Normalization) -> None:
    """Check that loss and gradient are finite for constant predictions."""
    p = torch.full((4, 3), 2.0, requires_grad=True)
    z = torch.randn(4, 3)
    loss = distance_loss(p, p, z, z, normalization=normalization, gather=lambda x: x)
    loss.backward()
    assert loss.isfinite()
    assert p.grad is not None
    assert p.grad.isfinite().all()


def test_batch_statistics_must_be_gathered_from_all_ranks() -> None:
    """Check that the loss is wrong if each rank normalises with the batch statistics of its own images."""
    views = draw()
    parts = [part for part, _, _ in slice_for_ranks(views, 2)]
    own = [distance_loss(*part, normalization="batch", gather=lambda x: x).item() for part in parts]
    whole = distance_loss(*views, normalization="batch", gather=lambda x: x).item()
    assert abs(sum(own) / 2 - whole) > 1e-2
