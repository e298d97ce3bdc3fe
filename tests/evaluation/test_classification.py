"""Test accuracies against scikit-learn, and VOC's average precision against its definition, on any number of ranks."""

from collections.abc import Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from sklearn.metrics import balanced_accuracy_score, top_k_accuracy_score
from torch import Tensor

from harness.core.errors import DataError
from harness.data.loading.batch import Batch, DrawViewParams
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, decode_labels
from harness.evaluation import classification
from harness.evaluation.classification import Scorer
from harness.training.distributed import Ranks
from tests.support.simulated_ranks import score_on_ranks

CPU = torch.device("cpu")


@pytest.mark.parametrize("split", ["valid", "test"])
def test_accuracies_equal_scikit_learns(split: str, digits: Dataset) -> None:
    """Check the accuracies of two classifiers over a split of several batches."""
    seen: list[Tensor] = []
    weights = torch.randn(2, 3 * 16 * 16, 10, generator=torch.Generator().manual_seed(0))

    def logits(view: Tensor) -> Tensor:
        seen.append(view.flatten(1) @ weights)
        return seen[-1]

    found = Scorer(digits, 16, Ranks.split(1)).scores(split, 2, logits)
    truth = Beton(digits.beton_path(split)).labels[digits.positions(split)]
    assert len(seen) == -(-len(truth) // 256)
    for scores, each in zip(found, torch.cat(seen, dim=1).numpy(), strict=True):
        expected = [100 * top_k_accuracy_score(truth, each, k=k, labels=np.arange(10)) for k in (1, 5)]
        assert [scores["top1"], scores["top5"]] == pytest.approx(expected)
        assert scores["mean_per_class"] == pytest.approx(100 * balanced_accuracy_score(truth, each.argmax(1)))


@dataclass(frozen=True)
class Part:
    """A dataset reduced to the first images of its test split."""

    whole: Dataset
    images: int

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the whole dataset."""
        return getattr(self.whole, name)

    def positions(self, split: str) -> np.ndarray:
        """Return the positions of the first images only."""
        return self.whole.positions(split)[: self.images]


@pytest.mark.slow
@settings(max_examples=20, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(1, 9), st.integers(1, 300))
def test_every_image_counts_once_for_any_number_of_ranks(
    digits: Dataset, monkeypatch: pytest.MonkeyPatch, world: int, images: int
) -> None:
    read: list[int] = []

    class Spy(classification.Loader):
        def batches(self, order: np.ndarray, drawer: DrawViewParams) -> Iterator[Batch]:
            read.extend(order.tolist())
            return super().batches(order, drawer)

    part = Part(digits, images)
    weights = torch.randn(1, 3 * 16 * 16, 10, generator=torch.Generator().manual_seed(world))

    def scored(ranks: Ranks) -> list[dict[str, float]]:
        scorer = Scorer(part, 16, ranks)  # type: ignore[arg-type]  # `Part` has all attributes that Scorer needs
        return scorer.scores("test", 1, lambda view: view.flatten(1) @ weights)

    alone = scored(Ranks.split(1))
    monkeypatch.setattr(classification, "Loader", Spy)
    found = score_on_ranks(world, scored)
    assert sorted(read) == sorted(2 * part.positions("test").tolist())
    for each in found:
        assert each[0] == pytest.approx(alone[0], rel=1e-12)


@pytest.mark.slow
@pytest.mark.ffcv
def test_average_precision_ranks_the_images_of_all_ranks(voc: Dataset) -> None:
    weights = torch.randn(1, 3 * 16 * 16, 5, generator=torch.Generator().manual_seed(0))
    said: list[Tensor] = []

    def scored(ranks: Ranks) -> list[dict[str, float]]:
        def logits(view: Tensor) -> Tensor:
            said.append((view.flatten(1) @ weights).round())  # rounded, so that some logits are equal
            return said[-1]

        return Scorer(voc, 16, ranks).scores("test", 1, logits)

    alone = scored(Ranks.split(1))
    stored = Beton(voc.beton_path("test"))
    flags = np.stack([decode_labels(stored.target(int(position))) for position in voc.positions("test")])
    assert {PRESENT, ABSENT} <= set(flags.flatten())
    (all_said,) = torch.cat(said, dim=1)
    assert alone == [{"map11": classification.map11(all_said, torch.from_numpy(flags))}]
    for world in (2, 3):
        assert score_on_ranks(world, scored) == [alone] * world


@settings(max_examples=25, deadline=None)
@given(st.integers(0, 10_000), st.integers(6, 20), st.integers(1, 40))
def test_accuracies_of_random_logits_equal_scikit_learns(seed: int, classes: int, images: int) -> None:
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


def test_top5_is_always_right_with_fewer_than_five_classes() -> None:
    """Check that every top-5 prediction is correct if there are only three classes."""
    logits = torch.randn(7, 3)
    labels = torch.tensor([0, 1, 2, 0, 1, 2, 0])
    assert classification.top_k_hits(logits, labels)[:, 1].all()


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf])
def test_logits_that_are_not_finite_score_0(value: float) -> None:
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
    best = []
    for level in levels:
        reached = [precision for recall, precision in points if recall >= level]
        best.append(max(reached, default=Fraction(0)))
    return sum(best, Fraction(0)) / 11


@settings(max_examples=200, deadline=None)
@given(st.integers(0, 10_000), st.integers(1, 24), st.integers(1, 4))
def test_average_precision_equals_vocs(seed: int, images: int, classes: int) -> None:
    """Check VOC's mean average precision, also for equal scores, difficult objects and classes without an image."""
    generator = np.random.default_rng(seed)
    logits = torch.from_numpy(generator.integers(-3, 4, (images, classes))).double()  # many scores are equal
    flags = torch.from_numpy(generator.choice([ABSENT, DIFFICULT, PRESENT], (images, classes))).to(torch.int8)
    each = [written_out(logits[:, c].tolist(), flags[:, c].tolist()) for c in range(flags.shape[1])]
    known = [one for one in each if one is not None]
    assume(known)
    assert classification.map11(logits, flags) == pytest.approx(float(100 * sum(known) / len(known)), rel=1e-12)


def test_a_recall_of_3_in_10_reaches_the_level() -> None:
    flags = torch.tensor([PRESENT] * 3 + [ABSENT] * 1000 + [PRESENT] * 7, dtype=torch.int8)[:, None]
    logits = -torch.arange(len(flags)).double()[:, None]
    assert classification.map11(logits, flags) == pytest.approx(100 * (4 + 7 * 10 / 1010) / 11)


def test_flags_without_a_positive_are_an_error() -> None:
    """Check that labels without any positive image are an error, since there is nothing to average."""
    flags = torch.full((3, 2), ABSENT, dtype=torch.int8)
    with pytest.raises(DataError):
        classification.map11(torch.zeros(3, 2), flags)
    flags[0, 0] = PRESENT
    assert classification.map11(torch.zeros(3, 2), flags) > 0
