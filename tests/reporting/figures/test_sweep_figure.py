"""Check the texts in the figures of sweeps and searches."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from matplotlib.text import Text

from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.style import PALETTE, render_drawing
from harness.reporting.figures.sweep_figure import plan_sweep_figure
from harness.reporting.layouts.table_layout import TRIAL_COLUMN, TableLayout
from harness.reporting.tables.table import Table

TOP1 = "linear_imagenet.top1"


def plan_as_sweep(table: Table, form: str, label: str) -> Drawing:
    """Return the figure of a table's numbers as that of a sweep whose settings and values are named after `label`."""
    layout = TableLayout(
        table="mine",
        caption=label,
        metrics=(TOP1,),
        columns=dict.fromkeys((TRIAL_COLUMN, "a", "b") if form == "search" else ("a", "b"), label),
        rows=tuple(
            {"cell": cell, "method": "SimCLR", TRIAL_COLUMN: n, "a": f"{label}{n}", "b": label}
            for n, cell in enumerate(table.cells)
        ),
        paper={},
        source="",
        axes=("a",) if form == "line" else ("a", "b"),
        validation_metric=TOP1,
    )
    return plan_sweep_figure(replace(table, layout=layout))


@pytest.mark.parametrize("form", ["line", "heat map", "search"])
def test_marks_and_labels(table: Callable[..., Table], form: str) -> None:
    """Check that a figure shows marks, leaves their meaning to the notes, and reads no label as a formula."""
    drawing = plan_as_sweep(table(), form, r"$\x$ <b>")
    figure = drawing.draw()
    figure.draw_without_rendering()
    texts = [text.get_text() for text in figure.findobj(Text)]
    assert all(any(text.endswith(mark) for text in texts) for mark in (" † 1/3", " ‡"))
    assert any("‡ diverged in every seed" in note for note in drawing.notes)
    assert not figure.texts
    assert not any(axes.get_title() or axes.get_title("left") for axes in figure.axes)


def test_a_heat_map_has_no_pixels(table: Callable[..., Table]) -> None:
    """Check that the PDF file is a vector graphic, and that its float does not take the name of the table's."""
    files = render_drawing(plan_as_sweep(table(), "heat map", "a"), ["pdf"])
    assert files.keys() == {"pdf", "figure.tex"}
    assert b"/Subtype /Image" not in files["pdf"]


@pytest.mark.parametrize("form", ["line", "search"])
def test_simclr_keeps_its_colour_without_byol(table: Callable[..., Table], form: str) -> None:
    assert {line.get_color() for line in plan_as_sweep(table(), form, "a").draw().axes[0].lines} == {PALETTE[1]}
