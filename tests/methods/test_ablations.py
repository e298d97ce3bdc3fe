"""Check every objective on one rank and on two, Table 20's normalisations, and the closed-form predictor."""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from typing import Any, Literal

import numpy as np
import pytest
import torch
from sklearn.preprocessing import normalize
from torch import Tensor

from harness.methods.ablations import (
    VARIANCE_EPSILON,
    Ablation,
    distance_loss,
    fit_optimal_predictor,
    least_squares_prediction,
)
from harness.methods.base import gather_in_one_process
from harness.methods.byol import BYOL
from harness.methods.catalogue import build_method
from harness.models.heads import build_resnet
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.batch_slices import slice_for_ranks
from tests.support.runs import small_pretrainings
from tests.support.runs.small_pretrainings import initial_state, noise_views, pretrain_spec

DECLARED: dict[str, dict[str, Any]] = {
    "byol": {},
    "tan_byol": {"tangential": True},
    "contrastive": {"beta": 0.5, "temperature": 0.3},
    "nt_xent": {"beta": 1.0, "temperature": 0.1, "scaled": False},
    "layer": {"normalization": "layer"},
    "batch": {"normalization": "batch"},
    "none": {"normalization": "none"},
    "raft": {"name": "align", "cross_model": -1.0},
    "tan_byol_prime": {"name": "align", "cross_model": 1.0, "tangential": True},
}


@cache
def method_with(**changes: Any) -> Ablation:
    """Return the method for some changes to BYOL's objective; its target is not BYOL's, so it is an Ablation."""
    method = build_method(pretrain_spec({**small_pretrainings.STOP_GRADIENT, **changes}), classes=10)
    assert isinstance(method, Ablation)
    return method


def draw(batch: int = 6, features: int = 4) -> list[Tensor]:
    """Return random predictions p1 and p2 and random targets z1 and z2, in float64."""
    generator = torch.Generator().manual_seed(0)
    return list(torch.randn(4, batch, features, dtype=torch.float64, generator=generator))


def whole_loss(
    views: list[Tensor], gather: Callable[[Tensor], Tensor] = gather_in_one_process, offset: int = 0, **changes: Any
) -> Tensor:
    """Return the loss of one rank, which by default holds the whole batch."""
    method = method_with(**changes)
    method.gather, method.offset = gather, offset
    return method.compare(*views)


@pytest.mark.usefixtures("float64")
def test_an_ablation_without_changes_is_byol() -> None:
    spec = pretrain_spec(small_pretrainings.BYOL)
    byol = initial_state(spec)
    assert type(byol.method) is BYOL
    torch.manual_seed(spec.seed)
    ablation = TrainingState(
        Ablation(spec, build_resnet(spec.model)),
        spec.optimizer,
        byol.learning_rate,
        byol.total,
        spec.precision,
        byol.ranks,
    )
    for state in (byol, ablation):
        for step in range(3):
            train_step(state, [noise_views(8, step)])
    torch.testing.assert_close(ablation.method.state_dict(), byol.method.state_dict(), rtol=0, atol=0)
    assert ablation.method.metrics() == byol.method.metrics()


def test_the_unscaled_loss_is_nt_xent() -> None:
    """Check the unscaled loss, which is twice the mean NT-Xent over 2B views, against a double loop."""
    alpha = 0.1
    z1, z2, _, _ = draw()
    z = torch.nn.functional.normalize(torch.cat([z1, z2]))
    mean = 0.0
    for i in range(12):
        others = [j for j in range(12) if j != i]
        scores = {j: math.exp(float(z[i] @ z[j]) / alpha) for j in others}
        mean -= math.log(scores[(i + 6) % 12] / sum(scores.values())) / 12
    loss = whole_loss([z1, z2, z1, z2], beta=1.0, temperature=alpha, scaled=False)
    assert loss.item() == pytest.approx(2 * mean, abs=1e-12)


@pytest.mark.parametrize("declared", DECLARED)
def test_gradients_equal_finite_differences(declared: str) -> None:
    """Check the gradients of every objective against finite differences."""
    views = [view.requires_grad_() for view in draw(4, 3)]
    assert torch.autograd.gradcheck(lambda *v: whole_loss(list(v), **DECLARED[declared]), views)


@pytest.mark.parametrize("declared", DECLARED)
def test_two_ranks_equal_one_with_the_whole_batch(declared: str) -> None:
    whole = [view.requires_grad_() for view in draw()]
    expected = whole_loss(whole, **DECLARED[declared])
    losses = []
    for (p1, p2, z1, z2), gather, offset in slice_for_ranks(whole, 2):
        losses.append(whole_loss([p1, p2, z1, z2], gather, offset, **DECLARED[declared]))
    loss = torch.stack(losses).mean()
    torch.testing.assert_close(loss, expected)
    wanted = torch.autograd.grad(expected, whole)
    for got, want in zip(torch.autograd.grad(loss, whole), wanted, strict=True):
        torch.testing.assert_close(got, want)


def test_the_tangential_gradient_is_orthogonal_to_the_prediction() -> None:
    views = [view.requires_grad_() for view in draw()]
    plain, kept = (
        torch.autograd.grad(whole_loss(views, normalization="none", tangential=on), views[0])[0] for on in (False, True)
    )
    assert (plain * views[0]).sum(1).abs().max() > 0.1
    torch.testing.assert_close((kept * views[0]).sum(1), torch.zeros(6, dtype=torch.float64))


Normalization = Literal["layer", "batch", "none"]
NORMALIZATIONS = ("layer", "batch", "none")


def draw_shifted(batch: int = 6, features: int = 5) -> list[torch.Tensor]:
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
    views = draw_shifted()
    p1, p2, z1, z2 = (paper(view.numpy(), normalization) for view in views)
    expected = ((p1 - z2) ** 2).sum(1).mean() + ((p2 - z1) ** 2).sum(1).mean()
    loss = distance_loss(*views, normalization=normalization, gather=lambda x: x)
    assert loss.item() == pytest.approx(expected, rel=1e-12)


@pytest.mark.parametrize("normalization", NORMALIZATIONS)
def test_loss_and_gradient_are_finite_for_constant_predictions(normalization: Normalization) -> None:
    p = torch.full((4, 3), 2.0, requires_grad=True)
    z = torch.randn(4, 3)
    loss = distance_loss(p, p, z, z, normalization=normalization, gather=lambda x: x)
    loss.backward()
    assert loss.isfinite()
    assert p.grad is not None
    assert p.grad.isfinite().all()


def draw_projections(
    batch: int, width: int, rank: int | None = None, dtype: torch.dtype = torch.float32
) -> tuple[Tensor, Tensor]:
    """Return online and target projections; the matrix of online projections has the given rank, up to rounding."""
    generator = torch.Generator().manual_seed(0)
    z = torch.randn(batch, rank or width, dtype=torch.float64, generator=generator)
    if rank is not None:
        z = z @ torch.randn(rank, width, dtype=torch.float64, generator=generator)
    return z.to(dtype), torch.randn(batch, width, dtype=torch.float64, generator=generator).to(dtype)


@pytest.mark.parametrize(("batch", "width", "rank"), [(4096, 16, None), (64, 16, None), (4096, 16, 3), (8, 16, None)])
def test_the_solution_equals_numpys(batch: int, width: int, rank: int | None) -> None:
    """Check the fitted predictor for large batches, small batches, and projections that vary in only 3 dimensions."""
    z, target = draw_projections(batch, width, rank)
    expected = np.linalg.lstsq(z.double().numpy(), target.double().numpy(), rcond=1e-5)[0]
    found = fit_optimal_predictor(z, target)
    assert found.dtype == torch.float32
    np.testing.assert_allclose(found.numpy(), expected, rtol=0, atol=1e-5)


@pytest.mark.usefixtures("float64")
@pytest.mark.parametrize("fit", ["least_squares", "unit_least_squares"])
def test_the_loss_of_an_optimal_predictor_equals_numpys(fit: str) -> None:
    spec = small_pretrainings.mechanism_spec("least squares")
    method = build_method(replace(spec, objective=replace(spec.objective, predictor_fit=fit)), classes=10)
    views = noise_views(16)
    z1, z2 = (method.online(view)[1].detach().numpy() for view in views)
    if fit == "unit_least_squares":
        z1, z2 = normalize(z1), normalize(z2)
    expected = 0.0
    for z, target in ((z1, z2), (z2, z1)):
        prediction = z @ np.linalg.lstsq(z, target)[0]
        expected += np.square(normalize(prediction) - normalize(target)).sum(1).mean()
    assert method.loss(*views)[0].item() == pytest.approx(expected, rel=1e-8)


def test_the_solution_is_finite_after_a_collapse() -> None:
    """Check that the predictions are finite if all projections are equal or zero."""
    _, target = draw_projections(64, 16)
    for value in (0.0, 1e-3, 5.0):
        z = torch.full((64, 16), value)
        prediction = least_squares_prediction(z, target, gather=lambda x: x)
        wanted = target.mean(0).expand_as(target) if value else torch.zeros_like(target)
        torch.testing.assert_close(prediction, wanted, rtol=0, atol=1e-5)


@pytest.mark.parametrize("value", [float("nan"), float("inf")])
def test_projections_that_are_not_finite_give_such_predictions(value: float) -> None:
    """Check that NaN or infinity in the projections also appears in the predictions, and causes no solver error."""
    z, target = draw_projections(64, 4)
    z[3, 1] = value
    assert not least_squares_prediction(z, target, gather=lambda x: x).isfinite().all()


def test_the_gradient_treats_the_solution_as_a_constant() -> None:
    z, target = (one.requires_grad_() for one in draw_projections(32, 4, dtype=torch.float64))
    weights = torch.randn(32, 4, dtype=torch.float64)
    prediction = least_squares_prediction(z, target, gather=lambda x: x)
    got_z, got_target = torch.autograd.grad((prediction * weights).sum(), (z, target), allow_unused=True)
    torch.testing.assert_close(got_z, weights @ fit_optimal_predictor(z, target).T)
    assert got_target is None


def test_two_ranks_use_one_solution() -> None:
    """Check that two processes fit a single predictor to the projections of the whole batch."""
    whole = list(draw_projections(32, 4, dtype=torch.float64))
    parts = [least_squares_prediction(*part, gather=gather) for part, gather, _ in slice_for_ranks(whole, 2)]
    torch.testing.assert_close(torch.cat(parts), least_squares_prediction(*whole, gather=lambda x: x))


@pytest.mark.parametrize("rank", [None, 3])
def test_rounding_errors_hardly_change_the_prediction(rank: int | None) -> None:
    z, target = draw_projections(4096, 16, rank)
    noise = torch.randn(z.shape, generator=torch.Generator().manual_seed(1)) * z.abs() * torch.finfo(z.dtype).eps
    here, there = (least_squares_prediction(one, target, gather=lambda x: x) for one in (z, z + noise))
    assert not torch.equal(z, z + noise)
    torch.testing.assert_close(there, here, rtol=0, atol=1e-4)


@pytest.mark.gpu
@pytest.mark.parametrize("rank", [None, 3])
def test_gpu_equals_cpu(rank: int | None) -> None:
    """Check that CPU and GPU give the same prediction."""
    z, target = draw_projections(4096, 16, rank)
    here, there = (least_squares_prediction(z.to(d), target.to(d), gather=lambda x: x).cpu() for d in ("cpu", "cuda"))
    torch.testing.assert_close(there, here, rtol=0, atol=1e-4)
