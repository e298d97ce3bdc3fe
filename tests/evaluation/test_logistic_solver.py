"""Test logistic regression and L-BFGS against scikit-learn, autograd and the conditions of a minimum."""

from __future__ import annotations

import warnings

import numpy as np
import pytest
import torch
from hypothesis import example, given, settings
from hypothesis import strategies as st
from torch import Tensor
from torch.nn import functional as F

from harness.evaluation.logistic.solver import (
    ConvexLoss,
    InverseHessian,
    LogisticFit,
    SigmoidLoss,
    SoftmaxLoss,
    fit_regularisation_path,
)
from tests.support.messages import raises_naming
from tests.support.sklearn_solver import fit_path_sklearn
from tests.support.tiers import soak_except

STRENGTHS = (1e3, 1.0, 1e-2, 1e-6)


def drawn(images: int, width: int, classes: int, seed: int = 0) -> tuple[Tensor, Tensor]:
    """Return features and labels of overlapping classes; the mean of the features is not 0, and every class occurs."""
    generator = torch.Generator().manual_seed(seed)
    labels = torch.arange(images) % classes
    centres = torch.randn(classes, width, dtype=torch.float64, generator=generator)
    noise = torch.randn(images, width, dtype=torch.float64, generator=generator)
    return 3 + 0.5 * centres[labels] + noise, labels


def flags_of(labels: Tensor, classes: int, seed: int = 0) -> Tensor:
    """Return a random flag for each image and class; the flag for the class in `labels` is always PRESENT."""
    generator = torch.Generator().manual_seed(seed)
    flags = torch.randint(-1, 2, (len(labels), classes), generator=generator, dtype=torch.int8)
    return flags.scatter(1, labels[:, None], 1)


def objective(features: Tensor, labels: Tensor, strength: float, weight: Tensor, bias: Tensor) -> Tensor:
    """Return the objective computed with torch's loss functions."""
    logits = features.double() @ weight.T + bias
    if labels.ndim == 1:
        loss = F.cross_entropy(logits, labels, reduction="sum")
    else:
        each = F.binary_cross_entropy_with_logits(logits, (labels == 1).double(), reduction="none")
        loss = each[labels != 0].sum()
    return loss + strength / 2 * weight.square().sum()


def gradients(features: Tensor, labels: Tensor, fit: LogisticFit) -> list[Tensor]:
    """Return the gradients of the weights and biases, computed by autograd."""
    parameters = [fit.weight.clone().requires_grad_(), fit.bias.clone().requires_grad_()]
    return list(torch.autograd.grad(objective(features, labels, fit.strength, *parameters), parameters))


@pytest.mark.parametrize(
    "kind", ["two classes", pytest.param("classes", marks=pytest.mark.soak), "flags", "few images"]
)
def test_the_fits_equal_scikit_learns(kind: str) -> None:
    classes = 2 if kind == "two classes" else 5
    features, labels = drawn(20 if kind == "few images" else 200, 30, classes)
    if kind == "flags":
        labels = flags_of(labels, classes)
    ours = fit_regularisation_path(features, labels, classes, STRENGTHS[:3], tolerance=1e-8)
    theirs = fit_path_sklearn(features, labels, classes, STRENGTHS[:3], tolerance=1e-9, iterations=10000)
    for one, other in zip(ours, theirs, strict=True):
        assert one.strength == other.strength
        assert one.converged
        assert one.objective == pytest.approx(other.objective, rel=1e-6)
        torch.testing.assert_close(one.weight, other.weight, rtol=0, atol=2e-3 * float(other.weight.abs().max()))
        logits = [features @ fit.weight.T + fit.bias for fit in (one, other)]
        chances = [torch.sigmoid(z) if kind == "flags" else z.softmax(1) for z in logits]
        torch.testing.assert_close(*chances, rtol=0, atol=1e-3)


@pytest.mark.parametrize("flags", [False, True])
def test_the_objective_is_the_loss_with_the_penalty(flags: bool) -> None:
    features, labels = drawn(100, 40, 4)
    labels = flags_of(labels, 4) if flags else labels
    ours, theirs = (solver(features, labels, 4, STRENGTHS) for solver in (fit_regularisation_path, fit_path_sklearn))
    for one, other in zip(ours, theirs, strict=True):
        for fit in (one, other):
            plain = float(objective(features, labels, fit.strength, fit.weight, fit.bias))
            assert fit.objective == pytest.approx(plain, rel=1e-7)
        assert one.objective <= other.objective * (1 + 1e-6)


@pytest.mark.parametrize("flags", [False, True])
def test_derivatives_equal_autograd(flags: bool) -> None:
    """Check the gradient and the second derivatives of both losses against autograd."""
    _, labels = drawn(40, 2, 5)
    loss: ConvexLoss = SigmoidLoss(flags_of(labels, 5)) if flags else SoftmaxLoss(labels, 5)
    generator = torch.Generator().manual_seed(1)
    logits, change = torch.randn(2, 40, 5, dtype=torch.float64, generator=generator)
    target = flags_of(labels, 5) if flags else labels
    identity = torch.eye(40, dtype=torch.float64)
    bias = torch.zeros(5, dtype=torch.float64)

    def value(z: Tensor) -> Tensor:
        return objective(identity, target, 0.0, z.T, bias)

    point = loss.evaluate_at(logits)
    assert point.value == pytest.approx(float(value(logits)))
    (residual,) = torch.autograd.grad(value(z := logits.clone().requires_grad_()), z)
    torch.testing.assert_close(point.residual, residual)
    hessian = torch.autograd.functional.hessian(value, logits).view(200, 200)
    assert loss.curvature(point, change) == pytest.approx(float(change.flatten() @ hessian @ change.flatten()))
    torch.testing.assert_close(loss.mean_hessian_diagonal(point), hessian.diag().view(40, 5).mean(0))


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@example(images=20, width=3, classes=6, exponent=-5.0, flags=False, seed=0)
@given(
    st.integers(2, 30), st.integers(1, 12), st.integers(1, 6), st.floats(-6, 5), st.booleans(), st.integers(0, 10**6)
)
def test_the_gradient_is_below_the_tolerance(
    images: int, width: int, classes: int, exponent: float, flags: bool, seed: int
) -> None:
    """Check with autograd that after every fit, the gradient of the mean loss is below the tolerance.

    With few images, almost separable classes and weak regularisation, a fit needs thousands of iterations, so this test
    raises the limit on iterations.
    """
    features, labels = drawn(max(images, classes), width, classes, seed)
    labels = flags_of(labels, classes, seed) if flags else labels
    (fit,) = fit_regularisation_path(features, labels, classes, [10**exponent], tolerance=1e-6, iterations=50_000)
    assert fit.converged
    for gradient in gradients(features, labels, fit):
        assert float(gradient.abs().max()) <= 1.01e-6 * len(features)


@pytest.mark.parametrize("flags", [False, True])
def test_a_fit_does_not_depend_on_the_other_strengths(flags: bool) -> None:
    features, labels = drawn(120, 60, 6)
    labels = flags_of(labels, 6) if flags else labels
    together = list(fit_regularisation_path(features, labels, 6, [1e-6, *STRENGTHS]))
    assert [fit.strength for fit in together] == [1e-6, *STRENGTHS]
    for fit in together:
        (alone,) = fit_regularisation_path(features, labels, 6, [fit.strength])
        assert alone.objective == pytest.approx(fit.objective, rel=1e-6)


def test_constant_features_give_the_class_frequencies() -> None:
    """Check that a fit to constant features, as from a collapsed encoder, learns only the class frequencies."""
    labels = torch.tensor([0, 0, 0, 1, 2, 2])
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        for value in (0.0, 1.0, 1e6):
            for fit in fit_regularisation_path(torch.full((6, 8), value), labels, 3, STRENGTHS):
                chances = (fit.weight.sum(1) * value + fit.bias).softmax(0)
                torch.testing.assert_close(chances, torch.tensor([3.0, 1.0, 2.0], dtype=torch.float64) / 6)
                assert float(fit.weight.abs().max()) < 1e-12
                assert fit.converged


@pytest.mark.slow
@pytest.mark.parametrize("decades", soak_except([2, 6], 2))
def test_features_of_very_different_scales(decades: int) -> None:
    """Check that for features of very different scales, the objective is correct and as low as scikit-learn's.

    If the scales of the features range from 1e-2 to 1e2, the fit must also converge. If they range from 1e-6 to 1e6,
    the gradient for the largest feature may stay above the tolerance.
    """
    features, labels = drawn(150, 13, 4)
    features = features * torch.logspace(-decades, decades, 13, dtype=torch.float64)
    ours, theirs = (
        solver(features, labels, 4, STRENGTHS, iterations=200) for solver in (fit_regularisation_path, fit_path_sklearn)
    )
    for one, other in zip(ours, theirs, strict=True):
        assert one.converged or decades == 6
        plain = float(objective(features, labels, one.strength, one.weight, one.bias))
        assert one.objective == pytest.approx(plain, rel=1e-6)
        assert one.objective <= other.objective * (1 + 1e-6)


def test_a_class_without_images_ranks_last() -> None:
    features, labels = drawn(60, 8, 3)
    (without,) = fit_regularisation_path(features, labels, 3, [1.0])
    (fit,) = fit_regularisation_path(features, torch.tensor([0, 2, 3])[labels], 5, [1.0])
    torch.testing.assert_close(fit.weight[[0, 2, 3]], without.weight)
    assert fit.objective == pytest.approx(without.objective)
    logits = (features @ fit.weight.T + fit.bias).float()
    assert torch.isfinite(logits).all()
    assert set(logits.topk(3).indices.unique().tolist()) == {0, 2, 3}


def test_classes_that_are_in_every_image_or_in_none() -> None:
    features, labels = drawn(60, 8, 3)
    flags = flags_of(labels, 3)
    (without,) = fit_regularisation_path(features, flags, 3, [1.0])
    always, never = (torch.randint(low, low + 2, (60, 1), dtype=torch.int8) for low in (0, -1))
    (fit,) = fit_regularisation_path(features, torch.cat([always, flags, never], dim=1), 5, [1.0])
    torch.testing.assert_close(fit.weight[1:4], without.weight)
    assert fit.objective == pytest.approx(without.objective)
    assert not fit.weight[[0, 4]].any()
    assert float(fit.bias[0]) > 1e9
    assert float(fit.bias[4]) < -1e9


def test_a_single_class_needs_no_weights() -> None:
    (fit,) = fit_regularisation_path(drawn(10, 4, 1)[0], torch.full((10,), 1), 3, [1.0])
    assert fit.objective == 0
    assert not fit.weight.any()
    assert fit.converged


def test_a_fit_that_does_not_converge_is_marked() -> None:
    features, labels = drawn(100, 50, 5)
    (whole,) = fit_regularisation_path(features, labels, 5, [1e-4])
    (stopped,) = fit_regularisation_path(features, labels, 5, [1e-4], iterations=3)
    (enough,) = fit_regularisation_path(features, labels, 5, [1e-4], iterations=whole.iterations)
    assert (stopped.iterations, stopped.converged) == (3, False)
    assert stopped.objective > whole.objective
    assert (enough.iterations, enough.converged) == (whole.iterations, True)


@pytest.mark.parametrize("value", [np.nan, np.inf])
def test_features_that_are_not_finite_are_refused(value: float) -> None:
    """Check that features that are not finite, as from a diverged encoder, are refused."""
    features, labels = drawn(10, 4, 2)
    fit_regularisation_path(features, labels, 2, [1.0])
    features[3, 1] = value
    with raises_naming(ValueError):
        fit_regularisation_path(features, labels, 2, [1.0])


@pytest.mark.parametrize(
    ("labels", "strength", "numbers"),
    [
        (torch.tensor([0, 1, 2]), 1.0, [2]),
        (torch.tensor([0, 1, -1]), 1.0, [2]),
        (torch.ones(3, 4, dtype=torch.int8), 1.0, [4, 2]),
        (torch.tensor([0, 1, 1]), 0.0, [0]),
    ],
)
def test_invalid_labels_and_strengths_are_refused(labels: Tensor, strength: float, numbers: list[int]) -> None:
    fit_regularisation_path(torch.ones(3, 2), torch.tensor([0, 1, 1]), 2, [1.0])
    with raises_naming(ValueError, *numbers):
        fit_regularisation_path(torch.ones(3, 2), labels, 2, [strength])


def draw(*shape: int, seed: int) -> Tensor:
    return torch.randn(*shape, dtype=torch.float64, generator=torch.Generator().manual_seed(seed))


def pairs(count: int, size: int) -> list[tuple[Tensor, Tensor]]:
    """Return random steps on a convex quadratic function, and the change of its gradient along each step."""
    root = draw(size, size, seed=0)
    return [(step, root @ root.T @ step + step) for step in draw(count, size, seed=1)]


def test_the_recursion_equals_the_matrix_form() -> None:
    diagonal = draw(6, seed=2).square() + 0.1
    gradient = draw(6, seed=3)
    inverse = InverseHessian(diagonal, memory=4)
    known = pairs(5, 6)
    for step, change in known:
        inverse.add_pair(step, change)
    newest_step, newest_change = known[-1]
    scale = newest_step @ newest_change / (newest_change @ (diagonal * newest_change))
    dense = scale * diagonal.diag()
    for step, change in known[1:]:
        rho = 1 / (step @ change)
        left = torch.eye(6, dtype=torch.float64) - rho * torch.outer(step, change)
        dense = left @ dense @ left.T + rho * torch.outer(step, step)
    torch.testing.assert_close(inverse.multiply(gradient), dense @ gradient, rtol=1e-10, atol=1e-12)


def test_a_pair_with_negative_curvature_is_ignored() -> None:
    """Check that a step with negative curvature is ignored, because it would turn the search direction uphill."""
    gradient = draw(3, 2, seed=0)
    inverse = InverseHessian(torch.full((3, 2), 0.5, dtype=torch.float64), memory=4)
    inverse.add_pair(gradient, -gradient)
    torch.testing.assert_close(inverse.multiply(gradient), gradient / 2)
