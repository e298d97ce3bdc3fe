"""Render the values of a figure as CSV."""

from __future__ import annotations

import csv
import io

from harness.reporting.figures.figure_data import Picture

ORIGIN = ("figure", "panel", "series", "of", "form", "table", "cell", "metric")
COLUMNS = (*ORIGIN, "x", "y", "low", "high", "status", "run_keys")


def long_form(shown: Picture) -> str:
    """Return the values of a figure as CSV with one row for each value.

    If a value is missing, its field `y` is empty.
    """
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(COLUMNS)
    for panel in shown.panels:
        title = f"{panel.letter} {panel.panel.title or panel.panel.y.title}".strip()
        for trace in panel.traces:
            for mark in trace.marks:
                numbers = ["" if one is None else f"{one:.12g}" for one in (mark.x, mark.y, mark.low, mark.high)]
                origin = [mark.table, mark.cell, mark.metric]
                row = [shown.figure.figure, title, trace.series, trace.of, trace.form, *origin, *numbers]
                writer.writerow([*row, mark.status, " ".join(mark.run_keys)])
    return out.getvalue()
