"""Add the series of the user's encoders and methods to the layout of a figure of the paper."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from harness.config.own_rows import OwnCell
from harness.core.wording import join_words
from harness.reporting.layouts.figure_layout import MAX_COLOURS, MAX_MARKERS, FigureLayout, SeriesLayout
from harness.reporting.layouts.own_rows_layout import label_distinctly, map_repeated_cells


def add_own_series(layout: FigureLayout, figure: str, table: str, own_cells: Mapping[str, OwnCell]) -> FigureLayout:
    """Return the layout of the figure `figure`, which repeats BYOL's series for each own row of the table `table`.

    Series for which no colour is left share the last one, and those for which no marker is left are only named.
    """
    styles = layout.series_styles()
    labels = list(label_distinctly(own_cells, styles).items())
    free_markers, free_colours = MAX_MARKERS - len(styles), MAX_COLOURS - len({one.colour for one in styles.values()})
    drawn, left_out = dict(labels[:free_markers]), [label for _, label in labels[free_markers:]]
    colours = list(drawn.values())[:free_colours]
    panels = []
    for panel in layout.panels:
        papers = [replace(series, table=table) for series in panel.series]
        own = [
            _repeat_series(
                series, map_repeated_cells(own_cells, row), label, label if label in colours else colours[-1]
            )
            for series in papers
            if series.label == layout.own_series
            for row, label in drawn.items()
        ]
        panels.append(replace(panel, series=(*papers, *own)))
    return replace(
        layout,
        figure=figure,
        caption=f"{layout.caption}, with {join_words(drawn.values())}",
        panels=tuple(panels),
        legend=(*styles, *drawn.values()),
        notes=(*layout.notes, *([f"Only in the table: {join_words(left_out)}."] if left_out else [])),
        own_series="",
    )


def _repeat_series(series: SeriesLayout, new_cells: Mapping[str, str], label: str, colour: str) -> SeriesLayout:
    points = tuple(replace(point, cell=new_cells[point.cell]) for point in series.points if point.cell)
    against = new_cells[series.against] if series.against else None
    return replace(series, label=label, colour=colour, points=points, against=against)
