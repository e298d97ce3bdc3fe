"""Render the values of a figure as CSV."""

from __future__ import annotations

import csv
import io

from harness.reporting.figures.figure_data import FigureData
from harness.reporting.marks import MARK_COLUMNS, mark_fields

_ORIGIN_COLUMNS = ("figure", "panel", "series", "of", "form", "table", "cell", "metric")
CSV_COLUMNS = (*_ORIGIN_COLUMNS, "x", "y", "low", "high", "status", "run_keys", *MARK_COLUMNS)


def render_figure_csv(figure: FigureData) -> str:
    """Return the values of a figure as CSV with one row for each value.

    If a value is missing, its field `y` is empty. The last columns count the seeds with each mark.
    """
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CSV_COLUMNS)
    for panel in figure.panels:
        title = f"{panel.letter} {panel.layout.title or panel.layout.y.title}".strip()
        for trace in panel.traces:
            for point in trace.points:
                numbers = [
                    "" if value is None else f"{value:.12g}" for value in (point.x, point.y, point.low, point.high)
                ]
                origin = [point.table, point.cell, point.metric]
                row = [figure.layout.figure, title, trace.series, trace.side, trace.form, *origin, *numbers]
                writer.writerow([*row, point.status, " ".join(point.run_keys), *mark_fields(point.marks)])
    return out.getvalue()
