"""Define the run that selects the best of several trained networks by their validation scores, and tests it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from harness.specs.base import EvaluationSpec, Spec, neutral, replace_settings
from harness.specs.candidate import as_candidate
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload
from harness.specs.datasets import DATASETS
from harness.specs.evaluation_data import DenseData, RandomCropData


@dataclass(frozen=True, kw_only=True)
class ChoiceSpec(EvaluationSpec):
    """Selects the trained network with the best score on validation images, and tests it.

    Attributes:
        candidates: the run keys of the candidates.
        retrain: the images on which the best candidate is trained again before the test, starting from the pretrained
            encoder. Evaluations for transfer and segmentation train the best candidate again.

    """

    kind: Literal["choice"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: RandomCropData | DenseData
    candidates: tuple[str, ...]
    retrain: Literal["train+valid"] | None = neutral(None)

    def effective_settings(self) -> Spec:
        return replace_settings(self, subject="", candidates=())

    @property
    def needs(self) -> tuple[str, ...]:
        return self.candidates

    @property
    def retrain_candidates(self) -> tuple[str, ...]:
        return self.candidates if self.retrain else ()

    def workload(self, costs: CostTable, others: Mapping[str, Spec]) -> Workload:
        """Count the operations for testing the best candidate: a forward pass for each test image.

        The network of the best candidate stays on disk.

        With `retrain`, also count the second training of the best candidate. As the best candidate is not known yet,
        assume that it is the candidate with the longest training.
        """
        tested = DATASETS[self.data.dataset].images(self.data.test)
        if self.retrain is None:
            assert isinstance(self.data, RandomCropData), "without `retrain`, all candidates are fine-tunings"
            shape = self.workload_shape(others, self.data.image_size)
            network = costs.classifier_cost(shape, DATASETS[self.data.dataset].classes)
            return Workload(shape, 2.0 * tested * network.forward, 0, PARAMETER_BYTES * network.parameters)
        images = self.retrain
        longest = max(
            (as_candidate(others[key]) for key in self.candidates), key=lambda spec: spec.trained_images(images)
        )
        shape, parameters, forward = longest.network_cost(costs, others)
        flops = 2.0 * (tested + 3 * longest.trained_images(images)) * forward
        return Workload(shape._replace(kind=self.kind), flops, PARAMETER_BYTES * 4 * parameters)
