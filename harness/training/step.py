"""Compute an update of a pretraining: the gradients, the optimizer's step, and the update of the target network."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Protocol

import torch
from torch import Tensor

from harness.methods.ablations import pair_loss
from harness.methods.optimal_predictor import least_squares_prediction
from harness.methods.supervised import smoothed_cross_entropy
from harness.models import norm
from harness.models.heads import pass_views
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.precision import autocast_networks, forward_in_precision
from harness.training.schedules import peak_learning_rate, tau, total_updates, warmup_and_decay
from harness.training.state import Learner, State, SupervisedState


@dataclass(frozen=True)
class Plan:
    """The learning rate, and the decay rate tau of the target network, for each update of a pretraining."""

    spec: PretrainSpec
    images: int

    def __post_init__(self) -> None:
        if self.total < 1:
            schedule = self.spec.schedule
            shape = f"{schedule.epochs} epochs of {self.images} images with an update batch of {schedule.update_batch}"
            raise ValueError(f"{shape} are less than one update")

    @property
    def total(self) -> int:
        return total_updates(self.spec.schedule.epochs, self.images, self.spec.schedule.update_batch)

    def learning_rate(self, step: int) -> float:
        schedule = self.spec.schedule
        warmup = total_updates(schedule.warmup_epochs, self.images, schedule.update_batch)
        optimizer = self.spec.optimizer
        peak = peak_learning_rate(optimizer.base_lr, schedule.update_batch, optimizer.name)
        return warmup_and_decay(step, self.total, warmup, peak, schedule.decay)

    def tau(self, step: int) -> float | None:
        """Return the target network's decay rate tau for an update; None if this network is not a moving average."""
        objective = self.spec.objective
        base = objective.tau_base
        return None if base is None else tau(step, self.total, base, objective.tau_schedule)


@dataclass(frozen=True)
class StepOutputs:
    """The outputs of the networks in an update, without gradients, from which metrics are computed.

    `representations` and `projections` belong to the first view, and `predictions` to both views.
    """

    representations: Tensor
    projections: Tensor
    predictions: tuple[Tensor, Tensor]

    @classmethod
    def joined(cls, parts: Sequence[StepOutputs]) -> StepOutputs:
        """Concatenate the outputs for all groups of images in an update."""
        first, second = (torch.cat([part.predictions[view] for part in parts]) for view in (0, 1))
        representations = torch.cat([part.representations for part in parts])
        return cls(representations, torch.cat([part.projections for part in parts]), (first, second))


def update(
    state: State, plan: Plan, step: int, groups: Iterable[tuple[Tensor, ...]], ranks: Ranks
) -> tuple[Tensor, StepOutputs]:
    """Execute update `step` on the views in `groups`; return the loss and the outputs in this process.

    Each group consists of both views of the images that share batch statistics. The target network is updated once,
    after the step of the optimizer. `step` counts from 0 and determines tau and the learning rate.
    """
    seen = []

    def losses() -> Iterator[Tensor]:
        for view1, view2 in groups:
            loss, part = group_loss(state, plan.spec, view1, view2, ranks)
            seen.append(part)
            yield loss

    loss = descend(state, plan, step, losses(), ranks)
    moved = plan.tau(step)
    if moved is not None:
        state.target.update(state.online, moved)
        state.ema_updates += 1
    return loss, StepOutputs.joined(seen)


def update_supervised(
    state: SupervisedState, plan: Plan, step: int, groups: Iterable[tuple[Tensor, Tensor]], ranks: Ranks
) -> tuple[Tensor, Tensor]:
    """Execute update `step` on the views and labels in `groups`; return the loss and the logits in this process."""
    seen = []

    def losses() -> Iterator[Tensor]:
        for view, labels in groups:
            logits = forward_in_precision(state.network, view, plan.spec.precision)
            seen.append(logits.detach())
            yield smoothed_cross_entropy(logits, labels, plan.spec.objective.label_smoothing)

    return descend(state, plan, step, losses(), ranks), torch.cat(seen)


class Rates(Protocol):
    """Returns the learning rate of each update."""

    def learning_rate(self, step: int) -> float: ...


def descend(state: Learner, plan: Rates, step: int, losses: Iterable[Tensor], ranks: Ranks) -> Tensor:
    """Execute one step of the optimizer for the losses of all groups of images in this process; return the mean loss.

    Images in the same group share batch statistics. `losses` must be an iterator that computes each loss when it is
    requested, after the backward pass of the previous one. As in the paper, the gradient of an update is the mean over
    all groups. `step` counts from 0 and determines the learning rate.
    """
    state.optimizer.zero_grad(set_to_none=True)
    found: list[Tensor] = []
    for loss in losses:
        found.append(loss.detach())
        last = len(found) == ranks.plan.groups_per_rank
        with ranks.average_gradients(state.parameters()) if last else nullcontext():
            (loss / ranks.plan.groups_per_rank).backward()
    for group in state.optimizer.param_groups:
        group["lr"] = plan.learning_rate(step) * group["multiplier"]
    state.optimizer.step()
    # if all images are in one group, all processes have equal batch statistics, which need not be averaged
    norm.update_running_stats(state.networks, across=ranks.everyone if ranks.plan.groups > 1 else None)
    state.updates += 1
    return torch.stack(found).mean()


def group_loss(
    state: State, spec: PretrainSpec, view1: Tensor, view2: Tensor, ranks: Ranks
) -> tuple[Tensor, StepOutputs]:
    """Return the loss and the outputs for images that share batch statistics; each view has its own statistics."""
    views, together = (view1, view2), state.views_together
    with autocast_networks(spec.precision, view1.device):
        (representations, online1), (_, online2) = pass_views(state.online, views, together=together)
        target1, target2 = state.target.project(views, (online1, online2), together=together)
    # everything outside the networks is computed with the dtype of the parameters
    online, target = (
        (first.to(state.dtype), second.to(state.dtype)) for first, second in ((online1, online2), (target1, target2))
    )
    phi1, phi2 = _predictions(state, spec, online, target, ranks)
    if spec.objective.name == "own":
        assert state.method is not None, "the method is loaded before the first update"
        loss = state.method((phi1, phi2), target, ranks.gather)
    else:
        loss = pair_loss(spec.objective, (phi1, phi2), target, gather=ranks.gather, offset=ranks.plan.offset)
    seen = representations.detach().to(state.dtype), online[0].detach(), (phi1.detach(), phi2.detach())
    return loss, StepOutputs(*seen)


def _predictions(
    state: State, spec: PretrainSpec, online: tuple[Tensor, Tensor], target: tuple[Tensor, Tensor], ranks: Ranks
) -> tuple[Tensor, Tensor]:
    """Return the predictions for both online projections; without a predictor, return the projections themselves."""
    # the online projections of each view are fitted to the target projections of the other view
    if spec.objective.predictor_fit == "least_squares":
        first = least_squares_prediction(online[0], target[1], gather=ranks.gather)
        return first, least_squares_prediction(online[1], target[0], gather=ranks.gather)
    if state.predictor is None:
        return online
    with autocast_networks(spec.precision, online[0].device):
        first, second = pass_views(state.predictor, online, together=state.views_together)
    return first.to(state.dtype), second.to(state.dtype)
