"""Check the closed-form predictor against numpy's least squares."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.methods.ablations import fit_optimal_predictor, least_squares_prediction
from tests.support.batch_slices import slice_for_ranks


def draw(batch: int, width: int, rank: int | None = None, dtype: torch.dtype = torch.float32) -> tuple[Tensor, Tensor]:
    """Return online and target projections; the matrix of online projections has the given rank, up to rounding."""
    generator = torch.Generator().manual_seed(0)
    z = torch.randn(batch, rank or width, dtype=torch.float64, generator=generator)
    if rank is not None:
        z = z @ torch.randn(rank, width, dtype=torch.float64, generator=generator)
    return z.to(dtype), torch.randn(batch, width, dtype=torch.float64, generator=generator).to(dtype)


@pytest.mark.parametrize(("batch", "width", "rank"), [(4096, 16, None), (64, 16, None), (4096, 16, 3), (8, 16, None)])
def test_the_solution_equals_numpys(batch: int, width: int, rank: int | None) -> None:
    """Check the fitted predictor for large batches, small batches, and projections that vary in only 3 dimensions."""
    z, target = draw(batch, width, rank)
    expected = np.linalg.lstsq(z.double().numpy(), target.double().numpy(), rcond=1e-5)[0]
    found = fit_optimal_predictor(z, target)
    assert found.dtype == torch.float32
    np.testing.assert_allclose(found.numpy(), expected, rtol=0, atol=1e-5)


def test_no_other_linear_predictor_is_better() -> None:
    """Check that the fitted predictor is the best linear one: its error is orthogonal to the online projections."""
    z, target = draw(256, 16, dtype=torch.float64)
    residual = target - least_squares_prediction(z, target, gather=lambda x: x)
    torch.testing.assert_close(z.T @ residual, torch.zeros(16, 16, dtype=torch.float64), rtol=0, atol=1e-10)


def test_the_solution_is_finite_after_a_collapse() -> None:
    """Check that the predictions are finite if all projections are equal or zero."""
    _, target = draw(64, 16)
    for value in (0.0, 1e-3, 5.0):
        z = torch.full((64, 16), value)
        prediction = least_squares_prediction(z, target, gather=lambda x: x)
        wanted = target.mean(0).expand_as(target) if value else torch.zeros_like(target)
        torch.testing.assert_close(prediction, wanted, rtol=0, atol=1e-5)


@pytest.mark.parametrize("value", [float("nan"), float("inf")])
def test_projections_that_are_not_finite_give_such_predictions(value: float) -> None:
    """Check that NaN or infinity in the projections also appears in the predictions, and causes no solver error."""
    z, target = draw(64, 4)
    z[3, 1] = value
    assert not least_squares_prediction(z, target, gather=lambda x: x).isfinite().all()


def test_the_gradient_treats_the_solution_as_a_constant() -> None:
    """Check that the gradient treats the fitted predictor as a constant, and that the target gets no gradient."""
    z, target = (one.requires_grad_() for one in draw(32, 4, dtype=torch.float64))
    weights = torch.randn(32, 4, dtype=torch.float64)
    prediction = least_squares_prediction(z, target, gather=lambda x: x)
    got_z, got_target = torch.autograd.grad((prediction * weights).sum(), (z, target), allow_unused=True)
    torch.testing.assert_close(got_z, weights @ fit_optimal_predictor(z, target).T)
    assert got_target is None


def test_two_ranks_use_one_solution() -> None:
    """Check that two processes fit a single predictor to the projections of the whole batch."""
    whole = list(draw(32, 4, dtype=torch.float64))
    parts = [least_squares_prediction(*part, gather=gather) for part, gather, _ in slice_for_ranks(whole, 2)]
    torch.testing.assert_close(torch.cat(parts), least_squares_prediction(*whole, gather=lambda x: x))


@pytest.mark.parametrize("rank", [None, 3])
def test_rounding_errors_hardly_change_the_prediction(rank: int | None) -> None:
    """Check that rounding errors of the inputs change the prediction by at most 1e-4."""
    z, target = draw(4096, 16, rank)
    noise = torch.randn(z.shape, generator=torch.Generator().manual_seed(1)) * z.abs() * torch.finfo(z.dtype).eps
    here, there = (least_squares_prediction(one, target, gather=lambda x: x) for one in (z, z + noise))
    assert not torch.equal(z, z + noise)
    torch.testing.assert_close(there, here, rtol=0, atol=1e-4)


@pytest.mark.gpu
@pytest.mark.parametrize("rank", [None, 3])
def test_gpu_equals_cpu(rank: int | None) -> None:
    """Check that CPU and GPU give the same prediction."""
    z, target = draw(4096, 16, rank)
    here, there = (least_squares_prediction(z.to(d), target.to(d), gather=lambda x: x).cpu() for d in ("cpu", "cuda"))
    torch.testing.assert_close(there, here, rtol=0, atol=1e-4)
