"""Divide the images of each step among the processes, and decide which processes share batch statistics.

The images that a process gets depend on the number of processes, and on two numbers from the paper: images per step,
and images that share batch statistics. The results are the same for any number of processes.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np


class BatchPlanError(ValueError):
    """Raised if the images of a step cannot be divided evenly among the processes."""


@dataclass(frozen=True)
class BatchPlan:
    """Says which images of each step one process gets.

    Training reads the images as one long sequence of shuffled epochs. The images of a step are divided into groups;
    batch statistics are computed within each group. With U images in a step and S images in a group, group g of
    step k has the positions from k*U + g*S to k*U + (g+1)*S - 1 of the sequence. The groups do not depend on the
    number of processes. If there are fewer processes than groups of images, each process works on several whole groups,
    as micro-batches with gradient accumulation. If there are more processes than groups of images, several
    processes work on each group, and share batch statistics (SyncBatchNorm) and negatives.
    """

    batch_size: int
    bn_batch_size: int
    world: int = 1
    rank: int = 0

    def __post_init__(self) -> None:
        if self.batch_size % self.bn_batch_size:
            raise BatchPlanError(f"bn_batch_size {self.bn_batch_size} does not divide batch_size {self.batch_size}")
        if self.groups % self.world and self.world % self.groups:
            raise BatchPlanError(f"{self.world} ranks cannot share {self.groups} batch norm groups evenly")
        if self.bn_batch_size % self.ranks_per_group:
            raise BatchPlanError(
                f"{self.ranks_per_group} ranks cannot share a batch norm group of {self.bn_batch_size} images evenly"
            )

    @property
    def groups(self) -> int:
        return self.batch_size // self.bn_batch_size

    @property
    def ranks_per_group(self) -> int:
        return max(1, self.world // self.groups)

    @property
    def groups_per_rank(self) -> int:
        """The number of groups of images on which this process works, one after the other."""
        return max(1, self.groups // self.world)

    @property
    def microbatch(self) -> int:
        """The number of images that this process passes through the network at a time."""
        return self.bn_batch_size // self.ranks_per_group

    @property
    def group_ranks(self) -> tuple[int, ...]:
        """The ranks of all processes that share batch statistics with this process, including this one."""
        first = self.rank - self.rank % self.ranks_per_group
        return tuple(range(first, first + self.ranks_per_group))

    @property
    def offset(self) -> int:
        """The position of this process's first image within its group."""
        return (self.rank % self.ranks_per_group) * self.microbatch

    @property
    def first_group(self) -> int:
        """The number of the first group of images on which this process works."""
        return self.rank // self.ranks_per_group * self.groups_per_rank

    @cached_property
    def _within_update(self) -> np.ndarray:
        groups = np.arange(self.first_group, self.first_group + self.groups_per_rank, dtype=np.int64)
        return (groups[:, None] * self.bn_batch_size + self.offset + np.arange(self.microbatch)).reshape(-1)

    def positions(self, first: int, stop: int) -> np.ndarray:
        """Return which positions of the image sequence this process gets in the steps `first` to `stop` - 1."""
        updates = np.arange(first, stop, dtype=np.int64)
        return (updates[:, None] * self.batch_size + self._within_update).reshape(-1)
