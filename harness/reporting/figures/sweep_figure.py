"""Draw how the results of a sweep depend on its settings, and how a search found its best combination."""

from __future__ import annotations

import math
from functools import partial
from itertools import accumulate
from statistics import mean

from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from harness.reporting.figures.matplotlib_figure import COLUMN, DPI, GREY, PAGE, PALETTE, PANEL, saved
from harness.reporting.layouts.sweep_layout import TRIAL, SweepLayout
from harness.reporting.layouts.table_layout import LabelValue, Row
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS

WIDE = 20  # if the largest value of a setting is at least this many times the smallest one, its axis is logarithmic
PALE = "0.8"  # the grey of trainings that were stopped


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


def search_files(table: Table, layout: SweepLayout) -> dict[str, bytes]:
    """Return the figure of a search as SVG and PNG, by the endings of the file names; nothing without any result."""
    scores = {cell: number.ours for (cell, metric), number in table.numbers.items() if metric == layout.held_out}
    rows = sorted(layout.rows, key=lambda row: int(str(row[TRIAL])))
    found = [(row, scores.get(str(row["cell"]))) for row in rows]
    return (
        saved(partial(_draw_search, layout, found), layout.name) if any(score is not None for _, score in found) else {}
    )


def _draw_search(layout: SweepLayout, found: list[tuple[Row, float | None]]) -> Figure:
    figure = Figure(figsize=(PAGE, PANEL), dpi=DPI, layout="constrained")
    FigureCanvasAgg(figure)
    left, right = figure.subplots(1, 2, width_ratios=(1, 2))
    _best_so_far(left, found)
    left.set(xlabel="Trial", ylabel=METRICS[layout.held_out].title)
    _parallel_coordinates(right, layout, found)
    return figure


def _best_so_far(axes: Axes, found: list[tuple[Row, float | None]]) -> None:
    """Draw a point for each combination with a score, and a line for the best score up to each trial."""
    points = [(int(str(row[TRIAL])), score) for row, score in found if score is not None]
    trials, scores = [trial for trial, _ in points], [score for _, score in points]
    axes.step([*trials, len(found)], [*accumulate(scores, max), max(scores)], where="post", color=PALETTE[0])
    axes.plot(trials, scores, "o", color=PALETTE[0], markersize=3)
    axes.grid(True)


def _parallel_coordinates(axes: Axes, layout: SweepLayout, found: list[tuple[Row, float | None]]) -> None:
    """Draw a line for each combination, which crosses an axis for each setting at the setting's value.

    The darker a line, the better the score. Trainings without a score, which were stopped, are grey.
    """
    heights = {axis: _heights([row[axis] for row, _ in found]) for axis in layout.axes}
    scores = [score for _, score in found if score is not None]
    low, high = min(scores), max(scores)
    order = sorted(range(len(found)), key=lambda number: found[number][1] or -math.inf)
    for number in order:
        score = found[number][1]
        share = 1.0 if high == low or score is None else (score - low) / (high - low)
        colour = PALE if score is None else colormaps["Blues"](0.35 + 0.65 * share)
        ys = [places[number] for places, _ in heights.values()]
        # a single setting has only one axis, so a short line marks each value
        xs, ys = (range(len(ys)), ys) if len(ys) > 1 else ([-0.1, 0.1], ys * 2)
        axes.plot(xs, ys, color=colour, linewidth=0.8 if score is None else 1.4)
    for place, (_, ticks) in enumerate(heights.values()):
        axes.axvline(place, color="0.5", linewidth=0.6)
        for height, text in ticks:
            axes.annotate(text, (place, height), xytext=(3, 0), textcoords="offset points", fontsize=6, va="center")
    axes.set_xticks(range(len(heights)), [layout.columns[axis] for axis in heights])
    axes.set_yticks([])
    axes.set_title("Dark: good score. Grey: stopped early.", fontsize=6.5)
    axes.spines["left"].set_visible(False)


def _heights(values: list[object]) -> tuple[list[float], list[tuple[float, str]]]:
    """Return the height of each value on its axis, from 0 to 1, and the texts that mark the axis."""
    numbers = [float(value) for value in values if isinstance(value, int | float) and not isinstance(value, bool)]
    if len(numbers) < len(values):  # texts have equal distances
        names = sorted({str(value) for value in values})
        places = {name: number / max(1, len(names) - 1) for number, name in enumerate(names)}
        return [places[str(value)] for value in values], [(height, name) for name, height in places.items()]
    wide = min(numbers) > 0 and max(numbers) >= WIDE * min(numbers)
    scaled = [math.log(number) if wide else number for number in numbers]
    low, span = min(scaled), (max(scaled) - min(scaled)) or 1.0
    return [(one - low) / span for one in scaled], [(0.0, f"{min(numbers):g}"), (1.0, f"{max(numbers):g}")]
