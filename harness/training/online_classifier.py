"""A linear classifier that is trained during a pretraining, to observe the encoder's accuracy, as in the released code.

The classifier learns from labels, which must not affect the encoder. Its gradient therefore does not reach the encoder,
and its accuracy is never used to choose anything.
"""

from __future__ import annotations

from dataclasses import replace

import torch
from torch import Tensor, nn

from harness.methods.supervised import Supervised
from harness.models.initialisation import initialise_weights
from harness.specs.pretraining import USUAL_EXCLUSIONS, OptimizerSpec
from harness.training.state import TrainingState
from harness.training.step import train_step


class OnlineClassifier:
    """A linear classifier on the encoder's output for the first view, with the encoder's optimizer and schedule."""

    def __init__(self, pretraining: TrainingState, optimizer: OptimizerSpec, classes: int) -> None:
        encoder, ranks = pretraining.method.encoder, pretraining.ranks
        self.layer = nn.Linear(encoder.features, classes)
        initialise_weights(self.layer)
        method = Supervised(self.layer, classes).to(ranks.device, next(encoder.parameters()).dtype)
        optimizer = replace(optimizer, no_decay=(USUAL_EXCLUSIONS,))  # patterns name the pretraining's parameters
        self.state = TrainingState(method, optimizer, pretraining.learning_rate, pretraining.total, "float32", ranks)
        self._correct = torch.zeros(1, device=ranks.device)

    def update(self, step: int, representations: Tensor, labels: Tensor) -> None:
        """Classify the images of an update, then train on them."""
        self.state.step = step  # the classifier may have been added when the run was resumed
        finite = representations.detach().nan_to_num(0, 0, 0)  # one overflow in float16 would ruin the weights
        self._correct = train_step(self.state, [(finite, labels)])[1]["correct"]

    def top1(self) -> float:
        """Return the percentage of correctly classified images in the last update."""
        return self.state.ranks.percentage(self._correct)
