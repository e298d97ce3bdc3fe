"""Test the accuracies of classifiers over a whole split against scikit-learn, for any number of ranks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from sklearn.metrics import balanced_accuracy_score, top_k_accuracy_score
from torch import Tensor

from harness.data.loading.batch import Batch, DrawViewParams
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import ABSENT, PRESENT, decode_labels
from harness.evaluation import classification
from harness.evaluation.classification import Scorer
from harness.training.batch_plan import BatchPlan
from harness.training.distributed import Ranks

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


class Sums:
    """A sum over simulated ranks, which run one after the other."""

    def __init__(self) -> None:
        self._brought: dict[int, list[Tensor]] = {}
        self._given: dict[int, int] = {}
        self.all_brought = False

    def of(self, rank: int, mine: Tensor) -> Tensor:
        """Return the sum over all ranks once every rank has contributed; until then, return a placeholder."""
        if not self.all_brought:
            self._brought.setdefault(rank, []).append(mine.clone())
            return torch.ones_like(mine)
        place = self._given.get(rank, 0)
        self._given[rank] = place + 1
        return torch.stack([values[place] for values in self._brought.values()]).sum(0, dtype=mine.dtype)


@dataclass(frozen=True)
class Simulated(Ranks):
    """One of several ranks that run one after the other in this process."""

    sums: Sums = field(default_factory=Sums)

    def sum_counts(self, counts: Tensor) -> Tensor:
        return self.sums.of(self.plan.rank, counts)


def together(world: int, score: Callable[[Ranks], list[dict[str, float]]]) -> list[list[dict[str, float]]]:
    """Return the scores that each of `world` ranks finds.

    Each rank runs twice: first to contribute its values, then to receive the sums.
    """
    sums = Sums()
    ranks = [Simulated(BatchPlan(world, 1, world, rank), sums=sums) for rank in range(world)]
    for each in ranks:
        score(each)
    sums.all_brought = True
    return [score(each) for each in ranks]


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


@settings(max_examples=20, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(1, 9), st.integers(1, 300))
def test_every_image_counts_once_for_any_number_of_ranks(
    digits: Dataset, monkeypatch: pytest.MonkeyPatch, world: int, images: int
) -> None:
    """Check that any number of ranks reads each image exactly once and finds the same scores as one rank."""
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
    found = together(world, scored)
    assert sorted(read) == sorted(2 * part.positions("test").tolist())
    for each in found:
        assert each[0] == pytest.approx(alone[0], rel=1e-12)


@pytest.mark.ffcv
def test_average_precision_ranks_the_images_of_all_ranks(voc: Dataset) -> None:
    """Check that VOC's average precision sorts the images of all processes in a single list."""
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
        assert together(world, scored) == [alone] * world
