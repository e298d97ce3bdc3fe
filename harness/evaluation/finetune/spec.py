"""Fine-tuning: train the encoder together with a new linear classifier on labelled images."""

import itertools
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Annotated, Any, Literal, Self

from harness.core.from_dict import Bounds, StructureError
from harness.specs import checks
from harness.specs.base import Precision, RandomCropData, Spec
from harness.specs.bounds import Choices, NonNegative, NormBatch, Positive, PositiveInt, ShareBelowOne
from harness.specs.choice import CandidateGrid, CandidateSpec
from harness.specs.costs import CostTable, NetworkCost, Workload
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import MAP11, MEAN_PER_CLASS, TOP1, TOP5

# the name of a list of training images; it ends in the percentage of the images that the list contains
_LIST_NAME = re.compile(r"[a-z0-9][a-z0-9.-]*-(\d+(\.\d+)?)")


@dataclass(frozen=True, kw_only=True)
class FinetuneSpec(CandidateSpec):
    """Trains the whole network on labelled images, and scores it on validation images to compare hyperparameters.

    The learning rate is scaled by batch size / 256, with cosine decay to 0 and without warm-up. Batch statistics are
    computed over `batch_size` images.

    Attributes:
        epochs: the number of training epochs. Only a run with `epochs` saves its network for a later test.
        steps: the number of optimizer steps, used if `epochs` is None and in smoke tests.
        statistics_steps: how fast the running statistics of batch norm change. If `statistics_steps` is n, each step
            gives the old running statistics a weight of max(1 - n / steps per epoch, 0.9). If `statistics_steps` is
            None, the old running statistics have a weight of 0.9.
        hopeless_points: stop training halfway if the validation score is less than this many
            percentage points above chance. A run that stops early has no score. The paper does not mention early
            stopping.

    """

    kind: Literal["finetune"]
    evaluation_version: int
    subject: str
    data: RandomCropData
    learning_rate: Positive
    epochs: PositiveInt | None
    batch_size: NormBatch
    momentum: ShareBelowOne
    weight_decay: NonNegative
    seed: int
    precision: Precision = "float32"
    steps: PositiveInt | None = None
    statistics_steps: Positive | None = None
    hopeless_points: Annotated[float, Bounds(at_least=0, below=100)] | None = None

    @property
    def updates(self) -> float:
        return self.trained_images(self.data.train) / self.batch_size

    @property
    def length_label(self) -> str:
        return super().length_label if self.epochs is None else f"epochs={self.epochs}"

    def trained_images(self, split: str) -> int:
        if self.steps is not None:
            return self.steps * self.batch_size
        return (self.epochs or 0) * dataset_facts(self.data.dataset).images(split)

    def network_cost(self, costs: CostTable, others: Mapping[str, Spec]) -> NetworkCost:
        shape = self.workload_shape(others, self.data.image_size)
        return costs.classifier_cost(shape, dataset_facts(self.data.dataset).classes)

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Count the operations and the disk space; with `epochs`, the trained network is saved for a later test."""
        workload = super().workload(costs, others)
        if self.epochs is None:
            return workload
        return replace(workload, kept_bytes=workload.temporary_bytes // self.checkpoint_copies)

    def for_smoke_test(self) -> Self:
        return replace(super().for_smoke_test(), hopeless_points=None)

    def with_training_images(self, images: str) -> Self:
        """Return a copy of these settings with another split or list of training images.

        With the returned settings, a low validation score does not end the training early, because the training images
        may include the validation images.
        """
        return replace(super().with_training_images(images), hopeless_points=None)


@dataclass(frozen=True, kw_only=True)
class FinetuneGrid(CandidateGrid):
    """The content of a file in experiments/evaluations with kind `finetune`.

    The candidates are all combinations of learning rates, weight decays and epochs, in the order in which the file
    lists these values. `FinetuneSpec` and `ChoiceSpec` say more about the settings.

    Attributes:
        steps: the number of optimizer steps, if `epochs` is not set.
        over_learning_rate: whether the weight decay of a candidate is divided by its learning rate.
        learning_rates: the learning rates to try, for a batch size of 256.
        weight_decays: the weight decays to try.
        epochs: the numbers of epochs to try.
        batch_size: the number of images per optimizer step.
        momentum: the optimizer's momentum.
        statistics_steps: n in the batch norm momentum min(n / steps per epoch, 0.1); None gives 0.1.
        hopeless_points: stop a candidate halfway if it scores less than this many points above chance.
        precision: the floating-point precision of the networks.

    """

    kind: Literal["finetune"]
    evaluation: str
    evaluation_version: int
    data: RandomCropData
    learning_rates: Choices[Positive]
    weight_decays: Choices[NonNegative]
    batch_size: NormBatch
    momentum: ShareBelowOne
    seed: int
    epochs: Choices[PositiveInt] | None = None
    steps: PositiveInt | None = None
    over_learning_rate: bool = False
    statistics_steps: Positive | None = None
    hopeless_points: Annotated[float, Bounds(at_least=0, below=100)] | None = None
    retrain: Literal["train+valid"] | None = None
    precision: Precision = "float32"

    title = "fine-tuning"
    metrics = (TOP1, TOP5, MEAN_PER_CLASS, MAP11)
    candidate_class = FinetuneSpec

    @property
    def description(self) -> str:
        share = _LIST_NAME.fullmatch(self.data.train)
        return f"{self.title} with {share[1]} % of the labels" if share else self.title

    def varied_settings(self) -> Iterator[dict[str, Any]]:
        lengths = self.epochs or (None,)
        for learning_rate, decay, epochs in itertools.product(self.learning_rates, self.weight_decays, lengths):
            weight_decay = decay / learning_rate if self.over_learning_rate else decay
            yield {"learning_rate": learning_rate, "weight_decay": weight_decay, "epochs": epochs}

    def check(self) -> None:
        checks.check_labelled(self.data.dataset)
        self._check_length()
        if self.over_learning_rate and not any(self.weight_decays):
            raise StructureError("over_learning_rate", "has no effect if every weight decay is 0; leave it out")
        _check_training_images(self.data)
        if self.retrain is not None and self.data.train != "train":
            problem = f"{self.retrain} requires data.train to be train, not {self.data.train}; leave it out"
            raise StructureError("retrain", problem)

    def _check_length(self) -> None:
        """Raise an error unless the length of the training is given either in epochs or in steps."""
        if self.epochs is not None and self.steps is not None:
            problem = f"{self.steps} steps and {list(self.epochs)} epochs are both set; set one to null"
            raise StructureError("steps", problem)
        if self.steps is not None and self.retrain is None:
            raise StructureError("retrain", "is missing: with steps, no network is saved for the test; set train+valid")
        if self.steps is None and self.epochs is None:
            raise StructureError("epochs", "is missing; give the length of training as epochs or as steps")


def _check_training_images(data: RandomCropData) -> None:
    """Raise an error if `data.train` does not name valid training images.

    Validation and test images are not valid. The name of a list of images must end in a percentage, as in `simclr-1`.
    """
    if any(part in ("valid", "test") for part in data.train.split("+")):
        problem = f"{data.train} includes images from {data.select} or {data.test}, used for selection and testing"
        raise StructureError("data.train", f"{problem}; use train, or a list such as balanced-10")
    share = _LIST_NAME.fullmatch(data.train)
    if data.train != "train" and (share is None or not 0 < float(share[1]) <= 100):
        problem = f"must be train, or a list that ends in its percentage (balanced-10, simclr-1), not '{data.train}'"
        raise StructureError("data.train", problem)


CONFIG = FinetuneGrid
