"""Define a method: it owns its networks, and says what its loss is and what happens after an update."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from itertools import groupby
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from harness.models.encoder import Encoder
from harness.models.norm import ViewsInBatch

# tensors with one row for each image, for the metrics and for `after_update`; they pass no gradient
Outputs = dict[str, Tensor]


def gather_in_one_process(tensor: Tensor) -> Tensor:
    """Return `tensor`, which already holds all images if no other process shares its batch statistics."""
    return tensor


@dataclass(frozen=True, kw_only=True)
class ParameterGroup:
    """How the optimizer treats a part of a method.

    Attributes:
        multiplier: a factor on the learning rate; with 0, the part is not trained.
        decays: whether its weights get weight decay and the scaling of LARS; if not, they are treated like biases.
        constant_rate: whether its learning rate stays at the peak, without warm-up and decay.

    """

    multiplier: float = 1.0
    decays: bool = True
    constant_rate: bool = False


class Method(nn.Module):
    """A way to train networks, which `train_step` in harness/training/step.py executes.

    A method is a torch module. Its parameters are trained if they require a gradient, and a checkpoint holds all its
    parameters and buffers. Parts that are named `projector` or `predictor` get the optimizer's multiplier of that name.

    A method is written for one process and one precision. `TrainingState` sets up everything else around it.

    Attributes:
        views: the number of augmented views of each image that `loss` gets.
        uses_labels: whether `loss` gets the labels after the views.
        gather: concatenates a tensor over the processes that share batch statistics, and passes gradients back.
        offset: the position of this process's images in the result of `gather`.
        gather_all: concatenates a tensor over all processes, also those that do not share batch statistics.
        outputs: what `loss` has returned beside the loss, for this process's images of the last update.
        step, total: the number of the current update, counted from 0, and the number of all updates.
        parameter_groups: how the optimizer treats parts of the method, by names such as `online.projector`.
        autocast: returns the context in which networks compute; losses are computed outside of it.
        joins_views: whether `run_network` passes views of one size in one batch; each keeps its own batch statistics.
        views_in_batch: tells the batch norms how many views such a batch has.

    """

    views: int = 1
    uses_labels: ClassVar[bool] = False

    def __init__(self) -> None:
        super().__init__()
        self.name = type(self).__name__
        self.gather: Callable[[Tensor], Tensor] = gather_in_one_process
        self.offset = 0
        self.gather_all: Callable[[Tensor], Tensor] = gather_in_one_process
        self.outputs: Outputs = {}
        self.step = 0
        self.total = 1
        self.parameter_groups: dict[str, ParameterGroup] = {}
        self.autocast: Callable[[], AbstractContextManager[object]] = nullcontext
        self.joins_views = False
        self.views_in_batch = ViewsInBatch()

    def loss(self, *args: Any, **kwargs: Any) -> tuple[Tensor, Outputs]:
        """Return the mean loss of images that share batch statistics, and the outputs from which metrics follow."""
        raise NotImplementedError(f"{self.name} defines no loss")

    def after_update(self, step: int, total: int) -> None:
        """Change what is not trained by gradients, after the optimizer's step number `step` of `total`, from 0."""

    def mean_over_all(self, tensor: Tensor) -> Tensor:
        """Return `gather(tensor).mean(0)`, with its gradient, but send only one row for each process."""
        return self.gather(tensor.mean(0, keepdim=True)).mean(0)

    def collect(self, name: str) -> Tensor:
        """Return the output `name` of `loss` for all images of the update, in their order; for use in `after_update`.

        `loss` is called once for each micro-batch, and must therefore change nothing. A queue or a
        centre that is changed from this tensor is the same in all processes, whatever their number.
        """
        return self.gather_all(self.outputs[name])

    def metrics(self) -> dict[str, float]:
        """Return the numbers that the method adds to the learning curves."""
        return {}

    def loss_range(self) -> tuple[float, float]:
        """Return the lowest and the highest value that the loss can have; a run fails if it leaves this range."""
        return -math.inf, math.inf

    @property
    def encoder(self) -> Encoder:
        """The encoder that is evaluated after the training: the part of this name, or else the method's first one."""
        owner = self._modules.get("encoder")
        if owner is None:
            owner = self
        return next(module for module in owner.modules() if isinstance(module, Encoder))

    def run_network(self, network: nn.Module, *views: Tensor) -> list[Any]:
        """Return the network's output for each view, in the views' dtype; an output is a tensor or a tuple of them."""
        passes = []  # the output of each pass through the network, and the number of views in it
        with self.autocast():
            if self.joins_views:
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


def _split_views(tensor: Tensor, count: int) -> tuple[Tensor, ...]:
    # the backward pass of `chunk` would copy the gradient, even for a single part
    return tensor.chunk(count) if count > 1 else (tensor,)
