"""Select the best of several trained networks by held-out scores, and define base classes for comparing settings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from typing import Any, ClassVar, Literal, Self

from harness.specs.base import Declaration, Evaluation, Spec, Tuning, changed, neutral
from harness.specs.costs import PARAMETER_BYTES, Costs, Work
from harness.specs.datasets import DATASETS
from harness.specs.evaluation_data import FinetuneData, SceneData
from harness.specs.run_key import run_key


class CandidateSpec(Tuning):
    """Trains one of several candidate networks, and scores it on held-out images, but not on test images.

    A run of the kind `choice` then selects the best of these networks, and tests it.
    """

    compared: ClassVar[bool] = True

    @property
    def scored(self) -> str:
        return self.data.select

    @property
    def length(self) -> str:
        """Return the length of the training as text, which becomes a part of the candidate's name."""
        return f"steps={self.steps}"

    def trained_on(self, images: str) -> Self:
        """Return a copy of these settings with another split or list of training images."""
        return changed(self, data=changed(self.data, train=images))


@dataclass(frozen=True, kw_only=True)
class Choice(Evaluation):
    """Selects the trained network with the best score on held-out images, and tests it.

    Attributes:
        candidates: the run keys of the candidates.
        retrain: the images on which the best candidate is trained again before the test, starting from the pretrained
            encoder. Evaluations for transfer and segmentation train the best candidate again.

    """

    kind: Literal["choice"]
    evaluation: str
    evaluation_version: int
    subject: str
    data: FinetuneData | SceneData
    candidates: tuple[str, ...]
    retrain: Literal["train+valid"] | None = neutral(None)

    def condition(self) -> Spec:
        return changed(self, subject="", candidates=())

    @property
    def needs(self) -> tuple[str, ...]:
        return self.candidates

    @property
    def repeats(self) -> tuple[str, ...]:
        return self.candidates if self.retrain else ()

    def work(self, costs: Costs, others: Mapping[str, Spec]) -> Work:
        """Count the operations for testing the best candidate: a forward pass for each test image.

        The network of the best candidate stays on disk.

        With `retrain`, also count the second training of the best candidate. As the best candidate is not known yet,
        assume that it is the candidate with the longest training.
        """
        tested = DATASETS[self.data.dataset].images(self.data.test)
        if self.retrain is None:
            assert isinstance(self.data, FinetuneData), "without `retrain`, all candidates are fine-tunings"
            form = self.form(others, self.data.image_size)
            network = costs.classifier(form, DATASETS[self.data.dataset].classes)
            return Work(form, 2.0 * tested * network.forward, 0, PARAMETER_BYTES * network.parameters)
        images = self.retrain
        longest = max((candidate(others[key]) for key in self.candidates), key=lambda one: one.images(images))
        form, parameters, forward = longest.network(costs, others)
        flops = 2.0 * (tested + 3 * longest.images(images)) * forward
        return Work(form._replace(kind=self.kind), flops, PARAMETER_BYTES * 4 * parameters)


def candidate(spec: Spec) -> CandidateSpec:
    assert isinstance(spec, CandidateSpec), "a run of the kind `choice` can compare only runs that are candidates"
    return spec


class Grid(Declaration):
    """The content of a file in experiments/evaluations that gives several values to try for some settings.

    Each combination of the listed values is a candidate. If several candidates are equally good, the first is chosen.
    """

    kind: str
    evaluation: str
    evaluation_version: int
    data: FinetuneData | SceneData
    retrain: Literal["train+valid"] | None
    candidate_class: ClassVar[type[CandidateSpec]]

    def tried(self) -> Iterator[dict[str, Any]]:
        """Yield one dictionary for each candidate, with the settings in which the candidates differ."""
        raise NotImplementedError

    def candidates(self, subject: str, seed: int) -> tuple[CandidateSpec, ...]:
        """Return the runs to compare for one encoder; they differ only in the settings being tried."""
        cls = self.candidate_class
        common = {field.name: getattr(self, field.name) for field in fields(cls) if hasattr(self, field.name)}
        return tuple(cls(**common | own | {"subject": subject, "seed": seed}) for own in self.tried())

    def of(self, subject: str, seed: int) -> tuple[Choice, tuple[CandidateSpec, ...]]:
        candidates = self.candidates(subject, seed)
        choice = Choice(
            kind="choice",
            evaluation=self.evaluation,
            evaluation_version=self.evaluation_version,
            subject=subject,
            data=self.data,
            candidates=tuple(run_key(candidate) for candidate in candidates),
            retrain=self.retrain,
        )
        return choice, candidates
