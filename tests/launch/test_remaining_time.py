"""Check the ETA of a sweep against simulated sweeps whose end is known."""

from __future__ import annotations

from dataclasses import replace

import pytest

from harness.config.expanded_table import ExpandedTable
from harness.launch.progress import RunSnapshot
from harness.launch.remaining_time import RemainingTime
from tests.launch.test_progress import Planning, seen


@pytest.mark.parametrize(("start_s", "end_s", "known_by_s"), [(18, 69, 40), (25, 240, 50), (600, 100_000, 1600)])
def test_every_eta_is_true(
    planned: Planning, two_cells: ExpandedTable, start_s: int, end_s: int, known_by_s: int
) -> None:
    """Check that the time to start and compile gives no ETA, and that runs count by their costs, not their number."""
    runs = planned(two_cells).runs
    hours = [run.cost.device_hours for run in runs]
    remaining, etas = RemainingTime([RunSnapshot(run, "missing", None) for run in runs]), {}
    for now in range(min(end_s, 2000)):
        work = max(0.0, (now - start_s) / (end_s - start_s)) * sum(hours)
        fractions = [min(1.0, max(0.0, (work - sum(hours[:place])) / own)) for place, own in enumerate(hours)]
        snapshots = [
            RunSnapshot(run, "running", seen(round(fraction * 10**9), 10**9, 1.0))
            for run, fraction in zip(runs, fractions, strict=True)
        ]
        if (eta_s := remaining.predict_s(snapshots, now)) is not None:
            etas[now] = eta_s
    assert start_s + 20 <= min(etas) <= known_by_s
    assert etas == pytest.approx({now: end_s - now for now in etas}, rel=0.01)


def test_evaluations_predict_those_that_wait(planned: Planning, two_cells: ExpandedTable) -> None:
    """Check that two running evaluations give an ETA at once for a third, but none for a run of another kind."""
    runs = planned(two_cells).runs
    evaluation = next(run for run in runs if not run.spec.is_pretraining)
    running = RunSnapshot(evaluation, "running", replace(seen(0, 0, 0.0), share=0.0, left_s=600.0))
    snapshots = [running, running, RunSnapshot(evaluation, "missing", None)]
    assert RemainingTime(snapshots).predict_s(snapshots, 30) == pytest.approx(900)
    snapshots[2] = RunSnapshot(next(run for run in runs if run.spec.is_pretraining), "missing", None)
    assert RemainingTime(snapshots).predict_s(snapshots, 30) is None
