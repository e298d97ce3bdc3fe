"""Fine-tune an encoder: train it on labelled images, together with a new linear classifier."""

from pathlib import Path

import torch

from harness.data.augmentation.random_params import crop_flip_view
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.classification import Scorer, chance_score, check_every_class_occurs
from harness.evaluation.end_to_end import FinetuneTask
from harness.evaluation.finetune.spec import FinetuneSpec
from harness.evaluation.selection import selection_metric
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Outputs
from harness.methods.supervised import Supervised
from harness.models import norm
from harness.models.encoder import Encoder
from harness.models.heads import Classifier
from harness.models.norm import adopt_batch_norms
from harness.models.tensor_files import save_tensors
from harness.specs.datasets import dataset_facts
from harness.specs.optimizers import peak_learning_rate
from harness.training.batches import TrainingBatch, ViewFeed
from harness.training.distributed import Ranks
from harness.training.loop import Diverged
from harness.training.precision import parameter_dtype
from harness.training.schedules import cosine_decay, total_updates
from harness.training.state import seed_random_layers


class Finetuning(FinetuneTask[Classifier]):
    """Trains an encoder and a linear classifier on labels.

    Batch norm uses the statistics of the whole batch in training, and the running statistics for scores.
    """

    name = "finetune"

    def __init__(
        self, spec: FinetuneSpec, encoder: Encoder, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
    ) -> None:
        check_every_class_occurs(dataset, spec.data.train)
        self.spec = spec
        self._dataset = dataset
        feed = ViewFeed(spec, (crop_flip_view(spec.data.crop_scale, spec.data.flip_prob),), dataset, ranks)
        self._scorer = Scorer(dataset, spec.data.image_size, ranks, meter, spec.data.style)
        total = count_updates(spec, feed.images)
        torch.manual_seed(spec.seed)
        network = build_classifier(encoder, dataset.classes)
        network.to(ranks.device, parameter_dtype(spec.precision)).train()
        if spec.statistics_steps is not None:
            norm.set_momentum(network, batch_norm_momentum(spec.statistics_steps, feed.images, spec.batch_size))
        super().__init__(spec, feed, network, Supervised(network, dataset.classes), total, ranks)

    def learning_rate(self, step: int) -> float:
        return cosine_decay(step, self.total, peak_learning_rate(self.spec.learning_rate, self.spec.batch_size))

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
        return {selection_metric(self.spec): scores[dataset_facts(data.dataset).metric]}

    def scores(self, split: str, apart_from: str | None = None) -> dict[str, float]:
        """Return the metrics of the network on a split, by their short names; see Scorer.scores."""
        return self._scorer.score_network(self.network, split, apart_from)

    def save_network(self, path: Path) -> None:
        """Save the encoder and classifier with running statistics, for a test if their hyperparameters are chosen."""
        save_tensors(path, self.network.state_dict())


def build_classifier(encoder: Encoder, classes: int) -> Classifier:
    """Return the network that fine-tuning trains, including any parts that the encoder's file has frozen."""
    network = Classifier(encoder, classes).requires_grad_()
    adopt_batch_norms(network)
    return network


class NearChanceError(Diverged):
    """Raised if a network is hardly better than random guessing after half of its training.

    Its training then ends without a score, so the hyperparameters of this network are never chosen.
    """

    def __init__(self, updates: int, score: float, chance: float) -> None:
        super().__init__(updates, {})
        self.args = (
            f"stopped early at step {updates}: {score:.1f} on validation images, where chance is {chance:.1f}",
        )


def count_updates(spec: FinetuneSpec, images: int) -> int:
    """Return the number of steps: either `steps` of the spec, or its epochs converted to steps."""
    if spec.steps is not None:
        return spec.steps
    assert spec.epochs is not None, "a spec must have either epochs or steps"
    total = total_updates(spec.epochs, images, spec.batch_size)
    if total < 1:
        raise ValueError(
            f"{spec.epochs} epochs of {images} images at batch size {spec.batch_size} are less than one step"
        )
    return total


def batch_norm_momentum(steps: float, images: int, batch: int) -> float:
    """Return the weight that a step's batch statistics get in the running statistics.

    If n is `steps` and s is the number of steps per epoch, the paper gives the old running statistics a weight of
    max(1 - n / s, 0.9), and the statistics of the new batch the remaining weight, min(n / s, 0.1).
    """
    return min(steps * batch / images, 0.1)
