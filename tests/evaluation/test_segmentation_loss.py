"""Check the cross-entropy of pixels against a loop over pixels and against torch."""

from __future__ import annotations

import math

import pytest
import torch
from torch import Tensor
from torch.nn import functional as F

from harness.evaluation.segmentation import pixel_cross_entropy

VOID = 255


def draw() -> tuple[Tensor, Tensor]:
    """Return logits and a mask of four classes with some void pixels."""
    generator = torch.Generator().manual_seed(0)
    logits = torch.randn(4, 4, 3, 5, dtype=torch.float64, generator=generator)
    mask = torch.randint(0, 4, (4, 3, 5), generator=generator)
    mask[torch.rand(4, 3, 5, generator=generator) < 0.3] = VOID
    mask[0, 0, :] = VOID
    return logits, mask.to(torch.uint8)


def alone(x: Tensor) -> Tensor:
    """Return `x` unchanged, as a gather over a single rank does."""
    return x


def test_the_loss_is_the_mean_over_pixels_with_a_class() -> None:
    """Check the loss against a loop over pixels and against torch's cross-entropy."""
    logits, mask = draw()
    values = []
    for image, y, x in (mask != VOID).nonzero().tolist():
        exponentials = [math.exp(v) for v in logits[image, :, y, x].tolist()]
        values.append(-math.log(exponentials[int(mask[image, y, x])] / sum(exponentials)))
    loss = pixel_cross_entropy(logits, mask, void=VOID, gather=alone)
    assert loss.item() == pytest.approx(sum(values) / len(values), rel=1e-12)
    assert loss.item() == pytest.approx(F.cross_entropy(logits, mask.long(), ignore_index=VOID).item(), rel=1e-12)


def test_each_pixel_has_the_same_weight_on_several_ranks() -> None:
    """Check that each pixel has equal weight if ranks have different numbers of void pixels."""
    logits, mask = draw()
    logits.requires_grad_()
    counts = torch.stack([(part != VOID).sum() for part in mask.split(2)])
    assert counts[0] != counts[1]
    whole = pixel_cross_entropy(logits, mask, void=VOID, gather=alone)
    (expected,) = torch.autograd.grad(whole, logits)
    parts = [
        pixel_cross_entropy(part, labels, void=VOID, gather=lambda x: counts.to(x.dtype))
        for part, labels in zip(logits.split(2), mask.split(2), strict=True)
    ]
    loss = torch.stack(parts).mean()
    torch.testing.assert_close(loss, whole)
    torch.testing.assert_close(torch.autograd.grad(loss, logits)[0], expected)


def test_void_pixels_get_no_gradient() -> None:
    """Check that void pixels get no gradient, and that the loss of a batch with only void pixels is 0."""
    logits, mask = draw()
    logits.requires_grad_()
    pixel_cross_entropy(logits, mask, void=VOID, gather=alone).backward()
    assert logits.grad is not None
    seen = logits.grad.abs().sum(1) > 0
    assert torch.equal(seen, mask != VOID)
    nothing = pixel_cross_entropy(logits, torch.full_like(mask, VOID), void=VOID, gather=alone)
    assert nothing.item() == 0
