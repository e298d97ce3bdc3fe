"""Fine-tune an encoder: train it on labelled images, together with new layers.

`Finetuning` adds a linear classifier. Its base class `FinetuneTask` also trains segmentation, detection and depth.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Generic, TypeVar

import torch
from torch import Tensor, nn

from harness.data.augmentation.random_params import crop_flip_view
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import Scorer, chance_score, check_every_class_occurs
from harness.evaluation.selection import selection_metric
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Method, Outputs
from harness.methods.supervised import Supervised
from harness.models import norm
from harness.models.encoder import Encoder
from harness.models.heads import Classifier
from harness.models.norm import adopt_batch_norms
from harness.models.tensor_files import load_tensors, save_tensors
from harness.specs.base import EndToEndSpec
from harness.specs.datasets import DATASETS
from harness.specs.finetune import FinetuneSpec
from harness.specs.pretraining import OptimizerSpec, peak_learning_rate
from harness.training.batches import BatchFeed, TrainingBatch, ViewFeed
from harness.training.distributed import Ranks
from harness.training.invariants import FirstUpdatesCheck
from harness.training.loop import Diverged
from harness.training.precision import parameter_dtype, run_precision
from harness.training.schedules import cosine_decay, total_updates
from harness.training.state import TrainingState, seed_random_layers
from harness.training.step import train_step

N = TypeVar("N", bound=nn.Module)


class FinetuneTask(ABC, Generic[N]):
    """Trains `network` with SGD; `method` holds this network and defines its loss."""

    def __init__(
        self, spec: EndToEndSpec, feed: BatchFeed[Any], network: N, method: Method, total: int, ranks: Ranks
    ) -> None:
        self.network = network
        self.total = total
        self.ranks = ranks
        self._feed = feed
        sgd = OptimizerSpec(
            name="sgd",
            base_lr=spec.learning_rate,
            weight_decay=spec.weight_decay,
            momentum=spec.momentum,
            trust=None,
        )
        self.state = TrainingState(method, sgd, self.learning_rate, total, run_precision(spec), ranks)
        self._first_updates = FirstUpdatesCheck(feed.expected_images, ranks, method)
        self._last: tuple[Tensor, Outputs] | None = None  # the loss and the outputs of the last update

    @abstractmethod
    def learning_rate(self, step: int) -> float:
        """Return the learning rate of an update, counted from 0."""

    def output_metrics(self, outputs: Outputs) -> dict[str, float]:
        """Return the metrics that follow from the method's outputs in an update."""
        return {}

    def feed(self, first: int) -> Iterator[Any]:
        return self._feed.batches(first, self.total)

    def train_on(self, step: int, microbatches: Sequence[tuple[Any, ...]], images: Tensor) -> None:
        """Pass `microbatches` to `train_step`; `images` holds the index of each image in the dataset."""
        self._last = train_step(self.state, microbatches)
        self._first_updates.record(step, images, self._last[0])

    def stalled_ms(self) -> float | None:
        return self._feed.stalled_ms()

    def measure_next_gradient(self) -> None:
        self.state.measures_next_gradient = True

    def brief_metrics(self) -> dict[str, float]:
        assert self._last is not None, "metrics follow an update"
        self._first_updates.check()
        return self.state.last_update_metrics(self._last[0])

    def last_metrics(self) -> dict[str, float]:
        assert self._last is not None, "metrics follow an update"
        metrics = self.brief_metrics()
        if "loss" not in metrics:  # the outputs have overflowed in float16
            return metrics
        return metrics | self.output_metrics(self._last[1])

    def state_dict(self) -> dict[str, Any]:
        return self.state.state_dict()

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.state.load_state_dict(state)

    def close(self) -> None:
        self._feed.close()


class Finetuning(FinetuneTask[Classifier]):
    """Trains an encoder and a linear classifier on labels.

    Batch norm uses the statistics of the whole update batch in training, and the running statistics for scores.
    """

    name = "finetune"

    def __init__(
        self, spec: FinetuneSpec, encoder: Encoder, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
    ) -> None:
        check_every_class_occurs(dataset, spec.data.train)
        self.spec = spec
        self._dataset = dataset
        feed = ViewFeed(spec, (crop_flip_view(spec.data.crop_area, spec.data.flip),), dataset, ranks)
        self._scorer = Scorer(dataset, spec.data.image_size, ranks, meter)
        total = count_updates(spec, feed.images)
        torch.manual_seed(spec.seed)
        network = Classifier(encoder, dataset.classes)
        adopt_batch_norms(network)
        network.to(ranks.device, parameter_dtype(spec.precision)).train()
        if spec.statistics_steps is not None:
            norm.set_momentum(network, batch_norm_momentum(spec.statistics_steps, feed.images, spec.batch))
        super().__init__(spec, feed, network, Supervised(network, dataset.classes), total, ranks)

    def learning_rate(self, step: int) -> float:
        return cosine_decay(step, self.total, peak_learning_rate(self.spec.learning_rate, self.spec.batch))

    def update(self, step: int, batch: TrainingBatch) -> None:
        seed_random_layers(self.spec.seed, step, self.ranks.plan.rank)
        self.train_on(step, batch.labelled_microbatches(), batch.images)
        if self.spec.hopeless_points is not None and self.state.step == max(1, self.total // 2):
            self._end_if_hopeless(self.spec.hopeless_points)

    def _end_if_hopeless(self, points: float) -> None:
        (score,) = self.results().values()
        self.network.train()
        chance = chance_score(self._dataset, self.spec.data.select)
        if score < chance + points:
            raise NearChanceError(self.state.step, score, chance)

    def output_metrics(self, outputs: Outputs) -> dict[str, float]:
        return {"train_top1": self.ranks.percentage(outputs["correct"])}

    def results(self) -> dict[str, float]:
        """Return the score on the validation split, without images that were also used for training."""
        data = self.spec.data
        scores = self.scores(data.select, apart_from=data.train)
        return {selection_metric(self.spec): scores[DATASETS[data.dataset].metric]}

    def scores(self, split: str, apart_from: str | None = None) -> dict[str, float]:
        """Return the metrics of the network on a split, by their short names; see Scorer.scores."""
        return self._scorer.score_network(self.network, split, apart_from)

    def save_network(self, path: Path) -> None:
        """Save the encoder and classifier with running statistics, for a test if their hyperparameters are chosen."""
        save_tensors(path, self.network.state_dict())


class NearChanceError(Diverged):
    """Raised if a network is hardly better than random guessing after half of its training.

    Its training then ends without a score, so the hyperparameters of this network are never chosen.
    """

    def __init__(self, updates: int, score: float, chance: float) -> None:
        super().__init__(updates, {})
        self.args = (f"ended at update {updates}: {score:.1f} on validation images, where chance is {chance:.1f}",)


def count_updates(spec: FinetuneSpec, images: int) -> int:
    """Return the number of updates: either `steps` of the spec, or its epochs converted to updates."""
    if spec.steps is not None:
        return spec.steps
    assert spec.epochs is not None, "a spec must have either epochs or steps"
    total = total_updates(spec.epochs, images, spec.batch)
    if total < 1:
        raise ValueError(
            f"{spec.epochs} epochs of {images} images with a batch of {spec.batch} are less than one update"
        )
    return total


def batch_norm_momentum(steps: float, images: int, batch: int) -> float:
    """Return the weight that an update's batch statistics get in the running statistics.

    If n is `steps` and s is the number of updates per epoch, the paper gives the old running statistics a weight of
    max(1 - n / s, 0.9), and the statistics of the new batch the remaining weight, min(n / s, 0.1).
    """
    return min(steps * batch / images, 0.1)


def load_finetuned_test(
    spec: FinetuneSpec, encoder: Encoder, path: Path, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
) -> Callable[[], dict[str, float]]:
    """Load a network that `save_network` has written, and return the function that tests it."""
    network = Classifier(encoder, dataset.classes)
    network.load_state_dict(load_tensors(path, "retire its run, and the next sweep trains it again"))
    network.to(ranks.device)
    scorer = Scorer(dataset, spec.data.image_size, ranks, meter)
    return partial(scorer.score_network, network, spec.data.test)
