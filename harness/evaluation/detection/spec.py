"""Object detection: train Faster R-CNN, which contains the encoder, on boxes, and test it by AP50."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, Self

from harness.core.from_dict import StructureError
from harness.specs import checks
from harness.specs.base import (
    DenseData,
    EndToEndSpec,
    EvaluationConfig,
    Float32Precision,
    Spec,
    replace_settings,
)
from harness.specs.bounds import (
    Choices,
    Interval,
    NonNegative,
    NonNegativeInt,
    Positive,
    PositiveInt,
    RateDrops,
    ShareBelowOne,
)
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload
from harness.specs.datasets import dataset_facts
from harness.specs.metrics import Metric

TEST_REGIONS = 1000  # number of regions in each test image that the network classifies


@dataclass(frozen=True, kw_only=True)
class DetectionSpec(EndToEndSpec, EvaluationConfig):
    """Trains a Faster R-CNN that contains the encoder, and tests it; no hyperparameters are compared.

    The output of the encoder's fourth stage is used to propose regions that may show an object. The encoder's fifth
    stage processes each proposed region separately, and is called the box head.

    Attributes:
        edges: in training, the range of lengths to which the longest side of an image is resized, in pixels.
        test_edge: in the test, the length to which the longest side of an image is resized, in pixels.
        anchors: the anchor box sizes, in pixels.
        frozen: whether to freeze the encoder, except for the box head.
        drops: when to divide the learning rate by 10, as fractions of `steps`.
        samples: the number of regions per image sampled to train the box head.
        warmup_steps: the number of learning rate warm-up steps.
        max_gradient_norm: the gradient norm is clipped to this value; None disables clipping.

    """

    kind: Literal["detection"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: DenseData
    edges: Interval[PositiveInt]
    test_edge: PositiveInt
    anchors: Choices[PositiveInt]
    frozen: bool
    learning_rate: Positive
    drops: RateDrops
    steps: PositiveInt
    batch_size: PositiveInt
    momentum: ShareBelowOne
    weight_decay: NonNegative
    seed: int
    samples: PositiveInt = 512
    warmup_steps: NonNegativeInt = 0
    max_gradient_norm: Positive | None = None
    precision: Float32Precision = "float32"

    title = "detection"
    metrics = (Metric("ap50", "AP50", "percent", 1),)
    has_validation = False
    needs_feature_maps = True
    is_compiled = False  # its images differ in size
    activation_factor = 1.5  # ASSUMED: a detector needs 1.5 times the encoder's memory for activations

    @property
    def bn_batch_size(self) -> int:
        return 1  # batch norm uses stored statistics, so an image's result does not depend on others

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Count the operations of training and testing a detector, for whole images and for the regions in them.

        A training image counts as three forward passes, because a backward pass takes as long as two. If the encoder is
        frozen, it has no backward pass, so a training image counts as one forward pass. The cost of proposing regions
        is negligible. Images are assumed to have an aspect ratio of 4:3. The area of a training image is
        assumed to be the mean over all sizes in the range `edges`.
        """
        edge = self.test_edge
        shape = self.workload_shape(others, edge)
        network, forward = costs.dense_network_cost(shape, 3 * edge // 4, edge)
        low, high = self.edges
        larger = (low * low + low * high + high * high) / 3 / edge**2
        passes = 1 if self.frozen else 3
        trained = passes * forward * larger + 3 * self.samples * network.region
        tested = forward + TEST_REGIONS * network.region
        multiply_adds = (
            self.steps * self.batch_size * trained + dataset_facts(self.data.dataset).images(self.data.test) * tested
        )
        return Workload(shape, 2.0 * multiply_adds, PARAMETER_BYTES * self.checkpoint_copies * network.parameters)

    def for_smoke_test(self) -> Self:
        return replace_settings(super().for_smoke_test(), warmup_steps=min(self.warmup_steps, 1))

    def check(self) -> None:
        checks.check_labelled(self.data.dataset, "boxes")
        if self.warmup_steps > self.steps:
            problem = f"must be at most the {self.steps} steps, not {self.warmup_steps}"
            raise StructureError("warmup_steps", problem, "steps")


CONFIG = DetectionSpec
