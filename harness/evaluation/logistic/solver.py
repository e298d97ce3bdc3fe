"""Fit regularised logistic regressions to frozen features with scikit-learn, on the device of the features."""

import math
import os
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import sklearn
import torch
from sklearn.linear_model import LogisticRegression
from torch import Tensor
from torch.nn import functional as F

from harness.data.storage.targets import DIFFICULT, PRESENT

os.environ["SCIPY_ARRAY_API"] = "1"  # without this, scikit-learn accepts no tensors

# A fit has converged if no component of its gradient exceeds this fraction of its objective. A fixed limit would stop
# too early on separable features, where the objective and its gradient are both tiny.
TOLERANCE = 2e-6
# scikit-learn stops when a step gains less than 1e-14, which leaves a gradient of up to this times sqrt(objective).
RESOLUTION = 1e-6
MAX_GAP = 1e-4  # a fit has not converged if its objective can provably fall by more than this fraction
MAX_ITERATIONS = 2000
MAX_ROUNDS = 5  # the objective is unknown in advance, so scikit-learn is restarted with smaller tolerances
FEATURE_NORM = 3.0  # at this typical length of a feature vector, L-BFGS finds the biases as fast as the weights
# Up to this many weights, a CPU can afford Newton's method, which needs a few iterations where L-BFGS needs hundreds.
MAX_NEWTON_WEIGHTS = 1000
INFINITE_BIAS = 1e30  # finite in float32 too, so that predictions can still be ranked


@dataclass(frozen=True)
class LogisticFit:
    """The classifier for one regularisation strength, in float64; its logits are `features @ weight.T + bias`.

    A class without images cannot be learned. With a flag for each class, neither can a class that is in every image.
    Such a class has the weights 0 and the bias -1e30 or 1e30.
    """

    strength: float
    weight: Tensor
    bias: Tensor
    objective: float
    iterations: int
    converged: bool


def fit_regularisation_path(
    features: Tensor, labels: Tensor, classes: int, strengths: Sequence[float]
) -> Iterator[LogisticFit]:
    """Minimise sum_i cross_entropy(W f_i + b, y_i) + lambda / 2 |W|^2 for each lambda of `strengths`.

    Each fit starts from the previous one, so the strongest regularisation should come first. `labels` holds the class
    of each image, (N,), or a flag for each image and class, (N, C), for a sum of binary cross-entropies.
    """
    if not features.isfinite().all():
        raise ValueError("the features contain NaN or infinity")
    # Subtracting the mean changes only the biases, and dividing all features by one number only rescales lambda.
    scaled = features.to(torch.float64, copy=True)
    mean = scaled.mean(0)
    scaled -= mean
    spread = float(scaled.norm() / FEATURE_NORM) ** 2
    scale = 1.0
    regressions = _list_regressions(labels, classes, torch.linalg.eigh(scaled.T @ scaled))
    for strength in strengths:
        last_scale = scale
        scale = math.sqrt((spread + strength) / len(scaled))  # a strong penalty adds to the curvature of the weights
        scaled *= last_scale / scale
        if labels.ndim == 1:
            fits = [regressions[0].fit(scaled, scale, strength)]
            weight, bias = fits[0].weight, fits[0].bias
        else:  # two opposite rows have half the penalty of their difference
            fits = [regression.fit(scaled, scale, 2 * strength) for regression in regressions]
            weight = torch.cat([fit.weight.diff(dim=0) for fit in fits])
            bias = torch.cat([fit.bias.diff() for fit in fits])
        objective = sum(fit.objective for fit in fits)
        iterations = max(fit.iterations for fit in fits)
        converged = all(fit.converged for fit in fits)
        yield LogisticFit(strength, weight, bias - weight @ mean, objective, iterations, converged)


def _list_regressions(labels: Tensor, classes: int, axes: Sequence[Tensor]) -> list[SoftmaxRegression]:
    """Return one regression for all classes or, for flags, one for each class that ignores its difficult images."""
    if labels.ndim == 1:
        return [SoftmaxRegression(labels, classes, torch.ones_like(labels, dtype=torch.bool), axes)]
    return [SoftmaxRegression((flags == PRESENT).long(), 2, flags != DIFFICULT, axes) for flags in labels.T]


class SoftmaxRegression:
    """A regression on the images for which `is_counted` is true. Each fit starts from the previous one.

    `axes` holds the eigenvalues and eigenvectors of the centred features' Gram matrix.
    """

    def __init__(self, labels: Tensor, classes: int, is_counted: Tensor, axes: Sequence[Tensor]) -> None:
        self._labels = labels
        self._axes = axes
        self._sample_weight = is_counted.double()
        self._counts = labels[is_counted].bincount(minlength=classes).double()
        self._last: LogisticFit | None = None

    def fit(self, scaled: Tensor, scale: float, strength: float) -> LogisticFit:
        """Return the classifier for the features `scaled * scale`."""
        if self._last:
            weight = self._last.weight * scale
            bias = self._last.bias.clone()
        else:
            weight = scaled.new_zeros(len(self._counts), scaled.shape[1])
            bias = self._counts.log().clamp_min(-INFINITE_BIAS)
        if self._counts.count_nonzero() < 2:
            return LogisticFit(strength, weight, bias, 0.0, 0, True)
        rescaled = strength / scale**2
        objective, _ = self._measure(scaled, rescaled, weight, bias)
        iterations = 0
        for _ in range(MAX_ROUNDS):
            tolerance = TOLERANCE * objective / 2  # the objective will fall
            model = LogisticRegression(alpha=rescaled, tol=tolerance, max_iter=MAX_ITERATIONS - iterations)
            iterations += self._improve(model, scaled, weight, bias)
            objective, gradient = self._measure(scaled, rescaled, weight, bias)
            converged = float(gradient.abs().max()) <= max(TOLERANCE * objective, RESOLUTION * math.sqrt(objective))
            if converged or iterations >= MAX_ITERATIONS:
                break
        total = objective * float(self._counts.sum())
        converged = converged and self._bound_gap(scale * gradient[:, :-1], strength) <= MAX_GAP * objective
        self._last = LogisticFit(strength, weight / scale, bias, total, iterations, converged)
        return self._last

    def _bound_gap(self, gradient: Tensor, strength: float) -> float:
        """Return by how much the objective per image can at least fall, given its gradient for the unscaled weights.

        Along an axis on which the features hardly vary, even a tiny gradient can hide a large gain. The curvature of
        the cross-entropy is at most half the Gram matrix (Böhning, 1992).
        """
        eigenvalues, eigenvectors = self._axes
        curvature = (eigenvalues.clamp_min(0) / 2 + strength) / self._counts.sum()
        return float(((gradient @ eigenvectors).square() / curvature).sum() / 2)

    def _improve(self, model: LogisticRegression, features: Tensor, weight: Tensor, bias: Tensor) -> int:
        """Let scikit-learn continue from `weight` and `bias`, and overwrite them; return the number of iterations."""
        present = self._counts > 0
        model.warm_start = True
        model.coef_, model.intercept_ = weight[present], bias[present]
        rows = features.new_ones(1)
        if len(model.coef_) == 2:  # scikit-learn fits only the difference of two classes, which has twice the penalty
            model.alpha /= 2
            model.coef_ = model.coef_.diff(dim=0)
            model.intercept_ = model.intercept_.diff()
            rows = features.new_tensor([-0.5, 0.5])
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", UserWarning)  # such as ConvergenceWarning; we judge by the gradient
            warnings.simplefilter("ignore", RuntimeWarning)  # with a singular Hessian, scikit-learn switches to L-BFGS
            self._fit_model(model, features)
        weight[present] = rows[:, None] * torch.as_tensor(model.coef_)
        bias[present] = rows * torch.as_tensor(model.intercept_)
        return int(model.n_iter_[0])

    def _fit_model(self, model: LogisticRegression, features: Tensor) -> None:
        """Fit a small model on a CPU with Newton's method, which takes only NumPy arrays, and any other with L-BFGS."""
        if features.is_cpu and model.coef_.numel() <= MAX_NEWTON_WEIGHTS:
            model.solver = "newton-cholesky"
            model.coef_ = model.coef_.numpy()
            model.intercept_ = model.intercept_.numpy()
            model.fit(features.numpy(), self._labels.numpy(), self._sample_weight.numpy())
        else:
            with sklearn.config_context(array_api_dispatch=True):
                model.fit(features, self._labels, self._sample_weight)

    def _measure(self, features: Tensor, strength: float, weight: Tensor, bias: Tensor) -> tuple[float, Tensor]:
        """Return the objective per image, and its gradient for the weights and, in the last column, the biases."""
        parameters = torch.column_stack([weight, bias]).requires_grad_()
        with torch.enable_grad():
            weight, bias = parameters[:, :-1], parameters[:, -1]
            losses = F.cross_entropy(F.linear(features, weight, bias), self._labels, reduction="none")
            objective = (losses @ self._sample_weight + strength / 2 * weight.square().sum()) / self._counts.sum()
            (gradient,) = torch.autograd.grad(objective, parameters)
        return objective.item(), gradient
