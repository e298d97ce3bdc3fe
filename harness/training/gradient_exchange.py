"""Average gradients over all processes, while the backward pass is still computing more gradients.

torch's DistributedDataParallel also averages gradients, but only for a single module whose forward pass it controls.
DistributedDataParallel does not suit our updates, which involve several networks, several passes whose gradients are
added up, and layers that exchange data between processes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import torch
import torch.distributed as dist
from torch import Tensor

# gradients are sent in parts of this size, which is large enough to use the full speed of the connection
BUCKET_BYTES = 25 << 20


@contextmanager
def average_gradients(parameters: Sequence[Tensor], world: int, during_backward: bool = True) -> Iterator[None]:
    """Average each parameter's gradient over the ranks, after the backward pass inside the `with` block.

    `during_backward` sends gradients as soon as they are ready, instead of all at the end.
    """
    if world == 1:
        yield
        return
    exchange = _Exchange([parameter for parameter in parameters if parameter.requires_grad], world)
    hooks = [
        parameter.register_post_accumulate_grad_hook(exchange.gradient_hook(number))
        for number, bucket in enumerate(exchange.buckets if during_backward else [])
        for parameter in bucket
    ]
    try:
        yield
    finally:
        for hook in hooks:
            hook.remove()
    exchange.finish()


class _Exchange:
    """Sends each group of gradients to the other processes when it is complete; all processes use the same order."""

    def __init__(self, parameters: Sequence[Tensor], world: int) -> None:
        self._world = world
        self.buckets = _buckets(parameters[::-1])  # the gradients of the last layers are ready first
        self._missing = [len(bucket) for bucket in self.buckets]
        self._sent = 0
        self._in_flight: list[tuple[list[Tensor], Tensor, dist.Work]] = []

    def gradient_hook(self, number: int) -> Callable[[Tensor], None]:
        """Return a function that torch should call when a gradient of group `number` is ready."""

        def arrived(_parameter: Tensor) -> None:
            self._missing[number] -= 1
            while self._sent < len(self.buckets) and not self._missing[self._sent]:
                self._send()

        return arrived

    def finish(self) -> None:
        """Send all remaining groups of gradients, even incomplete ones, and store the mean gradients."""
        while self._sent < len(self.buckets):
            self._send()
        for parameters, sums, work in self._in_flight:
            work.wait()
            means = sums.div_(self._world)
            for parameter, part in zip(parameters, means.split([p.numel() for p in parameters]), strict=True):
                parameter.grad = part.as_strided(parameter.shape, parameter.stride())

    def _send(self) -> None:
        reached = [parameter for parameter in self.buckets[self._sent] if parameter.grad is not None]
        self._sent += 1
        if reached:
            flat = torch.cat([_in_memory_order(parameter) for parameter in reached])
            work = dist.all_reduce(flat, async_op=True)
            assert work is not None, "all_reduce must return a handle if async_op is set"
            self._in_flight.append((reached, flat, work))


def _buckets(parameters: Sequence[Tensor]) -> list[list[Tensor]]:
    buckets: list[list[Tensor]] = []
    free_bytes = 0
    for parameter in parameters:
        size = parameter.numel() * parameter.element_size()
        if size > free_bytes:
            buckets.append([])
            free_bytes = BUCKET_BYTES
        buckets[-1].append(parameter)
        free_bytes -= size
    return buckets


def _in_memory_order(parameter: Tensor) -> Tensor:
    """Return the gradient of a parameter as a one-dimensional tensor, in the parameter's memory order."""
    gradient = parameter.grad
    assert gradient is not None
    if gradient.stride() != parameter.stride():
        gradient = torch.empty_like(parameter).copy_(gradient)
    return gradient.detach().as_strided((gradient.numel(),), (1,))
