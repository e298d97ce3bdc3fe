"""Monitor pretraining without changing it: measures of collapse, directions, and an online classifier.

An encoder has collapsed if it gives almost the same output for every image.
"""

import math
from dataclasses import replace
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from harness.methods.supervised import Supervised
from harness.models.initialisation import initialise_weights
from harness.specs.metrics import DirectionCounts
from harness.specs.optimizers import USUAL_EXCLUSIONS, OptimizerSpec
from harness.training.distributed import Ranks
from harness.training.state import TrainingState
from harness.training.step import train_step

MOMENTS = (1 / 300, 50 / 300, 100 / 300, 200 / 300, 1.0)  # fractions of the training: the RAFT paper's five epochs
COUNTED_IMAGES = 1024
SECTORS = 36


def projection_spread(projections: Tensor) -> float:
    """Return the standard deviation of z/|z| for projections z, averaged over the d dimensions, times sqrt(d).

    The result is 1 if the projections point evenly in all directions, and 0 if all point in the same direction.
    """
    z = F.normalize(projections.detach().double(), dim=1)
    return float(z.std(dim=0, correction=0).mean() * z.shape[1] ** 0.5)


def effective_rank(projections: Tensor) -> float:
    """Return the effective number of dimensions in which projections vary, computed from singular values.

    The result is the exponential of the entropy of the singular values, which are computed from z/|z| minus its mean.
    The result is 1 if all z/|z| lie on a line, and d if they vary equally in all d dimensions.
    """
    z = F.normalize(projections.detach().double(), dim=1)
    values = torch.linalg.svdvals(z - z.mean(dim=0))
    total = values.sum()
    if total <= 1e-12:  # all projections are equal
        return 1.0
    p = values / total
    return float(torch.exp(-(p * torch.log(p.clamp_min(1e-300))).sum()))


def mean_norm(vectors: Tensor) -> Tensor:
    """Return the mean length of the vectors, as a tensor on their device; Figure 7 shows the length of projections."""
    return vectors.detach().double().norm(dim=1).mean()


def alignment(first: Tensor, second: Tensor) -> Tensor:
    """Return E|u1 - u2|^2 / d for the unit vectors of two views: 0 if they are equal, 2 / d if they are independent.

    The RAFT paper defines alignment without dividing by the dimension d, but the values in its tables are divided by
    d = 128: the worst rows show 0.0156 = 2 / 128.
    """
    u1 = F.normalize(first.detach().double(), dim=1)
    u2 = F.normalize(second.detach().double(), dim=1)
    return (u1 - u2).square().mean()


def uniformity(vectors: Tensor) -> Tensor:
    """Return the logarithm of the mean of exp(-2 |u_i - u_j|^2) over all pairs i != j of vectors of length 1.

    The result is 0 if all vectors are equal, and close to -4 if they point in very different directions.
    """
    distances = torch.pdist(F.normalize(vectors.detach().double(), dim=1))
    return (-2 * distances.square()).logsumexp(0) - math.log(len(distances))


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
    """Counts in which directions the representations point at five moments of a pretraining run (RAFT's Figure 3).

    It keeps the representations of the last steps before each moment, which costs no additional forward pass.
    """

    def __init__(self, total: int, ranks: Ranks) -> None:
        self._ranks = ranks
        self._updates = math.ceil(COUNTED_IMAGES / ranks.plan.batch_size)
        self._moments = sorted({max(1, round(total * fraction)) for fraction in MOMENTS})
        self._kept: dict[int, list[Tensor]] = {}
        self._counts: dict[int, list[int]] = {}

    def keep(self, done: int, representations: Tensor) -> None:
        """Keep the representations of step `done` (counted from 1) if they are needed for one of the five moments."""
        moments = [moment for moment in self._moments if 0 <= moment - done < self._updates]
        if moments:
            gathered = self._ranks.gather_all(representations)[:COUNTED_IMAGES].clone()
            for moment in moments:
                self._kept.setdefault(moment, []).append(gathered)

    def count(self, done: int) -> None:
        """Count the directions of the moments that have passed; this waits for the GPU, so only reports call it."""
        for moment in list(self._kept):
            if moment <= done:
                parts = [part.cpu() for part in self._kept.pop(moment)]
                self._counts[moment] = count_directions(torch.cat(parts))

    def results(self) -> tuple[DirectionCounts, ...]:
        return tuple(DirectionCounts(moment, tuple(counts)) for moment, counts in sorted(self._counts.items()))

    def state_dict(self) -> dict[str, Any]:
        return {"kept": {moment: list(parts) for moment, parts in self._kept.items()}, "counts": dict(self._counts)}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self._kept = {moment: list(parts) for moment, parts in state["kept"].items()}
        self._counts = dict(state["counts"])


class OnlineClassifier:
    """A linear classifier on the encoder's output for the first view, with the encoder's optimizer and schedule.

    As in the released code, it gives an accuracy without a separate evaluation. Labels must not affect the encoder,
    so the gradient does not reach it, and the accuracy is never used to choose anything.
    """

    def __init__(self, pretraining: TrainingState, optimizer: OptimizerSpec, classes: int) -> None:
        encoder, ranks = pretraining.method.encoder, pretraining.ranks
        self.layer = nn.Linear(encoder.features, classes)
        initialise_weights(self.layer)
        method = Supervised(self.layer, classes).to(ranks.device, next(encoder.parameters()).dtype)
        optimizer = replace(optimizer, no_decay=(USUAL_EXCLUSIONS,))  # patterns name the pretraining's parameters
        self.state = TrainingState(method, optimizer, pretraining.learning_rate, pretraining.total, "float32", ranks)

    def update(self, representations: Tensor, labels: Tensor) -> None:
        finite = representations.detach().nan_to_num(0, 0, 0)  # one overflow in float16 would ruin the weights
        train_step(self.state, [(finite, labels)])
