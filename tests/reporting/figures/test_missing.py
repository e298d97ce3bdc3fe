"""Check how the text below a figure lists the points without a result."""

from __future__ import annotations

import pytest

from harness.reporting.figures.build import build_figure
from harness.reporting.layouts.figure_yaml import read_figure_layout
from tests.support.generated_results import StateRule, figure_inputs


def _said(figure: str, state: StateRule) -> str:
    return build_figure(read_figure_layout(figure)[0], *figure_inputs([figure], state=state)).footnotes[0]


def _when(*cells: str, seed: int | None = None, state: str = "pending") -> StateRule:
    return lambda cell, at: state if cell in cells and seed in (None, at) else "done"


@pytest.mark.parametrize(
    ("figure", "state", "said"),
    [
        ("3a", _when("byol_256", "byol_128"), "Ours: 10 of 12 points (missing: BYOL [256, 128])."),
        ("3a", lambda cell, _: "pending" if "simclr" in cell else "done", "6 of 12 points (missing: SimCLR (repro))."),
        ("3a", lambda *_: "pending", "Ours: 0 of 12 points."),
        ("3a", _when("byol_512", seed=1), "Ours: 12 of 12 points (partial: BYOL [512])."),
        ("3a", _when("byol_512", seed=1, state="failed"), "Ours: 12 of 12 points (failed: BYOL [512])."),
        ("3a", _when("byol_512", seed=1, state="diverged"), "Ours: 12 of 12 points (diverged: BYOL [512])."),
        ("3b", _when("byol_crop_and_blur_only"), "Ours: 9 of 10 points (missing: BYOL [Crop + blur only])."),
        ("7", _when("batch"), "Ours: 4 of 6 curves (missing: Batch norm)."),
        ("raft4", _when("byol_np"), "Ours: 9 of 12 curves (missing: BYOL-NP (none)); 6 of 8 points (missing: BYOL-NP"),
        (
            "raft5",
            _when("raft_np_-1.0"),
            "16 of 18 curves (missing: β = 1 [(b); (e)]); 16 of 18 points (missing: β = 1",
        ),
        ("6", _when("byol_152x3", "supervised_50x1"), "22 of 24 points (missing: BYOL [522], Supervised [24])."),
        ("4", _when("byol_10"), "Ours: 40 of 42 points (missing: BYOL [10])."),
    ],
)
def test_missing_partial_and_failed_points_are_named(figure: str, state: StateRule, said: str) -> None:
    """Check that the text below a figure counts and briefly names the missing, partial and failed points."""
    assert said in _said(figure, state)


@pytest.mark.parametrize("figure", ["1", "3a"])
def test_a_complete_figure_counts_nothing(figure: str) -> None:
    """Check that no note counts the points if all are there; those that Figure 1 only quotes are not missing."""
    layout = read_figure_layout(figure)[0]
    assert build_figure(layout, *figure_inputs([figure])).footnotes == layout.notes


def test_a_metric_that_was_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a metric that finished runs did not report is called "not reported", not "missing"."""
    monkeypatch.setattr("tests.support.generated_results.CURVE_METRICS", ("loss", "uniform"))
    names = "BYOL (MLP) [(c)], BYOL-LP (linear) [(c)], BYOL-LPI (from identity) [(c)], BYOL-NP (none) [(c)]"
    assert f"8 of 12 curves (not reported: {names})." in _said("raft4", _when())
