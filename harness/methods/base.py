"""Define a method: it owns its networks, and says what its loss is and what happens after an update."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from harness.models.encoder import Encoder

# tensors with one row for each image, from which metrics are computed; they do not affect the training
Outputs = dict[str, Tensor]


def gather_in_one_process(tensor: Tensor) -> Tensor:
    """Return `tensor`, which already holds all images if no other process shares its batch statistics."""
    return tensor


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
        autocast: returns the context in which networks compute; losses are computed outside of it.
        joins_views: whether `run_network` passes all views in one batch, in which each has its own batch statistics.

    """

    views: int = 1
    uses_labels: ClassVar[bool] = False

    def __init__(self) -> None:
        super().__init__()
        self.name = type(self).__name__
        self.gather: Callable[[Tensor], Tensor] = gather_in_one_process
        self.offset = 0
        self.autocast: Callable[[], AbstractContextManager[object]] = nullcontext
        self.joins_views = False

    def loss(self, *args: Any, **kwargs: Any) -> tuple[Tensor, Outputs]:
        """Return the mean loss of images that share batch statistics, and the outputs from which metrics follow."""
        raise NotImplementedError(f"{self.name} defines no loss")

    def after_update(self, step: int, total: int) -> None:
        """Change what is not trained by gradients, after the optimizer's step number `step` of `total`, from 0."""

    def metrics(self) -> dict[str, float]:
        """Return the numbers that the method adds to the learning curves."""
        return {}

    def loss_range(self) -> tuple[float, float]:
        """Return the lowest and the highest value that the loss can have; a run fails if it leaves this range."""
        return -math.inf, math.inf

    @property
    def encoder(self) -> Encoder:
        """The encoder that is evaluated after the training, which is the first one that the method holds."""
        return next(module for module in self.modules() if isinstance(module, Encoder))

    def run_network(self, network: nn.Module, *views: Tensor) -> list[Any]:
        """Return the network's output for each view, in the views' dtype; an output is a tensor or a tuple of them."""
        batches = [torch.cat(views)] if self.joins_views else views
        with self.autocast():
            outputs = [network(batch) for batch in batches]
        per_view: list[Any] = []
        for output in outputs:
            tensors = [tensor.to(views[0].dtype) for tensor in (output if isinstance(output, tuple) else [output])]
            parts = [tensor.chunk(len(views)) if self.joins_views else (tensor,) for tensor in tensors]
            per_view += zip(*parts, strict=True) if isinstance(output, tuple) else parts[0]
        return per_view
