"""Check the first steps of a run for mistakes that raise no error but make its results useless.

The mistakes are: the target network is the online network itself, its EMA skips steps, several
processes use the same images or keep different queues, or batch statistics are computed over a wrong number of images.
"""

import math
from collections.abc import Callable

import numpy as np
import torch
import torch.distributed as dist
from torch import Tensor

from harness.methods.base import Method
from harness.methods.byol import MovingAverage
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import SWITCH_REMEDY
from harness.training.distributed import Ranks
from harness.training.state import TrainingState

CHECKED_UPDATES = 500  # number of steps checked at the start of training
CHECK_EVERY = 25  # number of steps between two checks; more frequent checks would often wait for the GPU
LOSS_RANGE_TOLERANCE = 1e-3  # by this much a loss may exceed its bounds, because of rounding
BUFFER_TOLERANCE = 1e-6  # for the sums of a buffer in two processes, relative to the sum of its absolute values
VARIANCE_TOLERANCE = 1e-4  # for a running variance in two processes, relative to its value


class InvariantError(RuntimeError):
    """Raised if a training run does not do what its spec says, because continuing would be a waste."""


def check_state(state: TrainingState, spec: PretrainSpec) -> None:
    """Check the networks after a step; raise InvariantError for the first mistake that is found."""
    mistake = find_target_mistake(state, spec) or _find_statistics_mistake(state.ranks, spec)
    if state.step % CHECK_EVERY == 1 and state.ranks.plan.world > 1:
        mistake = mistake or _find_buffer_mistake(state) or _find_unshared_statistics(state)
    if mistake:
        raise InvariantError(f"update {state.step}: {mistake}")


class FirstUpdatesCheck:
    """Records the images and losses of the first steps, and checks them in groups of CHECK_EVERY steps.

    Args:
        expected: A function that returns the dataset index of each image that all processes together should use in a
            step.
        ranks: The position of this process among all processes.
        method: The method that is trained, which knows the range of its loss.

    """

    def __init__(self, expected: Callable[[int], np.ndarray], ranks: Ranks, method: Method) -> None:
        self._expected = expected
        self._ranks = ranks
        self._method = method
        self._recorded: list[tuple[int, Tensor, Tensor]] = []

    def record(self, step: int, images: Tensor, loss: Tensor) -> None:
        """Record the dataset index of each image that this process has used in step `step`, and the step's loss."""
        if step < CHECKED_UPDATES:
            self._recorded.append((step, images, loss.detach()))
        if len(self._recorded) == CHECK_EVERY or step == CHECKED_UPDATES:
            self.check()

    def check(self) -> None:
        """Check the recorded steps; raise InvariantError for the first mistake that is found.

        All processes must call this method after the same step.
        """
        recorded = self._recorded
        self._recorded = []
        if not recorded:
            return
        # gather_all concatenates tensors along their first dimension, which must therefore be the images
        steps, images, losses = zip(*recorded, strict=True)
        all_images = self._ranks.gather_all(torch.stack(images, dim=1)).cpu().numpy()
        low, high = self._method.loss_range()
        for step, used, loss in zip(steps, all_images.T, torch.stack(losses).tolist(), strict=True):
            mistake = _find_image_mistake(used, self._expected(step))
            # a loss that is not finite is not a bug: the training loop raises Diverged for it
            is_in_range = low - LOSS_RANGE_TOLERANCE <= loss <= high + LOSS_RANGE_TOLERANCE
            if mistake is None and math.isfinite(loss) and not is_in_range:
                mistake = f"the loss is {loss:g}, but {self._method.name} only allows {low:g} to {high:g}"
            if mistake:
                raise InvariantError(f"update {step + 1}: {mistake}")


def _find_image_mistake(used: np.ndarray, expected: np.ndarray) -> str | None:
    """Return a message if the processes have not used every image of the step exactly once."""
    if np.array_equal(np.sort(used), np.sort(expected)):
        return None
    twice = len(used) - len(np.unique(used)) - (len(expected) - len(np.unique(expected)))
    why = f"{twice} of them twice" if twice > 0 else "but not the images expected for this step"
    return f"the ranks read {len(used)} images for a batch of {len(expected)}, {why}"


def find_target_mistake(state: TrainingState, spec: PretrainSpec) -> str | None:
    """Return a message if the target network is missing, is surplus, or has a mistake of its own."""
    kind = spec.objective.target
    is_declared = kind in ("ema", "constant")
    averages = [network for network in state.networks if isinstance(network, MovingAverage)]
    if not averages:
        # a custom class may move its teacher by code of its own, which cannot be checked here
        if is_declared and not spec.objective.is_custom_class:
            return f"the target {kind} needs a separate network"
        return None
    if not is_declared:
        if spec.objective.is_custom_class:
            return f'{state.method.name} has a MovingAverage; declare target="ema" in @method'
        return f"the target {kind} must not have a separate network"
    return _find_average_mistake(state, averages[0], expected_updates=state.step if kind == "ema" else 0)


def _find_average_mistake(state: TrainingState, target: MovingAverage, expected_updates: int) -> str | None:
    """Return a message if a target network is trained by gradients, or was not updated as often as expected."""
    others: set[int] = set()
    for network in state.networks:
        if network is not target:
            others.update(p.data_ptr() for p in network.parameters())
    if any(p.data_ptr() in others for p in target.parameters()):
        return "the target shares parameters with the online network"
    if any(p.requires_grad or p.grad is not None for p in target.parameters()):
        return "a gradient reaches the target network"
    if target.updates != expected_updates:
        remedy = "`after_update` moves it by calling `super().after_update` or `follow`"
        return f"the target was updated {target.updates} times, not {expected_updates}; {remedy}"
    return None


def _find_buffer_mistake(state: TrainingState) -> str | None:
    """Return a message if the processes disagree about a buffer of the method; a checkpoint holds only the first's."""
    for name, buffer in state.own_buffers().items():
        own = torch.stack([buffer.double().sum(), buffer.double().abs().sum()])
        sums, sizes = state.ranks.gather_all(own[None]).cpu().unbind(1)
        if sums.max() - sums.min() > BUFFER_TOLERANCE * sizes.max():
            return f"`self.{name}` differs between the processes; change it only from `self.collect(name)`"
    return None


def _find_unshared_statistics(state: TrainingState) -> str | None:
    """Return a message if the running statistics differ, as they do if compiled code exchanges no batch statistics.

    The check of compiled code cannot find this, because it runs in a single process.
    """
    if not state.batch_norms:
        return None
    own = torch.cat([layer.running_var for layer in state.batch_norms])
    variances = state.ranks.gather_all(own[None]).cpu()
    if torch.any((variances - variances[0]).abs() > VARIANCE_TOLERANCE * variances[0]):
        return f"the processes do not share their batch statistics; {SWITCH_REMEDY}"
    return None


def _find_statistics_mistake(ranks: Ranks, spec: PretrainSpec) -> str | None:
    """Return a message if batch statistics are computed over another number of images than the spec says."""
    sharing = dist.get_world_size(ranks.group) if ranks.group is not None else 1
    images = sharing * ranks.plan.microbatch
    expected = spec.schedule.bn_batch_size
    return None if images == expected else f"batch statistics are over {images} images, not {expected}"
