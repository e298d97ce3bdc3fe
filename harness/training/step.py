"""One update of any method."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext
from typing import Any

import torch
from torch import Tensor

from harness.methods.base import Outputs
from harness.models.norm import update_running_stats
from harness.training.state import TrainingState


def train_step(state: TrainingState, groups: Sequence[tuple[Any, ...]]) -> tuple[Tensor, Outputs]:
    """Execute the next update; return the mean loss and the method's outputs for the images of this process.

    A group holds the arguments of the method's `loss` for images that share batch statistics, such as their two views.
    Most updates have a single group. As in the paper's Table 16, the gradient is the mean over all groups.
    """
    method, optimizer, ranks = state.method, state.optimizer, state.ranks

    optimizer.zero_grad(set_to_none=True)
    losses, outputs = [], []
    for number, group in enumerate(groups, start=1):
        loss, output = method.loss(*group)
        # the processes exchange their gradients once, during the last backward pass
        with ranks.average_gradients(state.trained_parameters()) if number == len(groups) else nullcontext():
            (loss / len(groups)).backward()
        losses.append(loss.detach())
        outputs.append({name: tensor.detach() for name, tensor in output.items()})

    for parameter_group in optimizer.param_groups:
        parameter_group["lr"] = state.learning_rate(state.step) * parameter_group["multiplier"]
    optimizer.step()

    # if all images of the update are in one group, all processes already have the same batch statistics
    update_running_stats([method], across=ranks.world_group if ranks.plan.groups > 1 else None)
    method.after_update(state.step, state.total)
    state.step += 1
    return torch.stack(losses).mean(), {name: torch.cat([output[name] for output in outputs]) for name in outputs[0]}
