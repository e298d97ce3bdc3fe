"""The base class for methods: a method holds its networks, defines the loss, and has a hook after each step."""

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from itertools import groupby
from typing import Any

import torch
from torch import Tensor, nn

from harness.models.encoder import Encoder
from harness.models.norm import ViewsInBatch

# detached tensors with one row per image, used by the metrics and by `after_update`
Outputs = dict[str, Tensor]

# layers of torch whose output for an image depends neither on the other images nor on random numbers
_PER_IMAGE_LAYERS = (nn.Sequential, nn.Identity, nn.Linear, nn.LayerNorm, nn.GroupNorm, nn.ReLU, nn.LeakyReLU, nn.GELU)


def gather_in_one_process(tensor: Tensor) -> Tensor:
    """Return `tensor` unchanged: the default `gather`, for a process that shares batch statistics with no other."""
    return tensor


@dataclass(frozen=True, kw_only=True)
class ParameterGroup:
    """Optimizer options for a submodule of a method.

    Attributes:
        multiplier: the learning rate multiplier; 0 freezes the submodule.
        decays: whether its weights get weight decay and LARS adaptation.
        constant_rate: whether its learning rate stays at the peak, without warm-up or cosine decay.

    """

    multiplier: float = 1.0
    decays: bool = True
    constant_rate: bool = False


class Method(nn.Module):
    """Base class for training methods, called by `train_step` in harness/training/step.py.

    A method is a torch module. A step changes the parameters that get a gradient in it. A checkpoint holds all
    parameters and buffers, and which parts are frozen or in eval mode. Submodules named `projector` or `predictor` get
    the matching learning rate multiplier.

    Write a method as if for a single process: `TrainingState` sets up distributed training and mixed precision.

    Attributes:
        views: the number of augmented views of each image that `loss` gets.
        uses_labels: whether `loss` gets the labels after the views.
        gather: concatenates a tensor over the processes that share batch statistics, and passes gradients back.
        offset: the position of this process's images in the result of `gather`.
        gather_all: concatenates a tensor over all processes, whether or not they share batch statistics.
        outputs: the extra outputs of `loss` for this process's images in the last step.
        step, total: the current optimizer step, counted from 0, and the total number of steps.
        microbatch: the number of the current micro-batch among those of all processes in the step.
        parameter_groups: optimizer options for submodules, keyed by names such as `online.projector`.
        autocast: returns the mixed-precision context for forward passes; losses are computed outside of it.
        joins_views: whether `run_network` concatenates views of equal size where that changes no result.
        views_in_batch: tells the batch norms how many views such a batch has.

    """

    views: int = 1
    uses_labels: bool = False
    total: int = 1

    def __init__(self) -> None:
        super().__init__()
        self.name = type(self).__name__
        self.gather: Callable[[Tensor], Tensor] = gather_in_one_process
        self.offset = 0
        self.gather_all: Callable[[Tensor], Tensor] = gather_in_one_process
        self.outputs: Outputs = {}
        self.step = 0
        self.total = type(self).total  # a custom class gets it from its run
        self.microbatch = 0
        self.parameter_groups: dict[str, ParameterGroup] = {}
        self.autocast: Callable[[], AbstractContextManager[object]] = nullcontext
        self.joins_views = False
        self.views_in_batch = ViewsInBatch()

    def loss(self, *args: Any, **kwargs: Any) -> tuple[Tensor, Outputs]:
        """Return the mean loss over images that share batch statistics, and a dict of outputs for the metrics."""
        raise NotImplementedError(f"{self.name} defines no loss")

    def after_update(self, step: int, total: int) -> None:
        """Update state such as an EMA or a queue. Called after optimizer step `step` of `total`, counted from 0."""

    def mean_over_all(self, tensor: Tensor) -> Tensor:
        """Return `gather(tensor).mean(0)`, with its gradient, but send only one row for each process."""
        return self.gather(tensor.mean(0, keepdim=True)).mean(0)

    def collect(self, name: str) -> Tensor:
        """Return the output `name` of `loss` for all images of the step, in order; for use in `after_update`.

        `loss` is called once for each micro-batch, and must therefore not modify any state. A queue or centre updated
        from this tensor is identical in all processes, for any number of processes.
        """
        return self.gather_all(self.outputs[name])

    def metrics(self) -> dict[str, float]:
        """Return extra metrics to log."""
        return {}

    def loss_range(self) -> tuple[float, float]:
        """Return the lowest and the highest value that the loss can have; a run fails if it leaves this range."""
        return -math.inf, math.inf

    @property
    def encoder(self) -> Encoder:
        """The encoder to evaluate after training: the submodule named `encoder`, or else the first trained encoder."""
        owner = self._modules.get("encoder")
        if owner is None:
            owner = self
        frozen = []
        for module in owner.modules():
            if isinstance(module, Encoder):
                if any(parameter.requires_grad for parameter in module.parameters()):
                    return module
                frozen.append(module)
        return frozen[0]

    def run_network(self, network: nn.Module, *views: Tensor) -> list[Any]:
        """Return the network's output for each view, in the views' dtype; an output is a tensor or a tuple of them."""
        passes = []  # the output of each pass through the network, and the number of views in it
        with self.autocast():
            if self.joins_views and _keeps_views_apart(network):
                for _, group in groupby(views, Tensor.size):
                    alike = list(group)
                    with self.views_in_batch.set_to(len(alike)):
                        passes.append((network(torch.cat(alike)), len(alike)))
            else:
                passes = [(network(view), 1) for view in views]

        dtype = views[0].dtype
        per_view: list[Any] = []
        for output, count in passes:
            if isinstance(output, tuple):
                parts = [_split_views(tensor.to(dtype), count) for tensor in output]
                per_view += zip(*parts, strict=True)
            else:
                per_view += _split_views(output.to(dtype), count)
        return per_view


def _keeps_views_apart(network: object) -> bool:
    """Return whether a network is known to give each view the same output if several views pass in one batch."""
    if isinstance(network, Encoder):  # a foreign one gets joined views on any hardware
        return True
    if not isinstance(network, nn.Module):
        return False
    is_known = type(network) in _PER_IMAGE_LAYERS or type(network).__module__.startswith("harness.")
    return is_known and all(map(_keeps_views_apart, network.children()))


def _split_views(tensor: Tensor, count: int) -> tuple[Tensor, ...]:
    # the backward pass of `chunk` would copy the gradient, even for a single part
    return tensor.chunk(count) if count > 1 else (tensor,)
