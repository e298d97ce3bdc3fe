"""Count in which directions the representations point at five moments of a pretraining (RAFT's Figure 3)."""

from __future__ import annotations

import math
from typing import Any

import torch
from torch import Tensor

from harness.specs.metrics import DirectionCounts
from harness.training.distributed import Ranks

MOMENTS = (1 / 300, 50 / 300, 100 / 300, 200 / 300, 1.0)  # fractions of the training: the RAFT paper's five epochs
COUNTED_IMAGES = 1024
SECTORS = 36


def count_directions(representations: Tensor) -> list[int]:
    """Return how many representations lie in each sector of the plane of their first two principal components.

    The sectors run anticlockwise from the first component. The sign of a component is arbitrary, so each is turned
    towards its longer tail.
    """
    y = representations.double().nan_to_num(0, 0, 0)
    left, lengths, _ = torch.linalg.svd(y - y.mean(0), full_matrices=False)
    plane = left[:, :2] * lengths[:2]
    plane = plane * torch.where(plane.pow(3).sum(0) < 0, -1, 1)
    turns = torch.atan2(plane[:, 1], plane[:, 0]) / math.tau
    return torch.bincount((turns * SECTORS).floor().long() % SECTORS, minlength=SECTORS).tolist()


class DirectionLog:
    """Keeps the representations of the last updates before each moment, which costs no additional forward pass."""

    def __init__(self, total: int, ranks: Ranks) -> None:
        self._ranks, self._updates = ranks, math.ceil(COUNTED_IMAGES / ranks.plan.update_batch)
        self._moments = sorted({max(1, round(total * fraction)) for fraction in MOMENTS})
        self._kept: dict[int, list[Tensor]] = {}
        self._counts: dict[int, list[int]] = {}

    def keep(self, done: int, representations: Tensor) -> None:
        """Keep the representations of the update after which `done` updates are finished, if a moment needs them."""
        if moments := [moment for moment in self._moments if 0 <= moment - done < self._updates]:
            gathered = self._ranks.gather_all(representations)[:COUNTED_IMAGES].clone()
            for moment in moments:
                self._kept.setdefault(moment, []).append(gathered)

    def count(self, done: int) -> None:
        """Count the directions of the moments that have passed; this waits for the GPU, so only reports call it."""
        for moment in [moment for moment in self._kept if moment <= done]:
            self._counts[moment] = count_directions(torch.cat([part.cpu() for part in self._kept.pop(moment)]))

    def results(self) -> tuple[DirectionCounts, ...]:
        return tuple(DirectionCounts(moment, tuple(counts)) for moment, counts in sorted(self._counts.items()))

    def state_dict(self) -> dict[str, Any]:
        return {"kept": {moment: list(parts) for moment, parts in self._kept.items()}, "counts": dict(self._counts)}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self._kept = {moment: list(parts) for moment, parts in state["kept"].items()}
        self._counts = dict(state["counts"])
