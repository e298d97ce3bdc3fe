"""Data-parallel training: describe the processes that train a network together, and exchange values between them.

Gradients are averaged in one all-reduce after the backward pass. torch's DistributedDataParallel would need a single
module whose forward pass it controls, but a step involves several networks, several passes whose gradients are added
up, and layers that exchange data between processes.

Other values travel as JSON. Anyone who reaches the ports of a run can join it as a rank, so nothing is unpickled.
"""

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

from harness.methods.base import gather_in_one_process
from harness.training.batch_plan import BatchPlan, BatchPlanError

CPU = torch.device("cpu")


@dataclass(frozen=True)
class Ranks:
    """The position of this process among all processes of a run, and the device and threads that it uses.

    Attributes:
        group: the group of processes that share batch statistics with this process; None if there are no others.
        threads: the number of CPU threads for reading images.

    """

    plan: BatchPlan
    group: dist.ProcessGroup | None = None
    device: torch.device = CPU
    threads: int = 1

    @classmethod
    def join(
        cls,
        batch_size: int,
        bn_batch_size: int,
        device: torch.device = CPU,
        threads: int = 1,
        silent_rank_s: float | None = None,
    ) -> Ranks:
        """Take this process's rank from torch.distributed; if it is not initialised, use a single rank.

        `silent_rank_s` is the timeout of new process groups in seconds; the default is torch's own timeout.
        """
        plan = BatchPlan(batch_size, bn_batch_size, *world_and_rank())
        if plan.ranks_per_group == 1:
            return cls(plan, None, device, threads)
        if plan.ranks_per_group == plan.world:
            return cls(plan, dist.group.WORLD, device, threads)
        own = None
        timeout = None if silent_rank_s is None else timedelta(seconds=silent_rank_s)
        for first in range(0, plan.world, plan.ranks_per_group):  # torch requires every rank to create every group
            ranks = tuple(range(first, first + plan.ranks_per_group))
            group = dist.new_group(list(ranks), timeout)
            if ranks == plan.group_ranks:
                assert isinstance(group, dist.ProcessGroup)  # only other ranks get a placeholder
                own = group
        return cls(plan, own, device, threads)

    @classmethod
    def split(cls, batch: int, device: torch.device = CPU, threads: int = 1) -> Ranks:
        """Divide batches into equal parts for all processes, for training runs that do not share batch statistics."""
        world, _ = world_and_rank()
        if batch % world:
            raise BatchPlanError(f"{world} ranks cannot share a batch of {batch} evenly")
        return cls.join(batch, batch // world, device, threads)

    @property
    def gather(self) -> Callable[[Tensor], Tensor]:
        """A function that concatenates a tensor over all processes that share statistics, and passes gradients back."""
        if self.group is None:
            return gather_in_one_process
        return partial(gather_with_gradient, group=self.group)

    def gather_all(self, value: Tensor) -> Tensor:
        """Concatenate the tensors `value` of all processes, for reports and checks."""
        return value if self.world_group is None else gather_with_gradient(value, self.world_group)

    @property
    def world_group(self) -> dist.ProcessGroup | None:
        """The group of all processes; None if there is only one process."""
        return dist.group.WORLD if self.plan.world > 1 else None

    def average(self, value: Tensor) -> Tensor:
        """Return the mean of a value over all processes, for reports; no gradients are passed back."""
        if self.plan.world > 1:
            value = value.detach().clone()
            dist.all_reduce(value)
            value /= self.plan.world
        return value

    def percentage(self, flags: Tensor) -> float:
        """Return the percentage of true values in the tensors `flags` of all processes, which have equal sizes."""
        return 100 * float(self.average(flags.double().mean()))

    def sum_counts(self, counts: Tensor) -> Tensor:
        """Return the sum of `counts` over all processes; `counts` may be overwritten."""
        if self.plan.world > 1:
            dist.all_reduce(counts)
        return counts

    def check_same_step(self, step: int) -> None:
        """Raise RuntimeError in every process if the processes do not all continue from the same step.

        The processes may find different checkpoints if shared storage is not up to date on every node.
        """
        steps = gather_objects(step)
        if len(set(steps)) > 1:
            raise RuntimeError(
                f"the ranks found checkpoints from different steps: {steps}; all ranks must see the same storage"
            )

    def rank0_first[T](self, function: Callable[[], T]) -> T:
        """Call `function` in the first process, then in all others, which can read the files of the first."""
        if self.world_group is None:
            return function()
        if self.plan.rank == 0:
            result = function()
            dist.barrier()
            return result
        dist.barrier()
        return function()


def world_and_rank() -> tuple[int, int]:
    """Return the number of processes, and the rank of this process.

    If torch.distributed is not initialised, there is one process, with rank 0.
    """
    return (dist.get_world_size(), dist.get_rank()) if dist.is_initialized() else (1, 0)


def broadcast_from_rank0[T](function: Callable[[], T]) -> T:
    """Call `function` in the first process only, and return its result in every process.

    The result must be plain data that JSON can hold. Tuples arrive as lists, even if there is only one process.
    """
    world, rank = world_and_rank()
    message = json.dumps(function()).encode() if rank == 0 else b""
    if world > 1:
        size = torch.tensor([len(message)], device=_message_device())
        dist.broadcast(size, src=0)
        padded = _to_tensor(message, int(size))
        dist.broadcast(padded, src=0)
        message = _to_bytes(padded)
    value: T = json.loads(message)
    return value


def gather_objects[T](own: T) -> list[T]:
    """Return the value `own` of every rank, in the order of the ranks; it must be plain data that JSON can hold."""
    world, _ = world_and_rank()
    messages = [json.dumps(own).encode()]
    if world > 1:
        size = torch.tensor([len(messages[0])], device=_message_device())
        sizes = [size.clone() for _ in range(world)]
        dist.all_gather(sizes, size)
        padded = _to_tensor(messages[0], int(max(sizes)))
        gathered = [padded.clone() for _ in range(world)]
        dist.all_gather(gathered, padded)
        messages = [_to_bytes(tensor) for tensor in gathered]
    return [json.loads(message) for message in messages]


def _message_device() -> torch.device:
    """Return the device whose tensors the default process group can send."""
    return torch.device("cuda", torch.cuda.current_device()) if dist.get_backend() == "nccl" else CPU


def _to_tensor(message: bytes, size: int) -> Tensor:
    """Return a message as a tensor of `size` bytes, padded with spaces, which JSON ignores."""
    return torch.frombuffer(bytearray(message.ljust(size)), dtype=torch.uint8).to(_message_device())


def _to_bytes(tensor: Tensor) -> bytes:
    return tensor.cpu().numpy().tobytes()


def average_gradients(parameters: Iterable[Tensor], group: dist.ProcessGroup | None) -> None:
    """Replace each gradient by its mean over the processes of `group`.

    The loss of each process is a mean over its own images, so the averaged gradient is that of the whole batch. A
    parameter that no process has reached keeps no gradient, so that neither weight decay nor momentum changes it.
    """
    if group is None:
        return
    trained = [parameter for parameter in parameters if parameter.requires_grad]
    missed = [number for number, parameter in enumerate(trained) if parameter.grad is None]
    is_reached = trained[0].new_ones(len(trained))
    if missed:
        is_reached[missed] = 0
    flat = torch.cat([*map(_in_memory_order, trained), is_reached])
    dist.all_reduce(flat, group=group)
    sizes = [parameter.numel() for parameter in trained]
    *means, reached_shares = flat.div_(group.size()).split([*sizes, len(trained)])
    for parameter, mean in zip(trained, means, strict=True):
        parameter.grad = mean.as_strided(parameter.shape, parameter.stride())
    if missed:  # reading the shares waits for the GPU, which most steps need not do
        for parameter, share in zip(trained, reached_shares.tolist(), strict=True):
            if not share:
                parameter.grad = None


def _in_memory_order(parameter: Tensor) -> Tensor:
    """Return the gradient of a parameter, or zeros, as a one-dimensional tensor in the parameter's memory order."""
    gradient = parameter.grad
    if gradient is None:
        return parameter.new_zeros(parameter.numel())
    if gradient.stride() != parameter.stride():
        gradient = torch.empty_like(parameter).copy_(gradient)
    return gradient.detach().as_strided((gradient.numel(),), (1,))


def gather_with_gradient(local: Tensor, group: dist.ProcessGroup) -> Tensor:
    """Concatenate the tensors `local` of all processes along the first dimension; all must have the same shape."""
    return _Gather.apply(local, group)


class _Gather(torch.autograd.Function):
    """Concatenates the tensors of all processes in a group.

    In the backward pass, the gradients of all processes for the concatenated tensor are added up.
    """

    @staticmethod
    def forward(ctx: Any, local: Tensor, group: dist.ProcessGroup) -> Tensor:
        ctx.group = group
        ctx.size = local.shape[0]
        gathered = local.new_empty(dist.get_world_size(group) * local.shape[0], *local.shape[1:])
        dist.all_gather_into_tensor(gathered, local.contiguous(), group=group)
        return gathered

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None]:
        gradient = gradient.clone(memory_format=torch.contiguous_format)
        dist.all_reduce(gradient, group=ctx.group)
        first = dist.get_rank(ctx.group) * ctx.size
        return gradient[first : first + ctx.size], None
