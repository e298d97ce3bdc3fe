"""The k-nearest-neighbour evaluation: images get the class of the training images with the most similar features."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal, Self

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import Crop, EvaluationConfig, EvaluationSpec, Spec, SquareImageData
from harness.specs.bounds import Choices, Positive, PositiveInt
from harness.specs.costs import CostTable, Workload, feature_bytes
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import TOP1, TOP5

USUAL_TEMPERATURE = 0.07


@dataclass(frozen=True, kw_only=True)
class KnnData(SquareImageData):
    """The splits of a kNN evaluation; the training images are the neighbours."""

    train: Literal["train", "train+valid"]


@dataclass(frozen=True, kw_only=True)
class KnnSpec(EvaluationSpec, EvaluationConfig):
    """Classifies images by a weighted vote of the training images with the most similar features.

    Attributes:
        neighbours: the values of k to try.
        temperature: the weight of a vote is exp(cosine similarity / temperature).
        precision: the precision of the encoder, in which the features of the training images are also stored.
        crop: the centre crop: `224/256` of the shorter side, as in the linear evaluation, or
            the `largest` square, as in the logistic regression.

    """

    kind: Literal["knn"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: KnnData
    neighbours: Choices[PositiveInt]
    temperature: Positive
    precision: Literal["float32", "tf32", "bfloat16", "float16"]
    crop: Crop = "224/256"

    title = "nearest neighbours"
    heading = "kNN"
    metrics = (TOP1, TOP5)
    has_untrained_baseline = True

    @property
    def scored_splits(self) -> list[str]:
        """Return the splits whose images are classified; images that are neighbours get no score."""
        return [self.data.test] if self.data.trains_on_validation else [self.data.select, self.data.test]

    def canonical(self) -> Self:
        """Reset the temperature if only one neighbour votes, because the weight of a single vote does not matter."""
        return replace(self, temperature=USUAL_TEMPERATURE) if self.neighbours == (1,) else self

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Estimate the cost: a forward pass for each image, and the comparison of scored with training images."""
        shape = self.workload_shape(others, self.data.image_size)
        encoder, forward = costs.encoder_cost(shape)
        facts = dataset_facts(self.data.dataset)
        train = facts.images(self.data.train)
        scored = sum(map(facts.images, self.scored_splits))
        flops = 2.0 * ((train + scored) * forward + scored * train * encoder.features)
        return Workload(shape, flops, 0, feature_bytes(self.precision, train + scored, encoder.features))

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Return the GPU memory for a forward pass and for the features of all training images, which each GPU has."""
        encoder = costs.encoder(self.workload_shape(others, self.data.image_size))
        images = dataset_facts(self.data.dataset).images(self.data.train)
        features = feature_bytes(self.precision, images, encoder.features)
        return super().gpu_bytes(costs, others, workers, recomputes) + features

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "class")
        if self.data.trains_on_validation and len(self.neighbours) > 1:
            problem = f"{self.data.train} leaves no validation images to choose the number of neighbours"
            remedy = "use train, or give evaluate.neighbours a single value"
            raise StructureError("data.train", f"{problem}; {remedy}", "neighbours")


CONFIG = KnnSpec
