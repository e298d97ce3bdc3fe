"""Define self-supervised pretraining, and choose between self-supervised and supervised pretraining.

As in the paper's released code, a linear classifier can be trained meanwhile, to observe the encoder's accuracy.

The classifier learns from labels, which must not affect the encoder. The classifier's gradient therefore does not reach
the encoder, and its accuracy is never used to choose anything.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from harness.data.storage.prepared_dataset import Dataset
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.training import collapse_diagnostics, invariants
from harness.training.batches import TrainingBatch, ViewFeed, noise_images
from harness.training.checkpoint import save_encoder
from harness.training.distributed import Ranks
from harness.training.loop import Diverged
from harness.training.online_classifier import OnlineClassifier
from harness.training.schedules import total_updates
from harness.training.state import State, SupervisedState, build_state
from harness.training.step import Plan, StepOutputs, update
from harness.training.supervised import Supervised

AVERAGED_EPOCHS = 10  # as in the RAFT paper, alignment and uniformity are averaged over the last ten epochs
# alignment and uniformity use at most this many images of an update, because the number of pairs grows quadratically
PAIRED_IMAGES = 1024
KNN_MEASUREMENTS = 10  # how many times `online_knn` measures the encoder


class Pretraining:
    """Trains the encoder that a spec describes; `results` and `flags` are final after the last update.

    With `online_classifier`, a linear classifier is trained at the same time, and its accuracy is reported.
    `online_knn` returns the accuracies of nearest neighbours for an encoder, which are reported ten times. Neither
    affects the encoder, and neither is part of the run's key.
    """

    name = "pretrain"

    def __init__(
        self,
        spec: PretrainSpec,
        dataset: Dataset,
        ranks: Ranks,
        online_classifier: bool = False,
        online_knn: Callable[[ResNet], dict[str, float]] | None = None,
    ) -> None:
        self.spec, self.ranks, self.device = spec, ranks, ranks.device
        views = spec.data.views
        self._feed = ViewFeed(spec, (views.first, views.second), dataset, ranks)
        self._first = invariants.FirstUpdatesCheck(self._feed.expected_images, ranks, spec)
        self.plan = Plan(spec, self._feed.images)
        self.total = self.plan.total
        self.state = build_state(spec, self.device, ranks)
        self._last: tuple[Tensor, StepOutputs] | None = None
        self._probe: OnlineClassifier | None = None
        if online_classifier:
            features = self.state.online.encoder.features
            self._probe = OnlineClassifier(features, dataset.classes, spec.optimizer, self.device, self.state.dtype)
        self._online_knn = online_knn
        tail = total_updates(min(AVERAGED_EPOCHS, spec.schedule.epochs), self._feed.images, spec.schedule.update_batch)
        self._tail_from = self.total - max(1, tail)

    def feed(self, first: int) -> Iterator[TrainingBatch]:
        return self._feed.batches(first, self.total)

    def verify_prefetching(self, note: Callable[[str], None]) -> None:
        self._feed.verify_prefetching(note)

    def update(self, step: int, batch: TrainingBatch) -> None:
        self._last = update(self.state, self.plan, step, batch.groups, self.ranks)
        if self._probe is not None:
            rate = self.plan.learning_rate(step)
            self._probe.update(self._last[1].representations, batch.labels, rate, self.ranks)
        if step >= self._tail_from:
            numbers = _spread_and_meet(self._last[1], self.ranks)
            self.state.tail = {name: self.state.tail.get(name, 0.0) + number for name, number in numbers.items()}
        if step < invariants.CHECKED_UPDATES:
            invariants.check_state(self.state, self.spec, self.ranks)
        self._first.keep(step, batch.images, self._last[0])

    def trial_update(self, state: State | SupervisedState, number: int) -> Tensor:
        """Execute an update of `state` on random noise, with the learning rate from the middle of the training.

        Return the loss of this update.
        """
        assert isinstance(state, State)
        plan = self.ranks.plan
        shape = (2, plan.groups_per_rank, plan.microbatch, 3, *2 * [self.spec.data.image_size])
        views = noise_images(shape, number, self.device, state.dtype)
        return update(state, self.plan, self.total // 2 + number, zip(*views, strict=True), self.ranks)[0]

    def last_metrics(self) -> dict[str, float]:
        assert self._last is not None, "diagnostics follow an update"
        self._first.look()
        state, (loss, seen) = self.state, self._last
        step = state.updates - 1
        numbers = {
            "loss": float(self.ranks.average(loss)),
            "learning_rate": self.plan.learning_rate(step),
            "updates": float(state.updates),
            "ema_updates": float(state.ema_updates),
        }
        tau = self.plan.tau(step)
        if tau is not None:
            numbers["tau"] = tau
        if not math.isfinite(numbers["loss"]):
            raise Diverged(state.updates, numbers)
        everyone = self.ranks.gather_all(seen.projections)
        numbers["spread"] = collapse_diagnostics.projection_spread(everyone)
        numbers["effective_rank"] = collapse_diagnostics.effective_rank(everyone)
        numbers["representation_norm"] = float(self.ranks.average(collapse_diagnostics.mean_norm(seen.representations)))
        numbers["projection_norm"] = float(collapse_diagnostics.mean_norm(everyone))
        numbers |= {name: float(number) for name, number in _spread_and_meet(seen, self.ranks).items()}
        stalled = self._feed.stalled_ms()
        if stalled is not None:
            numbers["stalled_ms"] = stalled
        if self._probe is not None:
            numbers["online_top1"] = self._probe.top1(self.ranks)
        before = state.history[-1]["updates"] if state.history else 0
        if (
            self._online_knn
            and KNN_MEASUREMENTS * state.updates // self.total > KNN_MEASUREMENTS * before // self.total
        ):
            found = self._online_knn(state.online.encoder)
            numbers |= {"knn_valid": found["top1"], "knn_valid_top5": found["top5"]}
        state.history = [*state.history, numbers][-collapse_diagnostics.LAST_REPORTS :]
        return numbers

    def results(self) -> dict[str, float]:
        """Return each metric's mean over the last reports; for alignment and uniformity, over the last ten epochs."""
        history = self.state.history
        names = ("loss", "spread", "effective_rank", "projection_norm")
        numbers = {name: float(np.mean([one[name] for one in history])) for name in names}
        updates = self.total - self._tail_from
        numbers |= {name: float(total) / updates for name, total in self.state.tail.items()}
        return {f"{self.name}.{name}": value for name, value in numbers.items()}

    def flags(self) -> dict[str, bool]:
        history = self.state.history
        spreads, ranks = [one["spread"] for one in history], [one["effective_rank"] for one in history]
        return {"collapsed": collapse_diagnostics.is_collapsed(spreads, ranks)}

    def save_encoder(self, path: Path) -> None:
        """Save the encoder, without projector and predictor."""
        save_encoder(path, self.state.online.encoder)

    def state_dict(self) -> dict[str, Any]:
        state = self.state.state_dict()
        return state if self._probe is None else {**state, "probe": self._probe.state_dict()}

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.state.load_state_dict(state)
        if self._probe is not None and "probe" in state:  # the checkpoint may lack the online classifier
            self._probe.load_state_dict(state["probe"])

    def close(self) -> None:
        self._feed.close()


def _spread_and_meet(seen: StepOutputs, ranks: Ranks) -> dict[str, Tensor]:
    """Return two metrics of the RAFT paper: alignment of both views' predictions, and uniformity of projections.

    All processes compute both metrics from the same images, so a checkpoint that the first process saves is valid for
    all processes.
    """
    first, second, projections = (ranks.gather_all(x)[:PAIRED_IMAGES] for x in (*seen.predictions, seen.projections))
    align = collapse_diagnostics.alignment(first, second)
    return {"align": align, "uniform": collapse_diagnostics.uniformity(projections)}


def pretraining_task(
    spec: PretrainSpec,
    dataset: Dataset,
    ranks: Ranks,
    online_classifier: bool = False,
    online_knn: Callable[[ResNet], dict[str, float]] | None = None,
) -> Pretraining | Supervised:
    """Return the object that trains the encoder of a spec; supervised training ignores the last two arguments."""
    if spec.objective.name == "supervised":
        return Supervised(spec, dataset, ranks)
    return Pretraining(spec, dataset, ranks, online_classifier, online_knn)
