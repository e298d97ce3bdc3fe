"""Test accuracies against scikit-learn, and VOC's average precision against its definition."""

from __future__ import annotations

from fractions import Fraction

import numpy as np
import pytest
import torch
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from sklearn.metrics import balanced_accuracy_score, top_k_accuracy_score
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT
from harness.evaluation import classification

CPU = torch.device("cpu")


@settings(max_examples=25, deadline=None)
@given(st.integers(0, 10_000), st.integers(6, 20), st.integers(1, 40))
def test_accuracies_equal_scikit_learns(seed: int, classes: int, images: int) -> None:
    """Check top-1, top-5 and mean per-class accuracy of several classifiers; classes without an image do not count."""
    generator = np.random.default_rng(seed)
    logits = generator.normal(size=(3, images, classes))
    labels = generator.integers(0, classes, images)
    counted = classification.build_tally("class", 3, images, classes, CPU)
    for rows in torch.arange(images).split(7):
        counted.add(rows, torch.from_numpy(logits)[:, rows], torch.from_numpy(labels)[rows])
    for head, found in enumerate(counted.results()):
        for name, k in (("top1", 1), ("top5", 5)):
            expected = top_k_accuracy_score(labels, logits[head], k=k, labels=range(classes))
            assert found[name] == pytest.approx(100 * expected)
        named = logits[head].argmax(1)
        per_class = [np.mean(named[labels == each] == each) for each in np.unique(labels)]
        assert found["mean_per_class"] == pytest.approx(100 * np.mean(per_class))
        if set(named) <= set(labels) and len(set(labels)) > 1:  # scikit-learn warns if classes are missing
            assert found["mean_per_class"] == pytest.approx(100 * balanced_accuracy_score(labels, named))


def test_equal_means_are_equal_numbers() -> None:
    """Check that equally good classifiers get exactly equal mean accuracies, so that rounding does not rank them."""
    labels = torch.arange(3).repeat_interleave(10)
    named = []
    for right in ((1, 2, 3), (3, 2, 1)):
        said = (labels + 1) % 3
        for each in range(3):
            said[10 * each : 10 * each + right[each]] = each
        named.append(torch.nn.functional.one_hot(said, 3))
    counted = classification.build_tally("class", 2, 30, 3, CPU)
    counted.add(torch.arange(30), torch.stack(named).double(), labels)
    assert [found["mean_per_class"] for found in counted.results()] == [20.0, 20.0]
    assert 0.1 + 0.2 + 0.3 != 0.3 + 0.2 + 0.1


def test_fewer_than_five_classes() -> None:
    """Check that every top-5 prediction is correct if there are only three classes."""
    logits, labels = torch.randn(7, 3), torch.tensor([0, 1, 2, 0, 1, 2, 0])
    assert classification.top_k_hits(logits, labels)[:, 1].all()


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf])
def test_logits_that_are_not_finite_score_0(value: float) -> None:
    """Check that a classifier with logits that are not finite scores 0 and does not affect other classifiers."""
    labels = torch.arange(6)
    good = torch.eye(6) + 0.1
    for place in range(6):
        bad = good.clone()
        bad[:, place] = value
        of_bad, of_good = classification.top_k_hits(torch.stack([bad, good]), labels)
        assert not of_bad.any()
        assert of_good[:, 0].all()
        flags = torch.full((6, 6), ABSENT, dtype=torch.int8).fill_diagonal_(PRESENT)
        assert classification.map11(bad, flags) == 0
        assert classification.map11(good, flags) == pytest.approx(100)


def written_out(scores: list[float], flags: list[int]) -> Fraction | None:
    """Return VOC 2007's average precision of one class as an exact fraction."""
    order = sorted(range(len(scores)), key=lambda image: -scores[image])
    order = [image for image in order if flags[image] != DIFFICULT]
    positives = [image for image in order if flags[image] == PRESENT]
    if not positives:
        return None
    points = []
    for depth in range(1, len(order) + 1):
        found = sum(flags[image] == PRESENT for image in order[:depth])
        points.append((Fraction(found, len(positives)), Fraction(found, depth)))
    levels = [Fraction(tenth, 10) for tenth in range(11)]
    best = [max((precision for recall, precision in points if recall >= t), default=Fraction(0)) for t in levels]
    return sum(best, Fraction(0)) / 11


def drawn(draw: st.DrawFn) -> tuple[Tensor, Tensor]:
    """Generate flags and logits with few distinct values, so that many scores are equal."""
    images, classes = draw(st.integers(1, 24)), draw(st.integers(1, 4))
    logits = draw(st.lists(st.integers(-3, 3), min_size=images * classes, max_size=images * classes))
    flags = draw(st.lists(st.sampled_from([ABSENT, DIFFICULT, PRESENT]), min_size=len(logits), max_size=len(logits)))
    shape = (images, classes)
    return torch.tensor(logits).double().view(shape), torch.tensor(flags, dtype=torch.int8).view(shape)


@settings(max_examples=200, deadline=None)
@given(st.composite(drawn)())
def test_average_precision_equals_vocs(case: tuple[Tensor, Tensor]) -> None:
    """Check VOC's mean average precision, also for equal scores, difficult objects and classes without an image."""
    logits, flags = case
    each = [written_out(logits[:, c].tolist(), flags[:, c].tolist()) for c in range(flags.shape[1])]
    known = [one for one in each if one is not None]
    assume(known)
    assert classification.map11(logits, flags) == pytest.approx(float(100 * sum(known) / len(known)), rel=1e-12)


@settings(max_examples=50, deadline=None)
@given(st.composite(drawn)(), st.integers(0, 2**32 - 1))
def test_average_precision_depends_only_on_the_order(case: tuple[Tensor, Tensor], seed: int) -> None:
    """Check that average precision depends only on the order of scores, and ignores images marked as difficult."""
    logits, flags = case
    assume((flags == PRESENT).any())
    noise = 10 * torch.randn(logits.shape, generator=torch.Generator().manual_seed(seed)).double()
    changed = torch.where(flags == DIFFICULT, noise, torch.exp(logits) - 5)
    assert classification.map11(changed, flags) == classification.map11(logits, flags)


def test_average_precision_by_hand() -> None:
    """Check the 11-point average precision of four images, of which the first and the third are positive.

    The precision is 1 at six recall levels, and 2/3 at the other five.
    """
    logits = torch.tensor([[4.0], [3.0], [2.0], [1.0]])
    flags = torch.tensor([[PRESENT], [ABSENT], [PRESENT], [ABSENT]], dtype=torch.int8)
    assert classification.map11(logits, flags) == pytest.approx(100 * (6 + 5 * 2 / 3) / 11)


def test_a_recall_of_3_in_10_reaches_the_level() -> None:
    """Check that a recall of 3/10 counts for the recall level 0.3, despite rounding errors."""
    flags = torch.tensor([PRESENT] * 3 + [ABSENT] * 1000 + [PRESENT] * 7, dtype=torch.int8)[:, None]
    logits = -torch.arange(len(flags)).double()[:, None]
    assert classification.map11(logits, flags) == pytest.approx(100 * (4 + 7 * 10 / 1010) / 11)


def test_flags_without_a_positive_are_an_error() -> None:
    """Check that labels without any positive image are an error, since there is nothing to average."""
    with pytest.raises(DataError, match="no image shows any class"):
        classification.map11(torch.zeros(3, 2), torch.full((3, 2), ABSENT, dtype=torch.int8))
