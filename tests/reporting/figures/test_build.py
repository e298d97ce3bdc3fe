"""Check the numbers that a figure shows, from its YAML file to the drawn points and curves."""

from __future__ import annotations

import csv
import io
import re
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.config.experiment import read_table
from harness.reporting.figures.build import build_figure
from harness.reporting.figures.csv import render_figure_csv
from harness.reporting.figures.figure_data import FigureData, Trace
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.layouts.figure_yaml import figure_ids, read_figure_layout
from harness.reporting.tables.table import Side
from tests.support.generated_results import figure_inputs, generated_curve_value, generated_score

TOP1 = "linear_imagenet.top1"

# The points (x, y) of the paper's figures by series. In Figures 3a and 3b, y is the difference between a result in
# Table 16 or 17 and the baseline in the same table.
PAPER = {
    "1": {
        "BYOL": [(24, 74.3), (94, 77.4), (375, 78.6), (250, 79.6)],
        "Supervised": [(24, 76.5), (94, 77.8), (375, 78.9), (250, 80.1)],
        "SimCLR": [(24, 69.3), (94, 74.2), (375, 76.5)],
        "Other methods": [(24, 73.0), (24, 71.1), (305, 71.5), (375, 68.6), (94, 70.6)],
    },
    "3a": {
        "BYOL": [(4096, 0.0), (2048, -0.1), (1024, -0.3), (512, -0.3), (256, -0.7), (128, -2.9)],
        "SimCLR (repro)": [(4096, 0.0), (2048, -0.1), (1024, -0.5), (512, -1.4), (256, -3.6), (128, -4.3)],
    },
    "3b": {
        "BYOL": [(0, 0.0), (1, -2.2), (2, -9.1), (3, -11.4), (4, -13.1)],
        "SimCLR (repro)": [(0, 0.0), (1, -6.0), (2, -22.2), (3, -26.2), (4, -27.6)],
    },
    "6": {
        "BYOL": list(
            zip(
                (24, 43, 58, 63, 94, 170, 211, 232, 250, 375, 382, 522),
                (74.3, 76.4, 77.3, 77.8, 77.4, 78.7, 78.2, 79.0, 79.6, 78.6, 78.4, 79.5),
                strict=True,
            )
        ),
        "Supervised": list(
            zip(
                (24, 43, 58, 63, 94, 170, 211, 232, 250, 375, 382, 522),
                (76.4, 78.0, 79.1, 79.3, 79.9, 80.3, 80.2, 80.6, 80.1, 80.7, 80.7, 80.9),
                strict=True,
            )
        ),
        "Supervised (SimCLR's paper)": [(24, 76.5), (94, 77.8), (375, 78.9)],
    },
}


def _picture(figure: str, **chosen: object) -> FigureData:
    return build_figure(read_figure_layout(figure)[0], *figure_inputs([figure], **chosen))  # type: ignore[arg-type]


def _traces(shown: FigureData, of: Side, form: str = "points", panel: int = 0) -> dict[str, Trace]:
    return {t.series: t for t in shown.panels[panel].traces if (t.side, t.form) == (of, form)}


@pytest.mark.parametrize("figure", PAPER)
def test_the_paper_s_points_are_those_of_its_tables(figure: str) -> None:
    """Check that the paper's points in a figure have the values that the paper's tables print."""
    drawn = _traces(_picture(figure), "paper")
    assert {name: [(mark.x, pytest.approx(mark.y)) for mark in trace.points] for name, trace in drawn.items()} == {
        name: [(x, pytest.approx(y, abs=1e-9)) for x, y in points] for name, points in PAPER[figure].items()
    }


@pytest.mark.parametrize("figure", ["1", "6"])
def test_the_numbers_of_parameters_are_those_of_table_9(figure: str) -> None:
    """Check that the numbers of parameters on the x axis of Figures 1 and 6 equal those in Table 9."""
    tables, _ = figure_inputs([figure])
    rows = tables["9"].layout.rows
    printed = {cell: row["weights"] for row in rows for cell in dict(row["cells"]).values()}  # type: ignore[arg-type]
    asked = [dot for series in read_figure_layout(figure)[0].panels[0].series for dot in series.points]
    seen = [(f"{dot.x:g}M", printed[dot.cell]) for dot in asked if dot.cell in printed]
    assert len(seen) == {"1": 8, "6": 27}[figure]
    assert all(ours == table for ours, table in seen)


def test_differences_are_to_the_same_method() -> None:
    """Check that Figure 3a shows each result minus the result of the same method at batch size 4096."""
    drawn = _traces(_picture("3a"), "ours")
    for series, method in (("BYOL", "byol"), ("SimCLR (repro)", "simclr")):
        for mark in drawn[series].points:
            at, base = ([generated_score(f"{method}_{b:g}", TOP1, s) for s in range(3)] for b in (mark.x, 4096))
            assert mark.y == pytest.approx(sum(at) / 3 - sum(base) / 3, abs=1e-9)
            assert mark.low is not None
            assert mark.high is not None
            assert mark.high - mark.low == pytest.approx(max(at) - min(at))
            assert (mark.low + mark.high) / 2 == pytest.approx(mark.y)


_INPUTS = figure_inputs(["3a"])


@settings(max_examples=20, deadline=None)
@given(shift=st.floats(-50, 50), numbers=st.lists(st.floats(0, 100), min_size=12, max_size=12))
def test_a_constant_does_not_change_the_differences(shift: float, numbers: list[float]) -> None:
    """Check that adding a constant to all numbers of Table 16 does not change the differences in Figure 3a."""
    tables, curves = _INPUTS
    figure = read_figure_layout("3a")[0]
    cells = [dot.cell for series in figure.panels[0].series for dot in series.points]
    drawn = []
    for added in (0.0, shift):
        given = dict(tables["16"].numbers)
        for cell, value in zip(cells, numbers, strict=True):
            given[str(cell), TOP1] = replace(given[str(cell), TOP1], ours=value + added, half_range=None)
        traces = _traces(build_figure(figure, {"16": replace(tables["16"], numbers=given)}, curves), "ours")
        drawn.append([mark.y for trace in traces.values() for mark in trace.points])
    assert drawn[1] == pytest.approx(drawn[0], abs=1e-9)
    assert drawn[0][0] == drawn[0][6] == 0.0


def test_no_difference_is_drawn_without_its_baseline() -> None:
    """Check that Figure 3a shows no points for BYOL while BYOL's result at batch size 4096 is missing."""
    shown = _picture("3a", state=lambda cell, _: "pending" if cell == "byol_4096" else "done")
    drawn = _traces(shown, "ours")
    assert all(mark.y is None for mark in drawn["BYOL"].points)
    assert all(mark.y is not None for mark in drawn["SimCLR (repro)"].points)
    assert shown.footnotes[0] == "Ours: 6 of 12 points (missing: BYOL)."


def test_curves_show_the_reported_values() -> None:
    """Check that the curves of Figure 7 show the mean and the range of the values that all seeds have reported."""
    shown = _picture("7")
    for panel, name in enumerate(("representation_norm", "projection_norm")):
        for series, cell in (("Batch norm", "batch"), ("Layer norm", "layer"), ("No normalization", "none")):
            marks = _traces(shown, "ours", "curve", panel)[series].points
            for report, mark in enumerate(marks):
                seeds = [generated_curve_value(cell, name, seed, report) for seed in range(3)]
                assert (mark.y, mark.low, mark.high) == (pytest.approx(sum(seeds) / 3), min(seeds), max(seeds))
            assert len(marks) == 12
            assert len(marks[0].run_keys) == 3


def test_the_paper_s_epochs_are_scaled_to_the_profile() -> None:
    """Check that the paper's curves are scaled to the epochs of the profile: epoch 100 of 300 becomes 13.3 of 40."""
    for profile, epochs in (("imagenet", 300.0), ("laptop", 40.0)):
        shown = _picture("7", profile=profile)
        marks = _traces(shown, "paper", panel=1)["No normalization"].points
        assert [(mark.x, mark.y) for mark in marks] == [(pytest.approx(epochs / 3), 3e6), (epochs, 3e6)]
        assert shown.panels[1].layout.x.range == (0.0, epochs)


def test_curves_end_at_the_numbers_of_the_table() -> None:
    """Check that the curves of RAFT's Figure 5 end at the numbers of its Table 3, both for our runs and the paper's."""
    shown = _picture("raft5")
    assert {mark.x for panel in shown.panels for t in panel.traces if t.form == "points" for mark in t.points} == {
        300.0
    }
    paper = {(i, n): t.points[0].y for i in range(6) for n, t in _traces(shown, "paper", panel=i).items()}
    assert (paper[0, "β = 1"], paper[1, "β = 100"], paper[2, "β = 0.1"]) == (1.35e-10, 0.0156, 8.22e-06)
    assert (paper[3, "β = 10"], paper[4, "β = 1"], paper[5, "β = 10"]) == (-0.88, -0.01, -2.15)
    ours = _traces(shown, "ours", panel=5)["β = 10"].points[0]
    seeds = [generated_score("raft_lp_-10.0", "pretrain.uniform", seed) for seed in range(3)]
    assert ours.y == pytest.approx(sum(seeds) / 3)


def test_rings_show_the_recorded_directions() -> None:
    """Check that RAFT's Figure 3 shows the counts of each record by epoch, and names the panels that have none."""
    states = {"raft": "pending", "byol_np": "diverged"}
    shown = _picture("raft3", state=lambda cell, _: states.get(cell, "done"))
    rings = _traces(shown, "ours", "ring", panel=1)
    assert list(rings) == ["75", "150", "225", "300"]
    assert [(mark.x, mark.y) for mark in rings["300"].points] == [(60, 0.25), (180, 0), (300, 0.75)]
    assert shown.footnotes[0] == "Ours: 3 of 5 panels (diverged: BYOL without predictor; missing: RAFT)."


def test_a_seed_that_finishes_before_the_others() -> None:
    """Check that the curve of a finished seed is drawn to its end while other seeds are running, with a footnote."""
    shown = _picture("7", state=lambda _cell, seed: "running" if seed else "done")
    traces = shown.panels[0].traces
    assert [(t.series, t.form, len(t.points)) for t in traces if t.series == "Batch norm"] == [
        ("Batch norm", "curve", 6),
        ("Batch norm", "beyond", 7),
    ]
    assert "6 of 6 curves (partial: Batch norm, Layer norm, No normalization)" in shown.footnotes[0]


def test_stand_in_data_is_mentioned() -> None:
    """Check that the caption states the seeds, and whether our numbers come from stand-in data."""
    assert "stand-in data" in _picture("3a", profile="laptop").caption
    assert "Ours: mean of 3 seeds, with whiskers" in _picture("3a").caption
    assert "Ours: mean of 3 seeds, with a band" in _picture("7").caption


def test_a_footnote_names_numbers_that_no_run_recorded() -> None:
    """Check that a footnote names the cells whose results may have been changed in MLflow by hand."""
    tables, curves = figure_inputs(["1"])
    cell = next(one for one in read_figure_layout("1")[0].cell_references() if one.metric == TOP1)
    table = tables[cell.table]
    forged = replace(table.numbers[cell.cell, TOP1], marks={"unrecorded": 1})
    before = build_figure(read_figure_layout("1")[0], tables, curves).footnotes
    tables[cell.table] = replace(table, numbers={**table.numbers, (cell.cell, TOP1): forged})
    after = build_figure(read_figure_layout("1")[0], tables, curves).footnotes
    (note,) = set(after) - set(before)
    assert note.startswith(f"{table.layout.cell_names()[cell.cell]}: found in MLflow, but nothing shows that a run")


def test_footnotes_name_replaced_settings_and_equal_points() -> None:
    """Check that footnotes list the settings that a profile replaces, and the points that this makes equal."""
    batch, views = (" ".join(_picture(figure, profile="laptop").footnotes) for figure in ("3a", "3b"))
    assert "statistics batch 128 (batch size 4096); statistics batch 64 (batch size 2048); " in batch
    assert "Same run at this profile" not in batch, "no two points of the figure have the same run"
    assert (
        "in separate runs: Baseline = Remove grayscale, for BYOL and likewise for SimCLR (repro); Crop only = " in views
    )
    assert not [note for note in _picture("3b").footnotes if "this profile" in note.lower()]


@pytest.mark.variants
@pytest.mark.parametrize("figure", figure_ids())
def test_the_csv_has_a_row_for_each_mark(figure: str) -> None:
    """Check that the CSV file has a row for each drawn point, with the keys of its runs."""
    shown = _picture(figure, state=lambda _cell, seed: "done" if seed < 2 else "pending")
    rows = list(csv.DictReader(io.StringIO(render_figure_csv(shown))))
    marks = [(trace, mark) for panel in shown.panels for trace in panel.traces for mark in trace.points]
    assert len(rows) == len(marks)
    for row, (trace, mark) in zip(rows, marks, strict=True):
        assert (row["series"], row["of"], row["table"], row["cell"]) == (
            trace.series,
            trace.side,
            mark.table,
            mark.cell,
        )
        assert row["y"] == "" if mark.y is None else float(row["y"]) == pytest.approx(mark.y, rel=1e-11)
        if trace.side == "ours" and mark.y is not None:
            assert re.fullmatch(r"([0-9a-f]{16} ?)+", row["run_keys"])
            lacks_a_seed = trace.form != "ring" and len(read_table(mark.table).seeds) > 2
            assert mark.status == ("partial" if lacks_a_seed else "complete")
        if trace.side == "paper":
            assert row["run_keys"] == row["status"] == ""


def test_a_difference_has_the_marks_of_its_baseline() -> None:
    """Check that the CSV file and the notes of Figure 3a show a mark of the cell that is subtracted from the others."""
    (tables, curves), layout = figure_inputs(["3a"]), read_figure_layout("3a")[0]
    series = layout.panels[0].series[0]
    assert series.against is not None
    table, baseline = tables[series.table], (series.against, series.metric)
    marked = replace(table.numbers[baseline], marks={"diverged": 1})
    tables[series.table] = replace(table, numbers={**table.numbers, baseline: marked})
    figure = build_figure(layout, tables, curves)
    rows = [row for row in csv.DictReader(io.StringIO(render_figure_csv(figure))) if row["y"]]
    assert {(row["series"] == series.label and row["of"] == "ours", row["diverged"]) for row in rows} == {
        (True, "1"),
        (False, ""),
    }
    (note,) = (note for note in figure.footnotes if "diverged" in note)
    assert note.endswith("diverged in at least one seed; such a seed counts as chance level.")


def test_a_diverged_curve_is_not_said_to_be_at_chance_level(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the note below learning curves, which show what a diverged seed has reported, and no replacement."""
    monkeypatch.setattr(CurveReader, "marks", lambda _self, _table, _cell: {"diverged": 1})
    (note,) = (note for note in _picture("collapse").footnotes if "diverged" in note)
    assert note.endswith(": diverged in at least one seed.")
