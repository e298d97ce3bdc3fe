"""Fit regularised logistic regressions to the features of a frozen encoder, for several regularisation strengths."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import torch
from torch import Tensor

from harness.evaluation.logistic_regression.lbfgs import minimise
from harness.evaluation.logistic_regression.losses import ConvexLoss, SigmoidLoss, SoftmaxLoss
from harness.evaluation.logistic_regression.pca import rotate_to_principal_axes
from harness.evaluation.logistic_regression.problem import Iterate, LogisticProblem


@dataclass(frozen=True)
class LogisticFit:
    """The classifier for one regularisation strength, in float64; its logits are `features @ weight.T + bias`.

    Some classes cannot be learned: a class without images or, if images have several classes, a class that is present
    in all images or in none. A class that cannot be learned has the weights 0 and the bias 1e30 or -1e30, and adds
    nothing to the objective.

    Attributes:
        strength: The regularisation strength lambda.
        weight: (C, D).
        bias: (C,).
        objective: sum_i cross_entropy_i + strength / 2 |weight|^2.
        iterations: Number of L-BFGS iterations.
        converged: Whether the fit met the convergence criteria of `fit_regularisation_path`.

    """

    strength: float
    weight: Tensor
    bias: Tensor
    objective: float
    iterations: int
    converged: bool


def fit_regularisation_path(
    features: Tensor,
    labels: Tensor,
    classes: int,
    strengths: Sequence[float],
    *,
    tolerance: float = 1e-5,
    iterations: int = 1000,
) -> Iterator[LogisticFit]:
    """Minimise sum_i cross_entropy(W f_i + b, y_i) + lambda / 2 |W|^2 for each lambda of `strengths`, in that order.

    The features are rotated to their principal axes only once. The fits run from the strongest regularisation to the
    weakest. Each fit starts from a linear extrapolation of the last two minima in log lambda. If `strengths` is sorted
    from the strongest to the weakest, each fit is yielded as soon as it is found.

    A fit has converged when its gradient is small and its objective is close to the minimum. No component of the
    gradient, divided by N, may exceed `tolerance`, as in scikit-learn. At convergence, the objective is above its
    minimum by at most about GAP times its value. For small lambda, a small gradient does not ensure that the objective
    is close to its minimum.

    Args:
        features: (N, D).
        labels: The class of each image, (N,), or a flag for each image and class, (N, C). With flags, the loss is the
            sum of binary cross-entropies.
        classes: Number of classes C.
        strengths: Values of lambda.
        tolerance: Largest component of the gradient, divided by N, at convergence.
        iterations: Maximum number of L-BFGS iterations per fit.

    """
    check_inputs(features, labels, classes, strengths)
    return _fits(features, cross_entropy_loss(labels, classes), strengths, tolerance, iterations)


@torch.no_grad()
def _fits(
    features: Tensor, loss: ConvexLoss, strengths: Sequence[float], tolerance: float, iterations: int
) -> Iterator[LogisticFit]:
    problem = LogisticProblem(rotate_to_principal_axes(features), loss)
    path, fits = WarmStarts(problem), dict[float, LogisticFit]()
    waiting = iter(sorted(set(strengths), reverse=True))
    for wanted in strengths:
        while wanted not in fits:
            strength = next(waiting)
            end, taken, converged = minimise(problem, strength, path.start(strength), tolerance, iterations)
            path.add_minimum(strength, end)
            weight = torch.zeros(len(loss.limit_biases), features.shape[1], dtype=torch.float64, device=features.device)
            bias = loss.limit_biases.clone()
            weight[loss.has_minimum] = problem.features.weight(end.parameters)
            bias[loss.has_minimum] = problem.features.bias(end.parameters)
            fits[strength] = LogisticFit(strength, weight, bias, problem.objective(strength, end), taken, converged)
        yield fits[wanted]


def check_inputs(features: Tensor, labels: Tensor, classes: int, strengths: Sequence[float]) -> None:
    """Raise ValueError if the inputs do not define a logistic regression."""
    if not len(features):
        raise ValueError("a logistic regression needs images; there are none")
    if not torch.isfinite(features).all():
        raise ValueError("features are not finite, so no logistic regression fits them (did training diverge?)")
    if labels.ndim == 1 and not 0 <= int(labels.min()) <= int(labels.max()) < classes:
        raise ValueError(f"a label is not among the {classes} classes, which count from 0")
    if labels.ndim == 2 and labels.shape[1] != classes:
        raise ValueError(f"an image has {labels.shape[1]} flags, but there are {classes} classes")
    if not all(0 < strength < math.inf for strength in strengths):
        raise ValueError("the regularisation strength must be finite and above 0; otherwise there may be no minimum")


def cross_entropy_loss(labels: Tensor, classes: int) -> ConvexLoss:
    """Return the cross-entropy loss for labels, which are either classes (N,) or a flag for each class (N, C)."""
    return SoftmaxLoss(labels, classes) if labels.ndim == 1 else SigmoidLoss(labels)


class WarmStarts:
    """Chooses the starting point of each fit from the minima that were found for stronger regularisation."""

    def __init__(self, problem: LogisticProblem) -> None:
        self._problem = problem
        # the logarithm of lambda and the minimum, for each of the last two fits
        self._reached: list[tuple[float, Iterate]] = []

    def add_minimum(self, strength: float, iterate: Iterate) -> None:
        """Record the minimum that was found for this regularisation strength."""
        self._reached = [*self._reached[-1:], (math.log(strength), iterate)]

    def start(self, strength: float) -> Iterate:
        """Return the starting point for the fit with this regularisation strength.

        The last two minima and their logits are extrapolated linearly in log lambda. The extrapolated point is used
        only if its objective is lower than the objective of the last minimum.
        """
        if not self._reached:
            return self._problem.initial_iterate()
        last = self._reached[-1][1]
        if len(self._reached) < 2:
            return last
        (earlier, before), (later, _) = self._reached
        ahead = 1 + (math.log(strength) - later) / (later - earlier)
        extrapolated = self._problem.evaluate_at(
            torch.lerp(before.parameters, last.parameters, ahead), torch.lerp(before.logits, last.logits, ahead)
        )
        return min(last, extrapolated, key=lambda iterate: self._problem.objective(strength, iterate))
