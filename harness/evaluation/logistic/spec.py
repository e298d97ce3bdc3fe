"""The linear evaluation for transfer to other datasets: logistic regression on frozen features."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal, Self

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import CentreCropData, EvaluationConfig, EvaluationSpec, Spec
from harness.specs.bounds import NonNegativeInt, Positive, PositiveInt
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import MAP11, MEAN_PER_CLASS, TOP1, TOP5

# assumed number of times that each fit reads all features; a rough number is enough, because computing the features
# takes most of the time
PASSES_PER_FIT = 20
SMOKE_TEST_STRENGTHS = 2
FOLDS = 5
# Each fit stores its features twice in float32 and once in float64, and 8 matrices, such as logits and gradients, with
# a float64 number for each image and class. A test compares this estimate with the memory that a fit really needs.
BYTES_PER_FEATURE = 16
BYTES_PER_CLASS = 8 * 8


@dataclass(frozen=True, kw_only=True)
class RegularisationRange:
    """The regularisation strengths to try.

    Attributes:
        count: the number of strengths, which are spaced logarithmically.
        low: the smallest regularisation strength.
        high: the largest regularisation strength.

    """

    count: PositiveInt
    low: Positive
    high: Positive


@dataclass(frozen=True, kw_only=True)
class LogisticSpec(EvaluationSpec, EvaluationConfig):
    """Fits a logistic regression on frozen features for each regularisation strength, and tests the best one.

    For each regularisation strength lambda, the fit finds the weights W and b that minimise the following sum over all
    images i, which have the features f_i and the class y_i:

        sum_i cross_entropy(W f_i + b, y_i) + lambda / 2 |W|^2.

    With the lambda that gives the best validation score, the weights are fitted again on training and validation images
    together, and then tested. If an image can have several classes, the cross-entropy is the sum of the binary
    cross-entropies of all classes.

    Attributes:
        cross_validate_below: with fewer training and validation images than this, lambda is chosen by stratified
            five-fold cross-validation on all of them, because such a small validation split is too noisy.

    """

    kind: Literal["logistic"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: CentreCropData
    strengths: RegularisationRange
    cross_validate_below: NonNegativeInt = 0

    title = "logistic regression"
    metrics = (TOP1, TOP5, MEAN_PER_CLASS, MAP11)
    has_untrained_baseline = True

    @property
    def main_score(self) -> str:
        return dataset_facts(self.data.dataset).metric

    @property
    def note(self) -> str:
        if self.cross_validates:
            return f"Validation is by {FOLDS}-fold cross-validation on the training and validation images."
        return ""

    @property
    def cross_validates(self) -> bool:
        facts = dataset_facts(self.data.dataset)
        images = facts.images(self.data.train) + facts.images(self.data.select)
        return facts.record == "class" and images < self.cross_validate_below

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Estimate the cost: a forward pass for each image, and the operations of the fits.

        Each fit reads all features PASSES_PER_FIT times, and multiplies them with the weights and with the gradient of
        the logits. There is one fit on the training images for every lambda, and another on training and validation
        images together for the best lambda. Disk space is needed only for the features.
        """
        shape = self.workload_shape(others, self.data.image_size)
        encoder, forward = costs.encoder_cost(shape)
        facts = dataset_facts(self.data.dataset)
        train = facts.images(self.data.train)
        select = facts.images(self.data.select)
        test = facts.images(self.data.test)
        fitted_per_strength = (FOLDS - 1) * (train + select) if self.cross_validates else train
        fitted = self.strengths.count * fitted_per_strength + train + select
        head = encoder.features * facts.classes
        images = train + select + test
        flops = 2.0 * (images * forward + 2 * PASSES_PER_FIT * fitted * head)
        fits = self.strengths.count * (FOLDS if self.cross_validates else 1) + 1
        return Workload(shape, flops, 0, PARAMETER_BYTES * images * encoder.features, fits)

    def gpu_bytes(self, costs: CostTable, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
        """Return the GPU memory needed to compute the features or to fit the classifiers, whichever is larger.

        The fits use only one GPU, even if several GPUs have computed the features.
        """
        encoder = costs.encoder(self.workload_shape(others, self.data.image_size))
        facts = dataset_facts(self.data.dataset)
        images = facts.images(self.data.train) + facts.images(self.data.select)
        fits = images * (BYTES_PER_FEATURE * encoder.features + BYTES_PER_CLASS * facts.classes)
        pass_bytes = super().gpu_bytes(costs, others, workers, recomputes)
        return max(pass_bytes, PARAMETER_BYTES * encoder.parameters + fits)

    def for_smoke_test(self) -> Self:
        count = min(self.strengths.count, SMOKE_TEST_STRENGTHS)
        return replace(self, strengths=replace(self.strengths, count=count))

    def check(self) -> None:
        checks.check_labelled(self.data.dataset)
        strengths = self.strengths
        if strengths.low > strengths.high:
            problem = f"must be at most strengths.high ({strengths.high:g}), not {strengths.low:g}"
            raise StructureError("strengths.low", problem, "strengths.high")
        if (strengths.count == 1) != (strengths.low == strengths.high):
            problem = f"{strengths.count} does not fit the range {strengths.low:g} to {strengths.high:g}"
            raise StructureError("strengths.count", f"{problem}; use 1 only if low = high")


CONFIG = LogisticSpec
