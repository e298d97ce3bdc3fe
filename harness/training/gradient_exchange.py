"""Average gradients over all processes, in one all-reduce after the backward pass.

torch's DistributedDataParallel also averages gradients, but only for a single module whose forward pass it controls.
DistributedDataParallel does not suit our updates, which involve several networks, several passes whose gradients are
added up, and layers that exchange data between processes. docs/notes/speed.md says what the all-reduce costs.
"""

from __future__ import annotations

from collections.abc import Iterable

import torch
import torch.distributed as dist
from torch import Tensor


def average_gradients(parameters: Iterable[Tensor], group: dist.ProcessGroup | None) -> None:
    """Replace each gradient by its mean over the processes of `group`, in which the same parameters must have one.

    The loss of each process is a mean over its own images, so the averaged gradient is that of the whole batch.
    """
    if group is None:
        return
    reached = [parameter for parameter in parameters if parameter.grad is not None]
    flat = torch.cat([_in_memory_order(parameter) for parameter in reached])
    dist.all_reduce(flat, group=group)
    means = flat.div_(group.size()).split([parameter.numel() for parameter in reached])
    for parameter, mean in zip(reached, means, strict=True):
        parameter.grad = mean.as_strided(parameter.shape, parameter.stride())


def _in_memory_order(parameter: Tensor) -> Tensor:
    """Return the gradient of a parameter as a one-dimensional tensor, in the parameter's memory order."""
    gradient = parameter.grad
    assert gradient is not None
    if gradient.stride() != parameter.stride():
        gradient = torch.empty_like(parameter).copy_(gradient)
    return gradient.detach().as_strided((gradient.numel(),), (1,))
