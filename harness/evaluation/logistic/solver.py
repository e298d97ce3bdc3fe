"""Fit regularised logistic regressions to the features of a frozen encoder, for several regularisation strengths.

The features are rotated to their principal axes, which does not change the L2 penalty. The objective is then minimised
by L-BFGS with a diagonal estimate of the curvature. The versions of L-BFGS in torch and scipy do not accept such an
estimate, and compute the whole objective at every step of a line search.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT

MIN_CURVATURE = 1e-12  # lower limit for the curvature of a logit, which would be 0 if every prediction were certain

# a fit has converged when half its squared Newton decrement is below this fraction of the objective
RELATIVE_GAP = 1e-8
HISTORY_STEPS = 10  # number of steps from which L-BFGS estimates the curvature
SLOPE_FRACTION = 0.1  # a line search ends when the slope has fallen to this fraction of its initial value
ROUNDING_TOLERANCE = 1e-12  # an increase of the objective by less than this fraction is treated as a rounding error
MAX_LINE_SEARCH_STEPS = 40  # largest number of tries in a line search; a try needs no product with the features

# used in place of an infinite bias; this number is finite in float32 too, so predictions can still be ranked
INFINITE_BIAS = 1e30

CHUNK_ROWS = 4096  # number of rows from which the mean is subtracted at a time, to avoid a second copy of all features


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
    minimum by at most about RELATIVE_GAP times its value. For small lambda, a small gradient does not ensure that the
    objective is close to its minimum.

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
    return _follow_path(features, cross_entropy_loss(labels, classes), strengths, tolerance, iterations)


@torch.no_grad()
def _follow_path(
    features: Tensor, loss: ConvexLoss, strengths: Sequence[float], tolerance: float, iterations: int
) -> Iterator[LogisticFit]:
    problem = LogisticProblem(rotate_to_principal_axes(features), loss)
    path = WarmStarts(problem)
    fits: dict[float, LogisticFit] = {}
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
        raise ValueError(f"a label is not among the {classes} classes, which are numbered from 0")
    if labels.ndim == 2 and labels.shape[1] != classes:
        raise ValueError(f"an image has {labels.shape[1]} flags, but there are {classes} classes")
    if not all(0 < strength < math.inf for strength in strengths):
        raise ValueError("the regularisation strength must be finite and above 0; otherwise there may be no minimum")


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


def minimise(
    problem: LogisticProblem, strength: float, iterate: Iterate, tolerance: float, iterations: int
) -> tuple[Iterate, int, bool]:
    """Return the minimum, the number of iterations used, and whether the fit converged."""
    inverse = InverseHessian(problem.diagonal(strength, iterate), HISTORY_STEPS)
    gradient = problem.gradient(strength, iterate)
    for taken in range(iterations + 1):
        direction = -inverse.multiply(gradient)
        slope = float((gradient * direction).sum())
        is_near_minimum = -slope / 2 <= RELATIVE_GAP * problem.objective(strength, iterate)
        if is_near_minimum and problem.is_stationary(gradient, tolerance):
            return iterate, taken, True
        if taken == iterations:
            break
        reached = line_search(problem, strength, iterate, direction, slope)
        if reached is None:
            break
        next_gradient = problem.gradient(strength, reached)
        inverse.add_pair(reached.parameters - iterate.parameters, next_gradient - gradient)
        iterate, gradient = reached, next_gradient
    return iterate, taken, False


def line_search(
    problem: LogisticProblem, strength: float, iterate: Iterate, direction: Tensor, slope: float
) -> Iterate | None:
    """Return the point along `direction` where the objective is nearly lowest; None if rounding errors hide it.

    The line search uses Newton's method, but bisects the interval or doubles the step if Newton's step would leave the
    interval. Because the logits change linearly with the step size, the product of the features and the direction is
    computed only once.
    """
    change = problem.features.rotated @ direction.T
    weights, moved = iterate.parameters[:, :-1], direction[:, :-1]
    penalty_slope = strength * float((weights * moved).sum())
    penalty_curvature = strength * float(moved.square().sum())
    highest = problem.objective(strength, iterate) * (1 + ROUNDING_TOLERANCE)
    low, high, step = 0.0, math.inf, 1.0
    for _ in range(MAX_LINE_SEARCH_STEPS):
        trial = problem.evaluate_at(
            torch.add(iterate.parameters, direction, alpha=step), torch.add(iterate.logits, change, alpha=step)
        )
        trial_slope = float((trial.point.residual * change).sum()) + penalty_slope + step * penalty_curvature
        lower = problem.objective(strength, trial) <= highest
        if lower and abs(trial_slope) <= SLOPE_FRACTION * abs(slope):
            return trial
        if trial_slope > 0:
            high = step
        else:
            low = step
        curvature = problem.loss.curvature(trial.point, change) + penalty_curvature
        newton = step - trial_slope / curvature if lower and curvature > 0 else math.inf
        if low < newton < high:
            step = newton
        elif high < math.inf:
            step = (low + high) / 2
        else:
            step = 2 * step
    return None


class InverseHessian:
    """The estimate H of the inverse Hessian in L-BFGS, which is applied by Nocedal's two-loop recursion.

    H is built from the last `memory` pairs of step s and gradient change y. With rho = 1 / s'y, each pair from the
    oldest to the newest updates H <- (I - rho s y') H (I - rho y s') + rho s s'. The initial H is gamma *
    diag(`diagonal`), with gamma = s'y / y' diag(`diagonal`) y of the newest pair.
    """

    def __init__(self, diagonal: Tensor, memory: int) -> None:
        self._diagonal = diagonal
        # for each of the last steps: the step s, the change y of the gradient, and their product s'y
        self._pairs: deque[tuple[Tensor, Tensor, Tensor]] = deque(maxlen=memory)

    def add_pair(self, step: Tensor, change: Tensor) -> None:
        """Add a step and the change of the gradient along it; ignore both if the curvature is not positive."""
        curvature = (step * change).sum()
        if curvature > 0:
            self._pairs.append((step, change, curvature))

    def multiply(self, gradient: Tensor) -> Tensor:
        """Return the product of the estimated inverse Hessian and a gradient."""
        remaining = gradient.clone()
        shares = []
        for step, change, curvature in reversed(self._pairs):
            share = (step * remaining).sum() / curvature
            shares.append(share)
            remaining -= share * change
        product = self._diagonal * remaining
        if self._pairs:
            _, change, curvature = self._pairs[-1]
            product *= curvature / (change * self._diagonal * change).sum()
        for (step, change, curvature), share in zip(self._pairs, reversed(shares), strict=True):
            product += (share - (change * product).sum() / curvature) * step
        return product


@dataclass(frozen=True)
class Iterate:
    """A classifier in principal axes: its parameters (C, r + 1) with the bias last, its logits, and its loss."""

    parameters: Tensor
    logits: Tensor
    point: LossAtLogits


class LogisticProblem:
    """The features and the loss, which are the same for all regularisation strengths."""

    def __init__(self, features: RotatedFeatures, loss: ConvexLoss) -> None:
        self.features = features
        self.loss = loss

    def initial_iterate(self) -> Iterate:
        """Return the classifier whose weights are 0, with the biases that minimise its loss."""
        bias = self.loss.initial_biases()
        parameters = torch.zeros(len(bias), len(self.features.squares), dtype=bias.dtype, device=bias.device)
        parameters[:, -1] = bias
        return self.evaluate_at(parameters, bias.repeat(len(self.features.rotated), 1))

    def evaluate_at(self, parameters: Tensor, logits: Tensor) -> Iterate:
        """Return the classifier with these parameters and logits, and compute its loss."""
        return Iterate(parameters, logits, self.loss.evaluate_at(logits))

    def objective(self, strength: float, iterate: Iterate) -> float:
        """Return the value to minimise: the loss plus the penalty on the weights."""
        return iterate.point.value + strength / 2 * float(iterate.parameters[:, :-1].square().sum())

    def gradient(self, strength: float, iterate: Iterate) -> Tensor:
        """Return the gradient (C, r + 1) of the objective, which takes one matrix product with the features."""
        gradient = iterate.point.residual.T @ self.features.rotated
        gradient[:, :-1] += strength * iterate.parameters[:, :-1]
        return gradient

    def diagonal(self, strength: float, iterate: Iterate) -> Tensor:
        """Return the diagonal estimate of the inverse Hessian, 1 / (v_c * sum_i x_ij^2 + lambda).

        v_c is the mean curvature of the loss in the logit of class c. The estimate is exact for the parameters of a
        single class if the loss has the same curvature for all images.
        """
        by_class = self.loss.mean_hessian_diagonal(iterate.point).clamp_min(MIN_CURVATURE)
        curvature = by_class[:, None] * self.features.squares
        curvature[:, :-1] += strength
        return 1 / curvature

    def is_stationary(self, gradient: Tensor, tolerance: float) -> bool:
        """Return whether no component of the gradient exceeds `tolerance`.

        `tolerance` limits the gradient of the mean loss per image with respect to the weights and biases for the
        original features.
        """
        return bool((self.features.original_gradient(gradient).abs() <= tolerance * len(self.features.rotated)).all())


def cross_entropy_loss(labels: Tensor, classes: int) -> ConvexLoss:
    """Return the cross-entropy loss for labels, which are either classes (N,) or a flag for each class (N, C)."""
    return SoftmaxLoss(labels, classes) if labels.ndim == 1 else SigmoidLoss(labels)


@dataclass(frozen=True)
class LossAtLogits:
    """The value of a loss for given logits, with its gradient in the logits (N, C), and the probabilities (N, C)."""

    value: float
    residual: Tensor
    probability: Tensor


class ConvexLoss(Protocol):
    """A loss that is summed over the images and is a convex function of their logits (N, C).

    Attributes:
        has_minimum: For each class, whether the loss has a minimum at a finite logit. The logits have no column for a
            class whose loss has no minimum.
        limit_biases: The bias that each class gets if its loss has no minimum; the weights of this class are then 0.

    """

    has_minimum: Tensor
    limit_biases: Tensor

    def initial_biases(self) -> Tensor:
        """Return the biases (C,) that minimise the loss when all weights are 0."""

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        """Return the value, gradient and probabilities for these logits."""

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        """Return the second derivative of the loss in the direction `change` of the logits."""

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        """Return the second derivative with respect to the logit of each class, averaged over the images: (C,)."""


class SoftmaxLoss:
    """Softmax cross-entropy: - sum_i log softmax(z_i)[y_i].

    For a class without images, the loss has no minimum, because a lower logit is always better.
    """

    def __init__(self, labels: Tensor, classes: int) -> None:
        counts = torch.bincount(labels, minlength=classes)
        self.has_minimum = counts > 0
        self.limit_biases = torch.full((classes,), -INFINITE_BIAS, dtype=torch.float64, device=labels.device)
        self._counts = counts[self.has_minimum].double()
        # renumber the classes for which the loss has a minimum
        self._labels = (self.has_minimum.cumsum(0) - 1)[labels].unsqueeze(1)

    def initial_biases(self) -> Tensor:
        return (self._counts / self._counts.sum()).log()

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        logs = F.log_softmax(logits, dim=1)
        value = -float(logs.gather(1, self._labels).sum())
        probability = logs.exp_()
        residual = probability.scatter_add(1, self._labels, torch.full_like(self._labels, -1, dtype=logits.dtype))
        return LossAtLogits(value, residual, probability)

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        first = point.probability * change
        return float((first * change).sum() - first.sum(1).square().sum())

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        return point.probability.mean(0) - point.probability.square().mean(0)


class SigmoidLoss:
    """Binary cross-entropy of sigmoid(z_ic), summed over images and classes.

    If a class is marked as difficult in an image, the image is ignored for this class.

    If a class is present in every image, or absent from every image, the loss has no minimum, because a more extreme
    bias is always better.
    """

    def __init__(self, flags: Tensor) -> None:
        present = (flags == PRESENT).sum(0)
        absent = (flags == ABSENT).sum(0)
        self.has_minimum = (present > 0) & (absent > 0)
        self.limit_biases = torch.where(present > 0, INFINITE_BIAS, -INFINITE_BIAS).double()
        self._odds = (present / absent)[self.has_minimum].double()
        learnable = flags[:, self.has_minimum]
        self._counted = (learnable != DIFFICULT).double()
        self._present = (learnable == PRESENT).double()

    def initial_biases(self) -> Tensor:
        return self._odds.log()

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        # this formula is accurate even if the loss is very small
        value = float((self._counted * F.softplus((1 - 2 * self._present) * logits)).sum())
        probability = self._counted * torch.sigmoid(logits)
        return LossAtLogits(value, probability - self._present, probability)

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        return float((point.probability * (1 - point.probability) * change.square()).sum())

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        return (point.probability * (1 - point.probability)).mean(0)


@dataclass(frozen=True)
class RotatedFeatures:
    """Features rotated to their principal axes, with an additional column of ones for the bias.

    The best weights of a class are a combination w = axes u of the principal axes, and |w| = |u|. Fitting the weights u
    on the rotated features therefore gives the same classifier as fitting w on the original features. Subtracting the
    mean only changes the bias, which is not penalised.

    Attributes:
        mean: Mean of the original features, (D,).
        axes: Orthonormal principal axes, (D, r).
        rotated: (f_i - mean)' axes for each image, followed by a column of ones: (N, r + 1).
        squares: Sum over the images of each squared column of `rotated`, (r + 1,).

    """

    mean: Tensor
    axes: Tensor
    rotated: Tensor
    squares: Tensor

    def weight(self, parameters: Tensor) -> Tensor:
        """Convert parameters (C, r + 1) to weights (C, D) on the original features."""
        return parameters[:, :-1] @ self.axes.T

    def bias(self, parameters: Tensor) -> Tensor:
        """Convert parameters (C, r + 1) to biases (C,) on the original features."""
        return parameters[:, -1] - parameters[:, :-1] @ (self.mean @ self.axes)

    def original_gradient(self, gradient: Tensor) -> Tensor:
        """Convert a gradient (C, r + 1) to the gradient (C, D + 1) for weights and biases on the original features."""
        bias = gradient[:, -1:]
        return torch.cat([gradient[:, :-1] @ self.axes.T + bias * self.mean, bias], dim=1)


@torch.no_grad()
def rotate_to_principal_axes(features: Tensor) -> RotatedFeatures:
    """Rotate features (N, D) to their r = min(N, D) principal axes, in float64."""
    images, width = features.shape
    mean = torch.zeros(width, dtype=torch.float64, device=features.device)
    for rows in features.split(CHUNK_ROWS):
        mean += rows.sum(0, dtype=torch.float64) / images
    if images < width:  # with fewer images than features, the axes can be computed from the images, which is faster
        centred = features.double() - mean
        span = torch.linalg.qr(centred.T).Q
        axes = span @ torch.linalg.eigh(_covariance(centred @ span, torch.zeros_like(mean[:images]))).eigenvectors
    else:
        axes = torch.linalg.eigh(_covariance(features, mean)).eigenvectors
    rotated = torch.ones(images, axes.shape[1] + 1, dtype=torch.float64, device=features.device)
    for rows, target in zip(features.split(CHUNK_ROWS), rotated.split(CHUNK_ROWS), strict=True):
        target[:, :-1] = (rows.double() - mean) @ axes
    return RotatedFeatures(mean, axes, rotated, torch.linalg.vector_norm(rotated, dim=0).square())


def _covariance(features: Tensor, mean: Tensor) -> Tensor:
    """Return the covariance matrix multiplied by the number of images."""
    width = features.shape[1]
    total = torch.zeros(width, width, dtype=torch.float64, device=features.device)
    for rows in features.split(CHUNK_ROWS):
        centred = rows.double() - mean
        total.addmm_(centred.T, centred)
    return total
