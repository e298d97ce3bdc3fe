"""Check the learning curves that are made from the metrics of runs."""

from __future__ import annotations

import math
from fractions import Fraction
from statistics import fmean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expand import expand_table
from harness.reporting.figures.learning_curves import CurveReader, LearningCurve
from harness.specs.datasets import DATASETS
from harness.specs.pretraining import PretrainSpec
from tests.support.generated_results import GeneratedResults, always_done, generated_curve_value, reported_steps

LOSS = "pretrain.loss"


def _of(state=always_done) -> tuple[GeneratedResults, CurveReader]:  # type: ignore[no-untyped-def]
    expansions = [expand_table("20", "laptop")]
    results = GeneratedResults(expansions, state)
    return results, CurveReader(results, expansions)


def test_updates_are_drawn_at_their_epoch() -> None:
    """Check that update k is drawn at epoch k * batch / images."""
    _, curves = _of()
    spec = next(m.encoder for m in expand_table("20", "laptop").replicates if m.cell == "none")
    assert isinstance(spec, PretrainSpec)
    images = DATASETS["digits"].train_images + DATASETS["digits"].valid_images
    line = curves.curve("20", "none", LOSS).lines[2]
    wanted = [float(Fraction(step * spec.schedule.update_batch, images)) for step in reported_steps(spec)]
    assert [epoch for epoch, _ in line] == pytest.approx(wanted)
    assert [value for _, value in line] == [
        generated_curve_value("none", "loss", 2, report) for report in range(len(wanted))
    ]
    assert curves.epochs("20", "none") == spec.schedule.epochs
    assert line[-1][0] == pytest.approx(spec.schedule.epochs, abs=spec.schedule.update_batch / images)


LINES = st.dictionaries(
    st.integers(0, 4),
    st.dictionaries(st.integers(0, 12).map(float), st.floats(-1e6, 1e6), min_size=1).map(
        lambda line: tuple(sorted(line.items()))
    ),
    min_size=1,
)


@given(lines=LINES)
def test_the_mean_needs_all_seeds(lines: dict[int, tuple[tuple[float, float], ...]]) -> None:
    """Check that the mean is drawn only at epochs that all seeds have reported."""
    curve = LearningCurve(lines, dict.fromkeys(lines, "done"), {})
    wanted = {}
    for epoch in {epoch for line in lines.values() for epoch, _ in line}:
        seeds = [value for line in lines.values() for at, value in line if at == epoch]
        if len(seeds) == len(lines):
            wanted[epoch] = (fmean(seeds), min(seeds), max(seeds))
    assert {one.epoch: (one.mean, one.low, one.high) for one in curve.epoch_summaries()} == wanted
    assert [one.epoch for one in curve.epoch_summaries()] == sorted(wanted)


@given(lines=LINES)
def test_later_points_are_drawn_for_each_seed(lines: dict[int, tuple[tuple[float, float], ...]]) -> None:
    """Check that after the last epoch that all seeds have reported, each seed has its own curve."""
    curve = LearningCurve(lines, dict.fromkeys(lines, "done"), {})
    common = [one.epoch for one in curve.epoch_summaries()]
    for seed, line in lines.items():
        if not common or line[-1][0] > common[-1]:
            assert curve.seeds_ahead()[seed] == tuple(point for point in line if not common or point[0] >= common[-1])
        else:
            assert seed not in curve.seeds_ahead()


def test_a_single_seed_has_no_range() -> None:
    """Check that for a single seed, the range around the learning curve has no width."""
    curve = LearningCurve({0: ((1.0, 5.0), (2.0, 6.0))}, {0: "done"}, {0: "k"})
    assert [(one.mean, one.low, one.high) for one in curve.epoch_summaries()] == [(5.0, 5.0, 5.0), (6.0, 6.0, 6.0)]
    assert not curve.seeds_ahead()


def test_a_run_that_is_not_stored_is_not_drawn() -> None:
    """Check that a figure leaves out a run that is missing from the store, but shows the runs of the other seeds."""
    _, curves = _of(lambda _cell, seed: "pending" if seed == 1 else "done")
    curve = curves.curve("20", "l2", LOSS)
    assert sorted(curve.lines) == [0, 2]
    assert curve.states == {0: "done", 1: "pending", 2: "done"}
    assert not curve.finished


@pytest.mark.parametrize("told", [math.nan, math.inf, -math.inf])
def test_points_that_are_not_finite_are_left_out(told: float) -> None:
    """Check that only the points that are not finite are left out of a curve."""
    results, curves = _of()
    key = curves.curve("20", "l2", LOSS).run_keys[0]
    results.curve(key)[3].metrics[LOSS] = told
    assert len(curves.curve("20", "l2", LOSS).lines[0]) == len(results.curve(key)) - 1


def test_untrained_rows_have_no_curve() -> None:
    """Check that curves are empty for untrained encoders, unknown tables and metrics that no run has reported."""
    expansion = expand_table("raft1", "laptop")
    curves = CurveReader(GeneratedResults([expansion]), [expansion])
    assert curves.curve("raft1", "rand_baseline", LOSS) == LearningCurve({}, {}, {})
    assert curves.epochs("raft1", "rand_baseline") is None
    assert curves.curve("20", "l2", LOSS).lines == {}
    assert curves.curve("raft1", "byol", "pretrain.unheard").lines == {}
    assert curves.curve("raft1", "byol", "pretrain.unheard").finished


def test_the_points_of_a_run_are_read_once() -> None:
    """Check that the points of a run are read only once, even if several of its metrics are drawn."""
    results, curves = _of()
    for metric in (LOSS, "pretrain.align", "pretrain.uniform"):
        curves.curve("20", "l2", metric)
    assert len(results.read) == len(set(results.read)) == 3
