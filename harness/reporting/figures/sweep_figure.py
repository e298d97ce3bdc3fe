"""Draw how the results of a sweep depend on its settings."""

from __future__ import annotations

import math
from functools import partial
from statistics import mean

from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from harness.reporting.figures.point_marks import draw_mark_notes, draw_marks
from harness.reporting.figures.search_figure import render_search_figure
from harness.reporting.figures.style import (
    COLUMN_WIDTH_IN,
    DPI,
    GREY,
    LOG_AXIS_RATIO,
    PAGE_WIDTH_IN,
    PALETTE,
    PANEL_HEIGHT_IN,
    plain_text,
    render_images,
)
from harness.reporting.layouts.sweep_layout import SweepLayout
from harness.reporting.layouts.table_layout import LabelValue
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.marks import format_marks
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS


def render_sweep_figure(table: Table) -> dict[str, bytes]:
    """Return the figure of a sweep as SVG and PNG, by the endings of the file names.

    Return an empty dictionary if no setting varies, or if there are no results yet.
    """
    layout = table.layout
    assert isinstance(layout, SweepLayout), "only sweeps have this figure"
    if layout.search is not None:
        return render_search_figure(table, layout)
    metric = layout.metrics[0]
    rows = [row for row in layout.rows if row["cell"] not in layout.baseline_cells]
    numbers = [table.numbers[str(row["cell"]), metric] for row in rows]
    values = {axis: [_value(row[axis]) for row in rows] for axis in layout.axes}
    if not values or all(number.ours is None for number in numbers):
        return {}
    return render_images(partial(_draw, layout, values, numbers), layout.name)


def _value(label: object) -> LabelValue:
    return label if isinstance(label, int | float) and not isinstance(label, bool) else str(label)


def _draw(layout: SweepLayout, values: dict[str, list[LabelValue]], numbers: list[CellNumber]) -> Figure:
    columns, rows = (3, math.ceil(len(values) / 3)) if len(values) > 2 else (1, 1)
    figure = Figure(
        figsize=(COLUMN_WIDTH_IN if columns == 1 else PAGE_WIDTH_IN, rows * PANEL_HEIGHT_IN),
        dpi=DPI,
        layout="constrained",
    )
    FigureCanvasAgg(figure)
    draw_mark_notes(figure, numbers)
    title = METRICS[layout.metrics[0]].title
    if len(values) == 2:
        _draw_heat_map(figure.subplots(), layout, values, numbers)
        figure.suptitle(title, fontsize=8)
        return figure
    axes = figure.subplots(rows, columns, squeeze=False, sharey=True)
    for spare in axes.flat[len(values) :]:
        spare.remove()
    for panel, (axis, along) in zip(axes.flat, values.items(), strict=False):
        _draw_line(panel, along, numbers, single=len(values) == 1)
        panel.set_xlabel(plain_text(layout.columns[axis]))
    for first in axes[:, 0]:
        first.set_ylabel(title)
    return figure


def _draw_line(axes: Axes, along: list[LabelValue], numbers: list[CellNumber], single: bool) -> None:
    """Draw the mean result for each value of a setting.

    If this is the only setting, show the range of the seeds; otherwise show every cell as a small grey point.
    """
    ticks = _distinct_sorted(along)
    numeric = [float(tick) for tick in ticks if isinstance(tick, int | float)]
    places = dict(zip(ticks, numeric if len(numeric) == len(ticks) else range(len(ticks)), strict=True))
    points = [(places[value], number) for value, number in zip(along, numbers, strict=True) if number.ours is not None]
    means = {x: mean(number.ours or 0.0 for at, number in points if at == x) for x in sorted({x for x, _ in points})}
    axes.plot(list(means), list(means.values()), color=PALETTE[0], marker="o", markersize=4, zorder=3)
    for x, number in points:
        assert number.ours is not None, "`points` contains only cells with a result"
        draw_marks(axes, x, number)
        if not single:
            axes.plot([x], [number.ours], "o", color=GREY, markersize=2)
        elif number.half_range:
            axes.vlines(x, number.ours - number.half_range, number.ours + number.half_range, PALETTE[0], linewidth=0.8)
    if len(numeric) < len(ticks):
        axes.set_xticks(range(len(ticks)), [plain_text(tick) for tick in ticks])
    elif min(numeric) > 0 and max(numeric) >= LOG_AXIS_RATIO * min(numeric):
        axes.set_xscale("log")
    axes.grid(True)


def _draw_heat_map(
    axes: Axes, layout: SweepLayout, values: dict[str, list[LabelValue]], numbers: list[CellNumber]
) -> None:
    """Draw a coloured square with its result for each pair of values; pairs without a result stay white."""
    (first, down), (second, along) = values.items()
    rows, columns = _distinct_sorted(down), _distinct_sorted(along)
    matrix = [[float("nan")] * len(columns) for _ in rows]
    for y, x, number in zip(down, along, numbers, strict=True):
        if number.ours is not None:
            matrix[rows.index(y)][columns.index(x)] = number.ours
    image = axes.imshow(matrix, cmap="Blues", aspect="auto", origin="lower")
    low, high = image.get_clim()
    for y, x, number in zip(down, along, numbers, strict=True):
        if number.ours is not None:
            text = METRICS[number.metric].format_value(number.ours) + format_marks(number.marks, number.seeds_required)
            colour = "white" if number.ours > (low + high) / 2 else "black"
            axes.text(columns.index(x), rows.index(y), text, ha="center", va="center", color=colour)
    axes.set_xticks(range(len(columns)), [plain_text(tick) for tick in columns])
    axes.set_yticks(range(len(rows)), [plain_text(tick) for tick in rows])
    axes.set(xlabel=plain_text(layout.columns[second]), ylabel=plain_text(layout.columns[first]))


def _distinct_sorted(values: list[LabelValue]) -> list[LabelValue]:
    """Return the distinct values in ascending order, with texts after all numbers."""
    return sorted(dict.fromkeys(values), key=lambda value: (isinstance(value, str), value))
