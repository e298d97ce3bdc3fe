"""Check the cross-entropies for smoothed labels and for binary labels (flags) against their definitions."""

import math

import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from harness.methods.supervised import multilabel_bce, smoothed_cross_entropy, smoothed_label_entropy


@pytest.mark.parametrize("smoothing", [0.0, 0.1, 0.7])
def test_the_loss_equals_its_definition(smoothing: float) -> None:
    """Check the cross-entropy with label smoothing against a loop over images and classes."""
    logits = torch.randn(6, 5, dtype=torch.float64, generator=torch.Generator().manual_seed(0))
    labels = [0, 4, 2, 2, 1, 3]
    total = 0.0
    for row, label in zip(logits.tolist(), labels, strict=True):
        normaliser = math.log(sum(math.exp(value) for value in row))
        for c, value in enumerate(row):
            total -= ((1 - smoothing) * (c == label) + smoothing / 5) * (value - normaliser)
    assert smoothed_cross_entropy(logits, torch.tensor(labels), smoothing).item() == pytest.approx(total / 6, rel=1e-12)


@given(st.integers(2, 1000), st.floats(0.01, 0.9), st.integers(0, 100))
def test_the_lower_bound_of_the_loss(classes: int, smoothing: float, seed: int) -> None:
    """Check that the loss with smoothed labels can reach `smoothed_label_entropy`, but never falls below it."""
    label = torch.tensor([0])
    q = torch.full((1, classes), smoothing / classes, dtype=torch.float64)
    q[0, 0] += 1 - smoothing
    least = smoothed_label_entropy(classes, smoothing)
    assert smoothed_cross_entropy(q.log(), label, smoothing).item() == pytest.approx(least, rel=1e-9)
    other = q.log() + 0.1 * torch.randn(q.shape, dtype=q.dtype, generator=torch.Generator().manual_seed(seed))
    assert smoothed_cross_entropy(other, label, smoothing).item() >= least


def test_the_lower_bound_is_0_without_smoothing() -> None:
    assert smoothed_label_entropy(10, 0.0) == 0


FLAGS = st.lists(st.lists(st.sampled_from([1, 0, -1]), min_size=3, max_size=3), min_size=1, max_size=6)


@given(FLAGS, st.integers(0, 100))
def test_the_loss_of_flags_equals_its_definition(flags: list[list[int]], seed: int) -> None:
    """Check the loss for binary labels against a loop: summed over classes, averaged over images.

    A present class contributes -ln p to the loss, an absent class -ln(1 - p), and a class marked as difficult 0.
    """
    logits = 3 * torch.randn(len(flags), 3, dtype=torch.float64, generator=torch.Generator().manual_seed(seed))
    total = 0.0
    for row, own in zip(logits.tolist(), flags, strict=True):
        for value, flag in zip(row, own, strict=True):
            p = 1 / (1 + math.exp(-value))
            total -= {1: math.log(p), 0: 0.0, -1: math.log(1 - p)}[flag]
    found = multilabel_bce(logits, torch.tensor(flags, dtype=torch.int8)).item()
    assert found == pytest.approx(total / len(flags), rel=1e-9, abs=1e-12)


@pytest.mark.parametrize("size", [1e3, -1e3])
def test_large_logits_do_not_overflow(size: float) -> None:
    """Check that large logits do not overflow: ln(1 + e^1000) is 1000."""
    loss = multilabel_bce(torch.full((2, 2), size), torch.tensor([[1, -1], [-1, 0]], dtype=torch.int8))
    assert loss.item() == pytest.approx({1e3: 1000.0, -1e3: 500.0}[size])
