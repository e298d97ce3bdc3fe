"""Test that an interrupted transfer evaluation gives the same results, and chooses its regularisation only once."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.logistic import LogisticEvaluation
from harness.evaluation.seal import Seal, SealError
from harness.evaluation.selection import EvaluationResult
from harness.specs.logistic import RegularisationRange
from harness.training import loop
from tests.support.runs.logistic_evaluations import CountingSolver, StoppingObserver, logistic_evaluation

pytestmark = pytest.mark.timeout(120)


class Killed(BaseException):
    """An exception that the evaluation does not catch, so that it ends the evaluation as a signal would."""


def killed_at(place: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the evaluation fail the first time that it reaches the given step."""
    owner, name = {
        "features": (FeatureCache, "_write"),
        "third fit": (LogisticEvaluation, "_report_fit"),
        "record": (Seal, "record"),
        "recorded": (LogisticEvaluation, "_fit"),
        "test features": (LogisticEvaluation, "_score_test_split"),
        "test": (LogisticEvaluation, "_score_fits"),
    }[place]
    made, calls = getattr(owner, name), 0
    deadly = {"third fit": 3, "recorded": 2, "test": 5}.get(place, 1)

    def act(*given: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == deadly:
            raise Killed
        return made(*given)

    monkeypatch.setattr(owner, name, act)


@pytest.fixture(scope="module")
def whole(digits: Dataset, tmp_path_factory: pytest.TempPathFactory) -> EvaluationResult:
    """Return the scores of an undisturbed evaluation."""
    folder = tmp_path_factory.mktemp("whole")
    return logistic_evaluation(digits, folder).score(Seal(folder))


@pytest.mark.slow
@pytest.mark.parametrize(
    "place",
    [
        "third fit",
        "recorded",
        *(pytest.param(place, marks=pytest.mark.soak) for place in ("features", "record", "test features", "test")),
    ],
)
def test_a_killed_evaluation_gives_the_same_results(
    place: str, whole: EvaluationResult, digits: Dataset, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a killed and resumed evaluation has the same results, and keeps a regularisation once recorded."""
    seal, told, solver = Seal(tmp_path / "cut"), StoppingObserver(), CountingSolver()
    with monkeypatch.context() as patch:
        killed_at(place, patch)
        with pytest.raises(Killed):
            logistic_evaluation(digits, tmp_path / "cut", solver, told).score(seal)
    recorded = place in ("recorded", "test features", "test")
    assert (seal.read_choice() is not None) == recorded
    solver.asked.clear()
    again = logistic_evaluation(digits, tmp_path / "cut", solver, told).score(seal)
    assert again.results == whole.results
    assert {**again.selection, "recorded_unix_s": 0} == {**whole.selection, "recorded_unix_s": 0}
    assert solver.asked == ([(1297, 1)] if recorded else [(1097, 4), (1297, 1)])
    assert sorted(told.reports) == [1, 2, 3, 4, 5]


def test_a_stopped_evaluation_repeats_no_fit(whole: EvaluationResult, digits: Dataset, tmp_path: Path) -> None:
    """Check that an evaluation can stop between its phases, and repeats no fit when it is resumed."""
    seal, told, solver, folder = Seal(tmp_path / "cut"), StoppingObserver(stop_at=1), CountingSolver(), tmp_path / "cut"
    with pytest.raises(loop.Stopped, match="update 0"):
        logistic_evaluation(digits, folder, solver, told).score(seal)
    assert len(list((folder / "features").iterdir())) == 1
    told.looks, told.stop_at = 0, 3
    with pytest.raises(loop.Stopped, match="update 4"):
        logistic_evaluation(digits, folder, solver, told).score(seal)
    assert seal.read_choice() is not None
    assert logistic_evaluation(digits, folder, solver, told).score(seal).results == whole.results
    assert solver.asked == [(1097, 4), (1297, 1)]
    assert sorted(told.reports) == [1, 2, 3, 4, 5]


def test_a_recorded_choice_is_kept_if_the_strengths_change(digits: Dataset, tmp_path: Path) -> None:
    """Check that an evaluation is refused if its regularisation strength was chosen among other strengths."""
    logistic_evaluation(digits, tmp_path).score(Seal(tmp_path))
    other = logistic_evaluation(digits, tmp_path, strengths=RegularisationRange(count=2, low=1.0, high=10.0))
    with pytest.raises(SealError, match="among other strengths"):
        other.score(Seal(tmp_path))
