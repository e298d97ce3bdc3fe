"""A linear classifier that is trained during a pretraining, to observe the encoder's accuracy, as in the released code.

The classifier learns from labels, which must not affect the encoder. Its gradient therefore does not reach the encoder,
and its accuracy is never used to choose anything.
"""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.resnet import initialise_weights
from harness.specs.pretraining import OptimizerSpec
from harness.training.distributed import Ranks
from harness.training.optimizers import build_optimizer


class OnlineClassifier:
    """A linear classifier on the encoder's output for the first view, with the encoder's type of optimizer."""

    def __init__(
        self, features: int, classes: int, spec: OptimizerSpec, device: torch.device, dtype: torch.dtype
    ) -> None:
        layer = nn.Linear(features, classes)
        initialise_weights(layer)
        self.layer = layer.to(device, dtype)
        self.optimizer = build_optimizer(spec, self.layer, nn.Identity(), None)
        self.correct = torch.zeros((), device=device)

    def update(self, representations: Tensor, labels: Tensor, learning_rate: float, ranks: Ranks) -> None:
        """Store in `correct` the fraction of this update's images that are classified correctly, then train on them."""
        logits = self.layer(representations.detach())
        self.correct = (logits.argmax(1) == labels).float().mean()
        self.optimizer.zero_grad(set_to_none=True)
        with ranks.average_gradients(list(self.layer.parameters())):
            F.cross_entropy(logits, labels).backward()
        for group in self.optimizer.param_groups:
            group["lr"] = learning_rate
        self.optimizer.step()

    def top1(self, ranks: Ranks) -> float:
        """Return the percentage of correctly classified images in the last update."""
        return 100 * float(ranks.average(self.correct))

    def state_dict(self) -> dict[str, Any]:
        """Return the state of the classifier and its optimizer, for a checkpoint."""
        return {"layer": self.layer.state_dict(), "optimizer": self.optimizer.state_dict()}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        """Restore the classifier and its optimizer from a checkpoint."""
        self.layer.load_state_dict(state["layer"])
        self.optimizer.load_state_dict(state["optimizer"])
