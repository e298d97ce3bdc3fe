"""Minimise the objective by L-BFGS with a diagonal estimate of the curvature.

The versions of L-BFGS in torch and scipy do not accept an estimate of the curvature, and compute the whole objective at
every step of a line search.
"""

from __future__ import annotations

import math
from collections import deque

import torch
from torch import Tensor

from harness.evaluation.logistic_regression.problem import Iterate, LogisticProblem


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
        remaining, shares = gradient.clone(), []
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


# a fit has converged when half its squared Newton decrement is below this fraction of the objective
RELATIVE_GAP = 1e-8
HISTORY_STEPS = 10  # number of steps from which L-BFGS estimates the curvature
SLOPE_FRACTION = 0.1  # a line search ends when the slope has fallen to this fraction of its initial value
ROUNDING_TOLERANCE = 1e-12  # an increase of the objective by less than this fraction is treated as a rounding error
MAX_LINE_SEARCH_STEPS = 40  # largest number of tries in a line search; a try needs no product with the features


def minimise(
    problem: LogisticProblem, strength: float, iterate: Iterate, tolerance: float, iterations: int
) -> tuple[Iterate, int, bool]:
    """Return the minimum, the number of iterations used, and whether the fit converged."""
    inverse = InverseHessian(problem.diagonal(strength, iterate), HISTORY_STEPS)
    gradient = problem.gradient(strength, iterate)
    for taken in range(iterations + 1):
        direction = -inverse.multiply(gradient)
        slope = float((gradient * direction).sum())
        if -slope / 2 <= RELATIVE_GAP * problem.objective(strength, iterate) and problem.is_stationary(
            gradient, tolerance
        ):
            return iterate, taken, True
        reached = line_search(problem, strength, iterate, direction, slope) if taken < iterations else None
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
    penalty_slope, penalty_curvature = strength * float((weights * moved).sum()), strength * float(moved.square().sum())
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
        low, high = (low, step) if trial_slope > 0 else (step, high)
        curvature = problem.loss.curvature(trial.point, change) + penalty_curvature
        newton = step - trial_slope / curvature if lower and curvature > 0 else math.inf
        inside = low < newton < high
        step = newton if inside else (low + high) / 2 if high < math.inf else 2 * step
    return None
