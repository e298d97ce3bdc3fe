"""Test the logistic regressions against the float64 optimum that Newton's method finds, also on separable features."""

import warnings
from collections.abc import Iterator
from dataclasses import replace

import numpy as np
import pytest
import torch
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st
from torch import Tensor
from torch.nn import functional as F

from harness.evaluation.logistic import solver
from harness.evaluation.logistic.solver import LogisticFit, fit_regularisation_path
from tests.support.gpu import GPU
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

STRENGTHS = (1e3, 1.0, 1e-2, 1e-6)


@pytest.fixture(autouse=True, scope="module", params=["newton", "lbfgs"])
def method(request: pytest.FixtureRequest) -> Iterator[str]:
    """Run every test with the method for small models, and with the method for large models."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "lbfgs":
            patch.setattr(solver, "MAX_NEWTON_WEIGHTS", 0)
        yield request.param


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


def find_optimum(features: Tensor, labels: Tensor, start: LogisticFit) -> LogisticFit:
    """Return the minimum that Newton's method reaches from a fit; the objective is convex, so there is no other."""

    def value(flat: Tensor) -> Tensor:
        rows = flat.view(len(start.bias), -1)
        return objective(features, labels, start.strength, rows[:, :-1], rows[:, -1])

    flat = torch.column_stack([start.weight, start.bias]).flatten()
    for _ in range(30):
        gradient = torch.autograd.functional.jacobian(value, flat)
        hessian = torch.autograd.functional.hessian(value, flat, vectorize=True)
        units = hessian.diag().sqrt()  # without them, the pseudo-inverse would drop features of a small scale
        step = torch.linalg.pinv(hessian / units.outer(units), rtol=1e-12, hermitian=True) @ (gradient / units) / units
        if step @ gradient < 1e-9 * value(flat):
            rows = flat.view(len(start.bias), -1)
            return replace(start, weight=rows[:, :-1], bias=rows[:, -1], objective=float(value(flat)))
        flat = min((flat - step / 2**halvings for halvings in range(8)), key=value)
    pytest.fail("Newton's method has not converged")


def predict(features: Tensor, fit: LogisticFit) -> Tensor:
    return (features @ fit.weight.T + fit.bias).argmax(1)


@pytest.mark.parametrize(
    "kind", ["two classes", pytest.param("classes", marks=pytest.mark.soak), "flags", "few images"]
)
def test_the_fits_reach_the_optimum(kind: str) -> None:
    classes = 2 if kind == "two classes" else 5
    features, labels = drawn(20 if kind == "few images" else 200, 12, classes)
    if kind == "flags":
        labels = flags_of(labels, classes)
    fits = fit_regularisation_path(features, labels, classes, STRENGTHS[:3])
    for strength, fit in zip(STRENGTHS[:3], fits, strict=True):
        best = find_optimum(features, labels, fit)
        assert (fit.strength, fit.converged) == (strength, True)
        assert fit.objective == pytest.approx(best.objective, rel=1e-6)
        torch.testing.assert_close(fit.weight, best.weight, rtol=0, atol=2e-3 * float(best.weight.abs().max()))
        logits = [features @ one.weight.T + one.bias for one in (fit, best)]
        chances = [torch.sigmoid(z) if kind == "flags" else z.softmax(1) for z in logits]
        torch.testing.assert_close(*chances, rtol=0, atol=1e-3)


@pytest.mark.slow
@pytest.mark.parametrize("scale", soak_except([1e-4, 1.0, 30.0], 1.0))
def test_separable_features_select_the_strength_and_accuracy_of_the_optimum(scale: float) -> None:
    """Check the paper's 45 strengths, and a final fit without a warm start; a tiny scale is a collapsing encoder.

    At the weakest strength, any separating classifier has a gradient below scikit-learn's usual tolerance.
    """
    features, labels = drawn(324, 12, 4)
    train, valid = (scale * features).split([24, 300])
    strengths = np.geomspace(1e5, 1e-6, 45).tolist()
    fits = [*fit_regularisation_path(train, labels[:24], 4, strengths)]
    fits += fit_regularisation_path(train, labels[:24], 4, [1e-6])
    optima = [find_optimum(train, labels[:24], fit) for fit in fits]
    assert scale < 1 or torch.equal(predict(train, optima[-1]), labels[:24])
    assert all(fit.converged for fit in fits)
    assert [fit.objective for fit in fits] == pytest.approx([best.objective for best in optima], rel=1e-3, abs=0)
    ours, expected = ([int((predict(valid, one) == labels[24:]).sum()) for one in path] for path in (fits, optima))
    assert (np.argmax(ours), max(ours)) == (np.argmax(expected), max(expected))
    # at the largest scale, the objective is so small that scikit-learn's fixed `ftol` ends the fit slightly early
    assert ours[-1] == pytest.approx(expected[-1], abs=1 if scale > 1 else 0)


@pytest.mark.parametrize("flags", [False, True])
def test_the_objective_is_the_loss_with_the_penalty(flags: bool) -> None:
    features, labels = drawn(100, 40, 4)
    labels = flags_of(labels, 4) if flags else labels
    for fit in fit_regularisation_path(features, labels, 4, STRENGTHS[:3]):
        plain = float(objective(features, labels, fit.strength, fit.weight, fit.bias))
        assert fit.objective == pytest.approx(plain, rel=1e-7)


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@example(images=20, width=3, classes=6, exponent=-5.0, flags=False, seed=0)
@given(
    st.integers(2, 30), st.integers(1, 12), st.integers(1, 6), st.floats(-6, 5), st.booleans(), st.integers(0, 10**6)
)
def test_a_converged_fit_has_a_small_gradient(
    images: int, width: int, classes: int, exponent: float, flags: bool, seed: int
) -> None:
    """Check with autograd, for the centred features; the solver's tolerance is in units that grow with the strength."""
    features, labels = drawn(max(images, classes), width, classes, seed)
    features -= features.mean(0)
    labels = flags_of(labels, classes, seed) if flags else labels
    (fit,) = fit_regularisation_path(features, labels, classes, [10**exponent])
    assume(fit.converged)
    for gradient in gradients(features, labels, fit):
        assert float(gradient.abs().max()) <= 1e-5 * len(features) * (1 + fit.strength / len(features)) ** 0.5


@pytest.mark.slow
@pytest.mark.parametrize("flags", [False, True])
def test_a_fit_does_not_depend_on_the_other_strengths(flags: bool) -> None:
    features, labels = drawn(120, 8, 6)
    labels = flags_of(labels, 6) if flags else labels
    together = list(fit_regularisation_path(features, labels, 6, [1e-6, *STRENGTHS]))
    assert [fit.strength for fit in together] == [1e-6, *STRENGTHS]
    for fit in together:
        (alone,) = fit_regularisation_path(features, labels, 6, [fit.strength])
        assert alone.objective == pytest.approx(fit.objective, rel=1e-6)


@pytest.mark.gpu
@pytest.mark.parametrize("flags", [False, True])
def test_a_fit_on_a_gpu_stays_there_and_equals_the_cpu(flags: bool) -> None:
    features, labels = drawn(60, 8, 3)
    labels = flags_of(labels, 3) if flags else labels
    on_cpu = fit_regularisation_path(features.float(), labels, 3, STRENGTHS[:2])
    on_gpu = fit_regularisation_path(features.float().to(GPU), labels.to(GPU), 3, STRENGTHS[:2])
    for expected, fit in zip(on_cpu, on_gpu, strict=True):
        assert (fit.weight.device, fit.bias.device, fit.converged) == (GPU, GPU, True)
        torch.testing.assert_close(fit.weight.cpu(), expected.weight, rtol=0, atol=1e-4)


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
@pytest.mark.parametrize("decades", soak_except([1, 2, 6], 1))
def test_features_of_very_different_scales_reach_the_optimum_or_are_marked(decades: int) -> None:
    """Check scales from 10^-decades to 10^decades; L-BFGS has no preconditioner, so wide ranges do not converge."""
    features, labels = drawn(150, 13, 4)
    features = features * torch.logspace(-decades, decades, 13, dtype=torch.float64)
    for fit in fit_regularisation_path(features, labels, 4, STRENGTHS[:3]):
        gap = fit.objective / find_optimum(features, labels, fit).objective - 1
        assert fit.converged or decades > 1
        assert gap < 1e-4 or not fit.converged


@pytest.mark.parametrize(
    ("method", "kind"),
    [("newton", "one huge feature"), ("lbfgs", "one huge feature"), ("lbfgs", "nearly collapsed")],
    indirect=["method"],
)
def test_a_small_gradient_does_not_hide_a_distant_optimum(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(solver, "MAX_ITERATIONS", 100)
    features, labels = drawn(200, 12, 4)
    if kind == "one huge feature":
        features[:, 0] *= 1e7
    else:
        features = 10 * features[:, :1] + 1e-5 * features
    (fit,) = fit_regularisation_path(features, labels, 4, [1e-6])
    assert fit.iterations < 100, "the gradient alone ends the fit"
    assert find_optimum(features, labels, fit).objective < 0.999 * fit.objective
    assert not fit.converged


@pytest.mark.slow
def test_only_small_models_are_fitted_in_a_few_iterations(method: str) -> None:
    """Cross-validation on a small folder of images makes 225 fits, which take minutes with L-BFGS."""
    features, labels = drawn(200, 12, 4)
    (fit,) = fit_regularisation_path(features * torch.logspace(-1, 1, 12), labels, 4, [1e-2])
    assert fit.converged
    assert (fit.iterations < 20) == (method == "newton")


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


def test_a_fit_that_does_not_converge_is_marked(monkeypatch: pytest.MonkeyPatch) -> None:
    features, labels = drawn(100, 50, 5)
    (whole,) = fit_regularisation_path(features, labels, 5, [1e-4])
    monkeypatch.setattr(solver, "MAX_ITERATIONS", 3)
    (stopped,) = fit_regularisation_path(features, labels, 5, [1e-4])
    assert whole.converged
    assert (stopped.iterations, stopped.converged) == (3, False)
    assert stopped.objective > whole.objective


@pytest.mark.parametrize("value", [np.nan, np.inf])
def test_features_that_are_not_finite_are_refused(value: float) -> None:
    """Check that features that are not finite, as from a diverged encoder, are refused."""
    features, labels = drawn(10, 4, 2)
    features[3, 1] = value
    with raises_naming(ValueError):
        list(fit_regularisation_path(features, labels, 2, [1.0]))
