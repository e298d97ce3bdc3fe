"""Test the two-loop recursion of L-BFGS against the same formula with explicit matrices."""

from __future__ import annotations

import torch
from torch import Tensor

from harness.evaluation.logistic_solver import InverseHessian


def draw(*shape: int, seed: int) -> Tensor:
    return torch.randn(*shape, dtype=torch.float64, generator=torch.Generator().manual_seed(seed))


def pairs(count: int, size: int) -> list[tuple[Tensor, Tensor]]:
    """Return random steps on a convex quadratic function, and the change of its gradient along each step."""
    root = draw(size, size, seed=0)
    return [(step, root @ root.T @ step + step) for step in draw(count, size, seed=1)]


def test_the_recursion_equals_the_matrix_form() -> None:
    """Check that the two-loop recursion equals the BFGS formula in matrix form, applied to the four newest steps."""
    diagonal, gradient = draw(6, seed=2).square() + 0.1, draw(6, seed=3)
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


def test_the_secant_condition() -> None:
    """Check the secant condition: the inverse Hessian maps the newest change of the gradient to the newest step."""
    step, change = draw(3, 4, seed=0), draw(3, 4, seed=1)
    change = change * (step * change).sum().sign()
    inverse = InverseHessian(torch.ones(3, 4, dtype=torch.float64), memory=3)
    inverse.add_pair(step, change)
    torch.testing.assert_close(inverse.multiply(change), step)
