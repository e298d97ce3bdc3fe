"""Compute a score on several ranks that run one after the other in this process, without starting processes."""

from collections.abc import Callable
from dataclasses import dataclass, field

import torch
from torch import Tensor

from harness.training.batch_plan import BatchPlan
from harness.training.distributed import Ranks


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
            return mine if mine.any() else torch.ones_like(mine)  # a rank without images would divide by zero
        place = self._given.get(rank, 0)
        self._given[rank] = place + 1
        return torch.stack([values[place] for values in self._brought.values()]).sum(0, dtype=mine.dtype)


@dataclass(frozen=True)
class Simulated(Ranks):
    """One of several ranks that run one after the other in this process."""

    sums: Sums = field(default_factory=Sums)

    def sum_counts(self, counts: Tensor) -> Tensor:
        return self.sums.of(self.plan.rank, counts)

    def rank0_first[T](self, function: Callable[[], T]) -> T:
        return function()


def score_on_ranks[T](world: int, score: Callable[[Ranks], T]) -> list[T]:
    """Return the scores that each of `world` ranks finds.

    Each rank runs twice: first to contribute its values, then to receive the sums.
    """
    sums = Sums()
    ranks = [Simulated(BatchPlan(world, 1, world, rank), sums=sums) for rank in range(world)]
    for each in ranks:
        score(each)
    sums.all_brought = True
    return [score(each) for each in ranks]
