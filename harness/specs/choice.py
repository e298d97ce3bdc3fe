"""Define candidates, which compete on the validation split, and the run that chooses and tests the best of them.

A file in experiments/evaluations that lists several values for a setting expands into candidates and a `choice` run.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any, ClassVar, Literal, Self

from harness.specs.base import (
    DenseData,
    EndToEndSpec,
    EvaluationConfig,
    EvaluationSpec,
    RandomCropData,
    Spec,
    replace_settings,
)
from harness.specs.costs import PARAMETER_BYTES, CostTable, Workload
from harness.specs.datasets import dataset_facts
from harness.specs.run_key import run_key

NETWORK_FILE = "network.safetensors"  # in the folder of a candidate that is tested without being trained again


class CandidateSpec(EndToEndSpec):
    """Trains one of several candidate networks, and scores it on validation images, but not on test images.

    A run of the kind `choice` then selects the best of these networks, and tests it.
    """

    is_candidate: ClassVar[bool] = True

    @property
    def scored_split(self) -> str:
        return self.data.select

    @property
    def length_label(self) -> str:
        """Return the training length as a string, for use in the candidate's name."""
        return f"steps={self.steps}"

    def with_training_images(self, images: str) -> Self:
        """Return a copy of these settings with another split or list of training images."""
        return replace_settings(self, data=replace_settings(self.data, train=images))


def as_candidate(spec: Spec) -> CandidateSpec:
    assert isinstance(spec, CandidateSpec), "a run of the kind `choice` can compare only runs that are candidates"
    return spec


@dataclass(frozen=True, kw_only=True)
class ChoiceSpec(EvaluationSpec):
    """Selects the trained network with the best score on validation images, and tests it.

    Attributes:
        candidates: the run keys of the candidates.
        retrain: the split on which the best candidate is retrained from the pretrained encoder before testing. Transfer
            and segmentation evaluations use this.

    """

    kind: Literal["choice"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: RandomCropData | DenseData
    candidates: tuple[str, ...]
    retrain: Literal["train+valid"] | None = None

    is_compiled: ClassVar[bool] = False  # with `retrain`, `training_spec` is compiled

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

        With `retrain`, also count the retraining. The best candidate is not known yet, so assume the candidate that
        trains longest.
        """
        tested = dataset_facts(self.data.dataset).images(self.data.test)
        if self.retrain is None:
            assert isinstance(self.data, RandomCropData), "without `retrain`, all candidates are fine-tunings"
            shape = self.workload_shape(others, self.data.image_size)
            network = costs.classifier_cost(shape, dataset_facts(self.data.dataset).classes)
            return Workload(shape, 2.0 * tested * network.forward, 0, PARAMETER_BYTES * network.parameters)
        images = self.retrain
        candidates = [as_candidate(others[key]) for key in self.candidates]
        longest = max(candidates, key=lambda spec: spec.trained_images(images))
        shape, parameters, forward = longest.network_cost(costs, others)
        flops = 2.0 * (tested + 3 * longest.trained_images(images)) * forward
        return Workload(replace(shape, kind=self.kind), flops, PARAMETER_BYTES * 4 * parameters)


class CandidateGrid(EvaluationConfig):
    """The content of a file in experiments/evaluations that gives several values to try for some settings.

    Each combination of the listed values is a candidate. If several candidates are equally good, the first is chosen.

    Attributes:
        retrain: the split on which the best candidate is retrained before testing; None to skip retraining.

    """

    kind: str
    evaluation: str
    evaluation_version: int
    data: RandomCropData | DenseData
    retrain: Literal["train+valid"] | None
    candidate_class: ClassVar[type[CandidateSpec]]

    @property
    def main_score(self) -> str:
        return dataset_facts(self.data.dataset).metric

    def varied_settings(self) -> Iterator[dict[str, Any]]:
        """Yield one dictionary for each candidate, with the settings in which the candidates differ."""
        raise NotImplementedError

    def candidates(self, subject: str, seed: int) -> tuple[CandidateSpec, ...]:
        """Return the runs to compare for one encoder; they differ only in the settings being tried."""
        cls = self.candidate_class
        common = {field.name: getattr(self, field.name) for field in fields(cls) if hasattr(self, field.name)}
        common |= {"subject": subject, "seed": seed}
        return tuple(cls(**common | varied) for varied in self.varied_settings())

    def runs_for(self, subject: str, seed: int) -> tuple[ChoiceSpec, tuple[CandidateSpec, ...]]:
        candidates = self.candidates(subject, seed)
        choice = ChoiceSpec(
            kind="choice",
            evaluation=self.evaluation,
            evaluation_version=self.evaluation_version,
            subject=subject,
            data=self.data,
            candidates=tuple(run_key(candidate) for candidate in candidates),
            retrain=self.retrain,
        )
        return choice, candidates
