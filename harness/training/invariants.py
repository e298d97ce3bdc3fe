"""Check the first updates of a run for mistakes that raise no error but make its results useless.

The mistakes are: the target network is the online network itself, its moving average leaves out updates, several
processes use the same images, or batch statistics are computed over a wrong number of images.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

import numpy as np
import torch
import torch.distributed as dist
from torch import Tensor

from harness.methods.supervised import smoothed_label_entropy
from harness.specs.datasets import DATASETS
from harness.specs.own_method import range_limits
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.state import State, SupervisedState

CHECKED_UPDATES = 500  # number of updates that are checked, at the start of a training
CHECK_EVERY = 25  # number of updates between two checks; more frequent checks would often wait for the GPU
LOSS_RANGE_TOLERANCE = 1e-3  # by this much a loss may exceed its bounds, because of rounding


class InvariantError(RuntimeError):
    """Raised if a training does not do what its spec says, because continuing would be a waste."""


def check_state(state: State | SupervisedState, spec: PretrainSpec, ranks: Ranks) -> None:
    """Check the networks after an update; raise InvariantError for the first mistake that is found."""
    broken = next(_broken(state, spec, ranks), None)
    if broken:
        raise InvariantError(f"update {state.updates}: {broken}")


class FirstUpdatesCheck:
    """Records the images and losses of the first updates, and checks them in groups of LOOK_EVERY updates.

    Args:
        expected: A function that returns the dataset index of each image that all processes together should use in an
            update.
        ranks: The position of this process among all processes.
        spec: The spec of a pretraining, whose loss has known bounds; None for any other training.

    """

    def __init__(self, expected: Callable[[int], np.ndarray], ranks: Ranks, spec: PretrainSpec | None = None) -> None:
        self._expected, self._ranks, self._spec = expected, ranks, spec
        self._kept: list[tuple[int, Tensor, Tensor]] = []

    def keep(self, step: int, images: Tensor, loss: Tensor) -> None:
        """Record the dataset index of each image that this process has used in update `step`, and the update's loss."""
        if step < CHECKED_UPDATES:
            self._kept.append((step, images, loss.detach()))
        if len(self._kept) == CHECK_EVERY or step == CHECKED_UPDATES:
            self.look()

    def look(self) -> None:
        """Check the recorded updates; raise InvariantError for the first mistake that is found.

        All processes must call this method after the same update.
        """
        kept, self._kept = self._kept, []
        if not kept:
            return
        # gather_all concatenates tensors along their first dimension, which must therefore be the images
        images = torch.stack([each[1] for each in kept], dim=1)
        seen = self._ranks.gather_all(images).cpu().numpy()
        losses = torch.stack([each[2] for each in kept]).tolist()
        for (step, *_), found, loss in zip(kept, seen.T, losses, strict=True):
            broken = next(_misread(found, self._expected(step)), None) or next(self._impossible(loss), None)
            if broken:
                raise InvariantError(f"update {step + 1}: {broken}")

    def _impossible(self, loss: float) -> Iterator[str]:
        # A loss that is not finite is not checked here, because the training raises Diverged for it.
        if self._spec is None or not math.isfinite(loss):
            return
        objective = self._spec.objective
        low, high = range_limits(objective.method.loss_range) if objective.method else loss_range(self._spec)
        if not low - LOSS_RANGE_TOLERANCE <= loss <= high + LOSS_RANGE_TOLERANCE:
            yield f"the loss is {loss:g}, but {(objective.method or objective).name} only allows {low:g} to {high:g}"


def _misread(found: np.ndarray, expected: np.ndarray) -> Iterator[str]:
    """Yield a message if the processes have not used every image of the update exactly once."""
    if not np.array_equal(np.sort(found), np.sort(expected)):
        twice = len(found) - len(np.unique(found)) - (len(expected) - len(np.unique(expected)))
        why = f"{twice} of them twice" if twice > 0 else "but not the ones that this update must use"
        yield f"the ranks read {len(found)} images for an update of {len(expected)}, {why}"


def _broken(state: State | SupervisedState, spec: PretrainSpec, ranks: Ranks) -> Iterator[str]:
    if isinstance(state, State):
        yield from _target(state, spec)
        yield from _counts(state, spec)
    yield from _statistics(spec, ranks)


def _target(state: State, spec: PretrainSpec) -> Iterator[str]:
    own, network = spec.objective.target in ("ema", "constant"), state.target.network
    if own != (network is not None):
        yield f"the target {spec.objective.target} {'needs a' if own else 'must not have a'} network of its own"
    if network is None:
        return
    if {p.data_ptr() for p in network.parameters()} & {p.data_ptr() for p in state.online.parameters()}:
        yield "the target shares parameters with the online network"
    if any(p.requires_grad or p.grad is not None for p in network.parameters()):
        yield "a gradient reaches the target network"


def _counts(state: State, spec: PretrainSpec) -> Iterator[str]:
    expected = state.updates if spec.objective.target == "ema" else 0
    if state.ema_updates != expected:
        yield f"the target was updated {state.ema_updates} times, not {expected}"


def _statistics(spec: PretrainSpec, ranks: Ranks) -> Iterator[str]:
    sharing = dist.get_world_size(ranks.group) if ranks.group is not None else 1
    images = sharing * ranks.plan.microbatch
    if images != spec.schedule.statistics_batch:
        yield f"batch statistics are over {images} images, not {spec.schedule.statistics_batch}"


def loss_range(spec: PretrainSpec) -> tuple[float, float]:
    """Return the lowest and the highest value that the built-in loss of a run with this spec can have.

    BYOL's loss is the sum of two squared distances between vectors of length 1, each of which is at most 4. If beta is
    above 0, each of the two views adds a term that compares it with 2 * statistics_batch - 1 other views. This term is
    2 * temperature * beta * log(S), where S is the sum of exp(cosine / temperature) over the other views. If `scaled`
    is false, 4 is subtracted from the loss, and the result is divided by twice the temperature.

    The loss of supervised training is at least the entropy of the smoothed labels.
    """
    objective = spec.objective
    if objective.name == "supervised":
        return smoothed_label_entropy(DATASETS[spec.data.dataset].classes, objective.label_smoothing), math.inf
    if objective.name == "align":
        weight = objective.cross_model or 0.0
        return min(0.0, 4 * weight), 4 + max(0.0, 4 * weight)
    if objective.normalization != "l2":
        return 0.0, math.inf
    if objective.beta == 0 or objective.temperature is None:
        return 0.0, 8.0
    negatives, furthest = math.log(2 * spec.schedule.statistics_batch - 1), 1 / objective.temperature
    pull = 2 * 2 * objective.temperature * objective.beta
    low, high = pull * (negatives - furthest), 8 + pull * (negatives + furthest)
    if objective.scaled:
        return low, high
    return (low - 4) / (2 * objective.temperature), (high - 4) / (2 * objective.temperature)
