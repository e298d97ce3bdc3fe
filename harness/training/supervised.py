"""Define supervised pretraining, which uses one view of each image and its label."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from harness.data.storage.prepared_dataset import Dataset
from harness.specs.pretraining import PretrainSpec
from harness.training import collapse_diagnostics, invariants
from harness.training.batches import TrainingBatch, ViewFeed, noise_images
from harness.training.checkpoint import save_encoder
from harness.training.distributed import Ranks
from harness.training.loop import Diverged
from harness.training.state import State, SupervisedState, build_supervised
from harness.training.step import Plan, Rates, update_supervised


class Supervised:
    """Trains an encoder and a classifier on labels; harness/evaluation measures the test accuracy."""

    name = "pretrain"

    def __init__(self, spec: PretrainSpec, dataset: Dataset, ranks: Ranks) -> None:
        self.spec, self.ranks = spec, ranks
        self._feed = ViewFeed(spec, (spec.data.views.first,), dataset, ranks)
        self._first = invariants.FirstUpdatesCheck(self._feed.expected_images, ranks, spec)
        self.plan = Plan(spec, self._feed.images)
        self.total = self.plan.total
        self.state = build_supervised(spec, dataset.classes, ranks.device, ranks)
        self._last: tuple[Tensor, Tensor] | None = None  # the loss and the training accuracy of the last update

    def feed(self, first: int) -> Iterator[TrainingBatch]:
        return self._feed.batches(first, self.total)

    def verify_prefetching(self, note: Callable[[str], None]) -> None:
        self._feed.verify_prefetching(note)

    def update(self, step: int, batch: TrainingBatch) -> None:
        labels = batch.labels.split(self.ranks.plan.microbatch)
        groups = ((view, own) for (view,), own in zip(batch.groups, labels, strict=True))
        loss, logits = update_supervised(self.state, self.plan, step, groups, self.ranks)
        self._last = loss, (logits.argmax(1) == batch.labels).double().mean()
        if step < invariants.CHECKED_UPDATES:
            invariants.check_state(self.state, self.spec, self.ranks)
        self._first.keep(step, batch.images, loss)

    def trial_update(self, state: State | SupervisedState, number: int) -> Tensor:
        """Execute an update of `state` on random noise, with the learning rate from the middle of the training.

        Return the loss of this update.
        """
        assert isinstance(state, SupervisedState)
        plan, classifier = self.ranks.plan, state.network.classifier
        shape = (plan.groups_per_rank, plan.microbatch, 3, *2 * [self.spec.data.image_size])
        views = noise_images(shape, number, classifier.weight.device, classifier.weight.dtype)
        labels = torch.arange(plan.microbatch, device=views.device) % classifier.out_features
        groups = ((view, labels) for view in views)
        return update_supervised(state, self.plan, self.total // 2 + number, groups, self.ranks)[0]

    def last_metrics(self) -> dict[str, float]:
        assert self._last is not None, "diagnostics follow an update"
        self._first.look()
        numbers = diagnosed(self._last, self.plan, self.state.updates, self.ranks)
        self.state.history = [*self.state.history, numbers][-collapse_diagnostics.LAST_REPORTS :]
        return numbers

    @torch.no_grad()
    def logits(self, view: Tensor) -> Tensor:
        """Return the network's logits for a batch of images, computed with its running statistics."""
        network = self.state.network.eval()
        logits: Tensor = network(view.to(network.classifier.weight.dtype))
        network.train()
        return logits

    def results(self) -> dict[str, float]:
        """Return each metric's mean over the last reports."""
        names = ("loss", "train_top1")
        means = {name: float(np.mean([one[name] for one in self.state.history])) for name in names}
        return {f"{self.name}.{name}": mean for name, mean in means.items()}

    def flags(self) -> dict[str, bool]:
        """Return no flag for a collapse, because it is measured on projections, which this training does not have."""
        return {}

    def save_encoder(self, path: Path) -> None:
        """Save the encoder, without the classifier."""
        save_encoder(path, self.state.network.encoder)

    def state_dict(self) -> dict[str, Any]:
        return self.state.state_dict()

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.state.load_state_dict(state)

    def close(self) -> None:
        self._feed.close()


def diagnosed(last: tuple[Tensor, Tensor], rates: Rates, updates: int, ranks: Ranks) -> dict[str, float]:
    """Return the metrics of the last update, given the loss and accuracy in each process.

    Raise Diverged if the mean loss is not finite.
    """
    loss, named = last
    return {**descended(loss, rates, updates, ranks), "train_top1": 100 * float(ranks.average(named))}


def descended(loss: Tensor, rates: Rates, updates: int, ranks: Ranks) -> dict[str, float]:
    """Return the metrics of the last update, given the loss in each process.

    Raise Diverged if the mean loss is not finite.

    `updates` is the number of updates so far.
    """
    mean = float(ranks.average(loss))
    numbers = {"loss": mean, "learning_rate": rates.learning_rate(updates - 1), "updates": float(updates)}
    if not math.isfinite(mean):
        raise Diverged(updates, numbers)
    return numbers
