"""Code for evaluations that train a network on labels; the network consists of an encoder and new layers."""

from __future__ import annotations

import warnings
from typing import Any, Generic, TypeVar

from torch import nn

from harness.specs.base import EndToEndSpec, Precision
from harness.specs.pretraining import OptimizerSpec
from harness.training.batches import BatchFeed, noise_images
from harness.training.compilation import all_ranks_can_compile, compile_for_training
from harness.training.optimizers import build_optimizer

N = TypeVar("N", bound=nn.Module)


class FinetuneTask(Generic[N]):
    """Holds a network and its optimizer.

    The network consists of the parts `encoder`, `head` and, in some networks, `last`.
    """

    def __init__(
        self,
        spec: EndToEndSpec,
        feed: BatchFeed[Any],
        network: N,
        encoder: nn.Module,
        head: nn.Module,
        last: nn.Module | None = None,
    ) -> None:
        self.network, self._reading = network, feed
        sgd = OptimizerSpec(
            name="sgd",
            base_lr=spec.learning_rate,
            weight_decay=spec.weight_decay,
            momentum=spec.momentum,
            trust=None,
        )
        self.optimizer = build_optimizer(sgd, encoder, head, last)
        self.updates = 0

    def compile_for(self, images: int, height: int, width: int, precision: Precision) -> None:
        """Compile the network for batches of the given shape, if kernels can be compiled for the device."""
        weight = next(self.network.parameters())
        if all_ranks_can_compile(weight.device, warnings.warn):
            view = noise_images((images, 3, height, width), 0, weight.device, weight.dtype)
            compile_for_training(self.network, view, precision)

    @property
    def networks(self) -> list[nn.Module]:
        return [self.network]

    def parameters(self) -> list[nn.Parameter]:
        return list(self.network.parameters())

    def state_dict(self) -> dict[str, Any]:
        return {
            "network": self.network.state_dict(),
            "optimizer": self.optimizer.state_dict(),
            "updates": self.updates,
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.network.load_state_dict(state["network"])
        self.optimizer.load_state_dict(state["optimizer"])
        self.updates = state["updates"]

    def close(self) -> None:
        self._reading.close()
