"""Check the texts in the figures of sweeps and searches."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from matplotlib.figure import Figure
from matplotlib.text import Text

from harness.config.search import SearchConfig
from harness.reporting.figures.sweep_figure import render_sweep_figure
from harness.reporting.layouts.table_layout import TRIAL_COLUMN, TableLayout
from harness.reporting.tables.table import Table

TOP1 = "linear_imagenet.top1"


def drawn_texts(table: Table, form: str, label: str, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Draw the numbers of a table as those of a sweep whose settings and values are all named after `label`."""
    texts: list[str] = []

    def collect_texts(figure: Figure, *_: object, **__: object) -> None:
        figure.draw_without_rendering()
        texts.extend(text.get_text() for text in figure.findobj(Text))

    monkeypatch.setattr(Figure, "savefig", collect_texts)
    layout = TableLayout(
        table="mine",
        caption=label,
        metrics=(TOP1,),
        columns={TRIAL_COLUMN: label, "a": label, "b": label},
        rows=tuple(
            {"cell": cell, TRIAL_COLUMN: n, "a": f"{label}{n}", "b": label} for n, cell in enumerate(table.cells)
        ),
        paper={},
        source="",
        axes=("a",) if form == "line" else ("a", "b"),
        held_out_metric=TOP1,
        search=SearchConfig(over={}, trials=8) if form == "search" else None,
    )
    assert render_sweep_figure(replace(table, layout=layout))
    return texts


@pytest.mark.parametrize("form", ["line", "heat map", "search"])
def test_marks_and_labels(table: Callable[..., Table], form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a figure shows and explains marks, and does not read a label as a formula."""
    texts = drawn_texts(table(), form, r"$\x$ <b>", monkeypatch)
    assert any(text.endswith(" ‡ 1/3") for text in texts)
    assert any("‡ diverged in every seed" in text for text in texts)
