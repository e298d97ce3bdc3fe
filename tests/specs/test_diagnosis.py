"""Test the diagnosis of a pretraining run from its reported metrics."""

import re

import pytest

from harness.specs.diagnosis import Diagnosis, diagnose_pretraining
from tests.support.messages import mentions

HEALTHY = {"pretrain.loss": 1.0, "pretrain.spread": 0.8, "pretrain.effective_rank": 20.0}
POINT, LINE = HEALTHY | {"pretrain.spread": 0.01}, HEALTHY | {"pretrain.effective_rank": 1.1}
MOCO = [
    HEALTHY | {"pretrain.spread": spread} for spread in (0.103, 0.087, 0.094, 0.117, 0.143, 0.193)
]  # with the laptop profile


@pytest.mark.parametrize(
    ("reports", "run_state", "expected"),
    [
        ([POINT] * 4, "running", "starting"),
        ([POINT] * 4, "done", "collapsed"),
        ([POINT] * 20 + [HEALTHY] * 5, "running", "learning"),
        ([HEALTHY] * 20 + [POINT] * 5, "running", "collapsed"),
        (MOCO, "running", "starting"),
        (MOCO, "done", "collapsed"),
        ([HEALTHY, *MOCO], "running", "collapsed"),
        ([POINT] * 5, "running", "collapsed"),
        ([LINE] * 5, "running", "collapsed"),
        ([HEALTHY] * 5, "diverged", "diverged"),
        ([*[{"pretrain.loss": 1.0}] * 60, POINT], "running", "starting"),
        ([], "diverged", "diverged"),
        ([{"pretrain.loss": 1.0}] * 5, "running", "learning"),
    ],
)
def test_the_diagnosis_follows_the_last_reports(reports: list[dict[str, float]], run_state: str, expected: str) -> None:
    assert diagnose_pretraining(reports, run_state).state == expected


def test_the_last_accuracy_is_kept() -> None:
    """Check that kNN, which only some reports have, stays visible, and that an evaluation has no diagnosis."""
    reports = [HEALTHY | {"pretrain.knn_valid": 61.23}, *[HEALTHY] * 4]
    assert mentions(diagnose_pretraining(reports, "running").describe(), "learning", "0.80", "20.0", "61.2")
    assert Diagnosis("diverged").describe() == "diverged"
    assert diagnose_pretraining([{"linear.loss": 1.0}] * 5, "running") is None


def vary(metric: str, *values: float) -> list[dict[str, float]]:
    return [HEALTHY | {f"pretrain.{metric}": value} for value in values]


@pytest.mark.parametrize(
    ("reports", "state", "warning"),
    [
        ([{"pretrain.knn_valid": 97.4}, *vary("knn_valid", 99, 92.1)], "degraded", ["5.3"]),
        ([{"pretrain.knn_valid": 97.4}, *vary("knn_valid", 99, 96.1)], "learning", ["1.3"]),
        ([{"pretrain.knn_valid": 3.0}, *vary("knn_valid", 2, 0.1)], "degraded", ["2.9"]),
        ([{"pretrain.knn_valid": 90.0}, *vary("knn_valid", 80, 90)], "learning", None),
        (vary("knn_valid", 97.4, 92.1), "learning", None),  # the start was not measured
        (vary("spread", 0.88, 0.5, 0.26), "learning", ["0.88"]),
        (vary("spread", 0.95, 0.45), "learning", None),
        (vary("spread", 0.3, 0.26), "learning", None),
        (vary("effective_rank", 2.0), "learning", []),
        ([HEALTHY, *[POINT] * 5], "collapsed", None),
    ],
)
def test_the_learning_verdict_lists_warning_signs(
    reports: list[dict[str, float]], state: str, warning: list[str] | None
) -> None:
    """Check the warnings, with the numbers of a continued encoder that got worse and of a DINO that was collapsing.

    `warning` lists the numbers in the warning, and is None if there is no warning.
    """
    diagnosis = diagnose_pretraining(reports, "done")
    assert (diagnosis.state, diagnosis.verdict == Diagnosis(state).verdict) == (state, warning is None)
    assert re.findall(r"\d+\.\d+", diagnosis.verdict) == (warning or [])
    assert diagnosis.verdict in diagnosis.describe()


@pytest.mark.parametrize(
    ("images", "initial", "final", "verdict"),
    [
        (60, 14, 11, "learning"),
        (60, 4, 1, "learning"),
        (60, 30, 12, "degraded"),
        (6000, 1400, 1100, "degraded"),
        (6000, 1400, 1370, "learning"),
        (6000, 1400, 1250, "learning, but"),
    ],
)
def test_a_fall_within_sampling_noise_is_no_warning(images: int, initial: int, final: int, verdict: str) -> None:
    """`initial` and `final` count the images that are classified correctly."""
    start = {"pretrain.knn_valid": 100 * initial / images, "pretrain.knn_images": images}
    diagnosis = diagnose_pretraining([start, *vary("knn_valid", 100 * final / images)], "done")
    assert (diagnosis.state, diagnosis.is_warning) == (verdict.partition(",")[0], verdict != "learning")
