"""Select the best of several trained networks by held-out scores, and define base classes for comparing settings."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Self

from harness.specs.base import (
    KINDS,
    Declaration,
    Evaluation,
    FinetuneData,
    Run,
    SceneData,
    Spec,
    Tuning,
    changed,
    register,
)
from harness.specs.costs import PARAMETER_BYTES, Costs, Work
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import neutral
from harness.specs.run_key import run_key

if TYPE_CHECKING:
    from harness.evaluation.seal import Candidate
    from harness.execution.active_run import ActiveRun
    from harness.tracking.record import Record, Runs

Test = Callable[[], dict[str, float]]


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

    def saved(self, run: ActiveRun, key: str) -> Test:
        """Load the network that the candidate's run has saved, and return a function that tests it."""
        raise NotImplementedError


@register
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

    @classmethod
    def computed_by(cls) -> tuple[type[Run], ...]:
        return cls, *(kind for kind in KINDS.values() if issubclass(kind, CandidateSpec))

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

    def evaluate(self, run: ActiveRun) -> Record:
        """Select the best candidate and test it. If all candidates have diverged, this run counts as diverged.

        With `retrain`, the selection is recorded, and the best candidate is then trained again on the images that
        `retrain` names. The checkpoints of the repeated training are stored in the folder of this run. If the repeated
        training diverges, this run counts as diverged.
        """
        from harness.evaluation.seal import Seal, choose
        from harness.tracking.record import read_spec
        from harness.training.loop import Diverged

        compared, seal, cost = _compared(self, run.runs), Seal(run.folder), dict[str, float]()
        if all(one.score is None for one in compared):
            return replace(run.record, state="diverged", error=f"all {len(compared)} candidates diverged")

        def ready(key: str) -> Test:
            best = candidate(read_spec(run.runs, key))
            if self.retrain is None:
                return best.saved(run, key)
            task = run.task(best.trained_on(self.retrain))
            cost.update(run.train(task))
            return lambda: task.scores(self.data.test)

        try:
            return run.done(choose(self, compared, ready, seal, run.ranks), cost)
        except Diverged as end:
            chosen = seal.recorded() or {}
            error = f"trained anew on {self.retrain}, {chosen.get('chosen')}: {end}"
            return replace(run.record, state="diverged", error=error, selection=chosen)


def _compared(spec: Choice, runs: Runs) -> list[Candidate]:
    """Return all candidates with their held-out scores; a diverged candidate has no score."""
    from harness.evaluation.seal import Candidate, held_out, names
    from harness.tracking.record import FINISHED, read_spec

    records = [runs.read(key) for key in spec.candidates]
    for key, record in zip(spec.candidates, records, strict=True):
        if record is None or record.state not in FINISHED:
            raise RuntimeError(f"candidate {key} has not finished; run it first")
    tried = [candidate(read_spec(runs, key)) for key in spec.candidates]
    return [
        Candidate(name, one.key, one.results[held_out(of)] if one.state == "done" else None)
        for name, of, one in zip(names(tried), tried, filter(None, records), strict=True)
    ]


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

    def tried(self) -> Iterator[dict[str, Any]]:
        """Yield one dictionary for each candidate, with the settings in which the candidates differ."""
        raise NotImplementedError

    def candidates(self, subject: str, seed: int) -> tuple[CandidateSpec, ...]:
        """Return the runs to compare for one encoder; they differ only in the settings being tried."""
        form = KINDS[self.kind]
        common = {one.name: getattr(self, one.name) for one in fields(form) if hasattr(self, one.name)}
        return tuple(candidate(form(**common | own | {"subject": subject, "seed": seed})) for own in self.tried())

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
