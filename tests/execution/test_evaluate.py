"""Check the table from the kind of an evaluation to its runner."""

from __future__ import annotations

from typing import get_type_hints

from harness.execution.evaluate import CANDIDATE_TRAININGS, RUNNERS
from harness.specs.base import EvaluationSpec
from harness.specs.choice import CandidateSpec
from harness.specs.kinds import KINDS


def test_every_evaluation_has_the_runner_for_its_spec() -> None:
    accepted = {kind: list(get_type_hints(runner).values())[1] for kind, runner in RUNNERS.items()}
    assert accepted == {kind: cls for kind, cls in KINDS.items() if issubclass(cls, EvaluationSpec)}


def test_every_candidate_can_be_trained_again() -> None:
    assert set(CANDIDATE_TRAININGS) == {kind for kind, cls in KINDS.items() if issubclass(cls, CandidateSpec)}
