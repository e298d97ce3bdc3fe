"""Check the reverse Huber loss against its formula and in limiting cases."""

from __future__ import annotations

import math

import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from torch import Tensor

from harness.evaluation.depth import reverse_huber_loss


def alone(x: Tensor) -> Tensor:
    """Return `x` unchanged, as a gather over a single rank does."""
    return x


def draw(seed: int = 0) -> tuple[Tensor, Tensor]:
    """Return predictions and depths of four images; pixels without depth are 0, as in NYU, or NaN."""
    generator = torch.Generator().manual_seed(seed)
    depth = 10 * torch.rand(4, 5, 3, dtype=torch.float64, generator=generator)
    predicted = depth + torch.randn(4, 5, 3, dtype=torch.float64, generator=generator)
    gaps = torch.rand(4, 5, 3, generator=generator)
    depth[gaps < 0.2] = 0
    depth[gaps > 0.9] = torch.nan
    predicted[gaps < 0.2] = 100  # these pixels have no depth; if they counted, they would have the largest error
    return predicted, depth


def written_out(predicted: list[float], depth: list[float]) -> float:
    """Return Laina et al.'s equation (2) with c = max |x| / 5, averaged over the pixels with a depth."""
    errors = [abs(p - d) for p, d in zip(predicted, depth, strict=True) if math.isfinite(d) and d > 0]
    c = max(errors) / 5
    return sum(x if x <= c else (x * x + c * c) / (2 * c) for x in errors) / len(errors)


@settings(max_examples=25, deadline=None)
@given(st.integers(0, 10_000))
def test_the_loss_equals_the_paper(seed: int) -> None:
    """Check the loss against the formula, with pixels without depth ignored."""
    predicted, depth = draw(seed)
    loss = reverse_huber_loss(predicted, depth, gather=alone)
    expected = written_out(predicted.flatten().tolist(), depth.flatten().tolist())
    assert loss.item() == pytest.approx(expected, rel=1e-12)


def test_an_example() -> None:
    """Check the loss for errors of 0.5, 1, 2 and 5: c is 1, so these errors cost 0.5, 1, 2.5 and 13."""
    predicted, depth = torch.tensor([1.5, 3.0, 1.0, 9.0]), torch.tensor([1.0, 4.0, 3.0, 4.0])
    assert reverse_huber_loss(predicted, depth, gather=alone).item() == pytest.approx((0.5 + 1 + 2.5 + 13) / 4)


def test_the_gradient_equals_the_formula() -> None:
    """Check the gradient: sign(x) for errors |x| <= c and x / c for larger errors, divided by the number of pixels."""
    predicted, depth = draw()
    predicted.requires_grad_()
    reverse_huber_loss(predicted, depth, gather=alone).backward()
    known = torch.isfinite(depth) & (depth > 0)
    x = (predicted.detach() - depth)[known]
    c = x.abs().max() / 5
    expected = torch.where(x.abs() <= c, x.sign(), x / c) / known.sum()
    assert predicted.grad is not None
    torch.testing.assert_close(predicted.grad[known], expected)
    assert not predicted.grad[~known].any()


def test_the_largest_error_is_taken_over_all_ranks() -> None:
    """Check that the largest error and the number of pixels are taken over all ranks."""
    predicted, depth = draw()
    predicted.requires_grad_()
    whole = reverse_huber_loss(predicted, depth, gather=alone)
    (expected,) = torch.autograd.grad(whole, predicted)
    known = torch.isfinite(depth) & (depth > 0)
    error = (predicted.detach() - depth).where(known, 0).abs()
    gathered = [torch.stack([part.max() for part in error.split(2)]), torch.stack([k.sum() for k in known.split(2)])]
    assert gathered[0][0] != gathered[0][1]
    assert gathered[1][0] != gathered[1][1]
    losses = []
    for part, truth in zip(predicted.split(2), depth.split(2), strict=True):
        answers = iter(gathered)
        losses.append(reverse_huber_loss(part, truth, gather=lambda x, answers=answers: next(answers).to(x.dtype)))
    loss = torch.stack(losses).mean()
    torch.testing.assert_close(loss, whole)
    torch.testing.assert_close(torch.autograd.grad(loss, predicted)[0], expected)


@pytest.mark.parametrize("truth", [2.0, 0.0, torch.nan])
def test_without_errors_or_depths_the_loss_is_0(truth: float) -> None:
    """Check that loss and gradient are 0 if all predictions are exact, or if no pixel has a measured depth."""
    predicted = torch.full((2, 3, 3), 2.0, requires_grad=True)
    loss = reverse_huber_loss(predicted, torch.full((2, 3, 3), truth), gather=alone)
    loss.backward()
    assert loss.item() == 0
    assert predicted.grad is not None
    assert not predicted.grad.any()
