"""Draw how the results of a sweep depend on its settings."""

from __future__ import annotations

import math
from functools import partial
from statistics import mean

from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from harness.reporting.figures.search_figure import search_files
from harness.reporting.figures.style import COLUMN, DPI, GREY, PAGE, PALETTE, PANEL, WIDE, saved
from harness.reporting.layouts.sweep_layout import SweepLayout
from harness.reporting.layouts.table_layout import LabelValue
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS


def sweep_files(table: Table) -> dict[str, bytes]:
    """Return the figure of a sweep as SVG and PNG, by the endings of the file names.

    Return an empty dictionary if no setting varies, or if there are no results yet.
    """
    layout = table.layout
    assert isinstance(layout, SweepLayout), "only sweeps have this figure"
    if layout.search is not None:
        return search_files(table, layout)
    metric = layout.metrics[0]
    rows = [row for row in layout.rows if row["cell"] not in layout.beside]
    numbers = [table.numbers[str(row["cell"]), metric] for row in rows]
    values = {axis: [_value(row[axis]) for row in rows] for axis in layout.axes}
    if not values or all(number.ours is None for number in numbers):
        return {}
    return saved(partial(_draw, layout, values, numbers), layout.name)


def _value(label: object) -> LabelValue:
    return label if isinstance(label, int | float) and not isinstance(label, bool) else str(label)


def _draw(layout: SweepLayout, values: dict[str, list[LabelValue]], numbers: list[CellNumber]) -> Figure:
    columns, rows = (3, math.ceil(len(values) / 3)) if len(values) > 2 else (1, 1)
    figure = Figure(figsize=(COLUMN if columns == 1 else PAGE, rows * PANEL), dpi=DPI, layout="constrained")
    FigureCanvasAgg(figure)
    title = METRICS[layout.metrics[0]].title
    if len(values) == 2:
        _heat_map(figure.subplots(), layout, values, numbers)
        figure.suptitle(title, fontsize=8)
        return figure
    axes = figure.subplots(rows, columns, squeeze=False, sharey=True)
    for spare in axes.flat[len(values) :]:
        spare.remove()
    for one, (axis, along) in zip(axes.flat, values.items(), strict=False):
        _line(one, along, numbers, single=len(values) == 1)
        one.set_xlabel(layout.columns[axis])
    for first in axes[:, 0]:
        first.set_ylabel(title)
    return figure


def _line(axes: Axes, along: list[LabelValue], numbers: list[CellNumber], single: bool) -> None:
    """Draw the mean result for each value of a setting.

    If this is the only setting, show the range of the seeds; otherwise show every cell as a small grey point.
    """
    ticks = _sorted(along)
    numeric = [float(tick) for tick in ticks if isinstance(tick, int | float)]
    places = dict(zip(ticks, numeric if len(numeric) == len(ticks) else range(len(ticks)), strict=True))
    found = [(places[value], one) for value, one in zip(along, numbers, strict=True) if one.ours is not None]
    means = {x: mean(one.ours or 0.0 for at, one in found if at == x) for x in sorted({x for x, _ in found})}
    axes.plot(list(means), list(means.values()), color=PALETTE[0], marker="o", markersize=4, zorder=3)
    for x, number in found:
        assert number.ours is not None, "`found` contains only cells with a result"
        if not single:
            axes.plot([x], [number.ours], "o", color=GREY, markersize=2)
        elif number.half_range:
            axes.vlines(x, number.ours - number.half_range, number.ours + number.half_range, PALETTE[0], linewidth=0.8)
    if len(numeric) < len(ticks):
        axes.set_xticks(range(len(ticks)), [str(tick) for tick in ticks])
    elif min(numeric) > 0 and max(numeric) >= WIDE * min(numeric):
        axes.set_xscale("log")
    axes.grid(True)


def _heat_map(axes: Axes, layout: SweepLayout, values: dict[str, list[LabelValue]], numbers: list[CellNumber]) -> None:
    """Draw a coloured square with its result for each pair of values; pairs without a result stay white."""
    (first, down), (second, along) = values.items()
    rows, columns = _sorted(down), _sorted(along)
    shown = [[float("nan")] * len(columns) for _ in rows]
    for y, x, number in zip(down, along, numbers, strict=True):
        if number.ours is not None:
            shown[rows.index(y)][columns.index(x)] = number.ours
    image = axes.imshow(shown, cmap="Blues", aspect="auto", origin="lower")
    low, high = image.get_clim()
    metric = METRICS[layout.metrics[0]]
    for y, line in enumerate(shown):
        for x, value in enumerate(line):
            if not math.isnan(value):
                dark = value > (low + high) / 2
                axes.text(x, y, metric.text(value), ha="center", va="center", color="white" if dark else "black")
    axes.set_xticks(range(len(columns)), [str(one) for one in columns])
    axes.set_yticks(range(len(rows)), [str(one) for one in rows])
    axes.set(xlabel=layout.columns[second], ylabel=layout.columns[first])


def _sorted(values: list[LabelValue]) -> list[LabelValue]:
    """Return the distinct values in ascending order, with texts after all numbers."""
    return sorted(dict.fromkeys(values), key=lambda one: (isinstance(one, str), one))
