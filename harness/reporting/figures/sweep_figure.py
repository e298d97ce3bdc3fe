"""Draw how the results of a sweep depend on its settings."""

from __future__ import annotations

import math
import textwrap
from dataclasses import replace
from functools import partial
from itertools import cycle
from statistics import mean

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

from harness.config.labels import METHOD_COLUMN
from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.point_marks import draw_marks
from harness.reporting.figures.style import (
    COLUMN_WIDTH_IN,
    GREY,
    MARKERS,
    PAGE_WIDTH_IN,
    PANEL_HEIGHT_IN,
    plain_text,
    shade_colour,
)
from harness.reporting.figures.sweep_parts import (
    caption_drawing,
    collect_baselines,
    colour_cells,
    colour_together,
    draw_baselines,
    draw_legend,
    make_figure,
    set_up_setting_axis,
)
from harness.reporting.figures.trials_figure import plan_trials_figure
from harness.reporting.layouts.table_layout import TRIAL_COLUMN, LabelValue, TableLayout
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import format_marked_mean, format_our_number
from harness.reporting.tables.table import Table

RANKING_ROW_IN, RANKING_AXIS_IN = 0.26, 0.5  # the height of a row in a ranking, and that of its x axis
RANKING_NAME_LETTERS = 24  # longer names are broken into lines


def plan_sweep_figure(table: Table) -> Drawing | None:
    """Return the figure of a sweep; None without results, or if the only result cannot be compared with anything."""
    layout = table.layout
    if layout.has_paper or layout.cell_metrics:  # the paper has its own figures; other metrics share no axis
        return None
    if TRIAL_COLUMN in layout.columns:
        return plan_trials_figure(table, layout)
    rows = [row for row in layout.rows if row["cell"] not in layout.baseline_cells]
    numbers = [table.numbers[str(row["cell"]), layout.metrics[0]] for row in rows]
    values = {axis: [_value(row[axis]) for row in rows] for axis in layout.axes}
    if layout.axes and len(rows) > 1:
        by_method = (
            len(values) == 2 and METHOD_COLUMN in values and all(row[layout.axes[1]] is not None for row in rows)
        )
        draw = partial(
            _draw_method_lines if by_method else _draw, layout, values, numbers, collect_baselines(table, layout)
        )
        explanation = "Small points are cells, large ones their means over the other settings." * (len(values) > 2)
        return caption_drawing(table, draw, explanation) if any(one.ours is not None for one in numbers) else None
    compared = [table.numbers[str(row["cell"]), layout.metrics[0]] for row in layout.rows]
    finished = [number for number in compared if number.ours is not None]
    return caption_drawing(table, partial(_draw_methods, layout, finished), "") if len(finished) > 1 else None


def _value(label: object) -> LabelValue:
    return label if isinstance(label, int | float) and not isinstance(label, bool) else str(label)


def _draw_methods(layout: TableLayout, numbers: list[CellNumber]) -> Figure:
    figure = make_figure(COLUMN_WIDTH_IN, RANKING_AXIS_IN + RANKING_ROW_IN * len(numbers))
    _draw_ranking(figure.subplots(), layout, numbers)
    return figure


def _draw_method_lines(
    layout: TableLayout,
    values: dict[str, list[LabelValue]],
    numbers: list[CellNumber],
    baselines: dict[str, CellNumber],
) -> Figure:
    """Draw a line for each method along the only setting."""
    figure, (_, setting), lines = make_figure(COLUMN_WIDTH_IN, PANEL_HEIGHT_IN), values, []
    axes, methods = figure.subplots(), values[METHOD_COLUMN]
    for method, marker in zip(_distinct_sorted(methods), cycle(MARKERS)):
        # the other methods' cells keep their places on the axis
        own = [one if of == method else replace(one, ours=None) for of, one in zip(methods, numbers, strict=True)]
        colour = colour_cells(layout)[numbers[methods.index(method)].cell]
        lines.append(_draw_line(axes, values[setting], own, colour, single=True))
        lines[-1].set(label=plain_text(method), marker=marker)
    axes.set(xlabel=plain_text(layout.columns[setting]), ylabel=plain_text(layout.metric_title(layout.metrics[0])))
    draw_legend(figure, [*lines, *draw_baselines(axes, layout, baselines)])
    return figure


def _draw(
    layout: TableLayout,
    values: dict[str, list[LabelValue]],
    numbers: list[CellNumber],
    baselines: dict[str, CellNumber],
) -> Figure:
    title = plain_text(layout.metric_title(layout.metrics[0]))
    if len(values) == 2:
        best = max((number for number in numbers if number.ours is not None), key=lambda number: number.ours or 0.0)
        ranking_height = RANKING_ROW_IN * (1 + len(baselines))
        figure = make_figure(COLUMN_WIDTH_IN, PANEL_HEIGHT_IN + bool(baselines) * (RANKING_AXIS_IN + ranking_height))
        if baselines:
            heights = (PANEL_HEIGHT_IN, RANKING_AXIS_IN + ranking_height)
            upper, lower = figure.subfigures(2, squeeze=False, height_ratios=heights).flat
            heat_map = upper.subplots()
            _draw_ranking(lower.subplots(), layout, [best, *baselines.values()])
        else:
            heat_map = figure.subplots()
        _draw_heat_map(heat_map, layout, values, numbers)
        return figure
    columns, rows = (3, math.ceil(len(values) / 3)) if len(values) > 2 else (1, 1)
    figure = make_figure(COLUMN_WIDTH_IN if columns == 1 else PAGE_WIDTH_IN, rows * PANEL_HEIGHT_IN)
    axes = figure.subplots(rows, columns, squeeze=False, sharey=True)
    for spare in axes.flat[len(values) :]:
        spare.remove()
    for panel, (axis, along) in zip(axes.flat, values.items(), strict=False):
        _draw_line(panel, along, numbers, colour_together(layout, numbers), single=len(values) == 1)
        baseline_lines = draw_baselines(panel, layout, baselines)
        panel.set_xlabel(plain_text(layout.columns[axis]))
    for first in axes[:, 0]:
        first.set_ylabel(title)
    draw_legend(figure, baseline_lines, columns)
    return figure


def _draw_ranking(axes: Axes, layout: TableLayout, numbers: list[CellNumber]) -> None:
    """Draw a named point for each result, from top to bottom, with the range of its seeds and its value at the right.

    No line joins the points, because there is nothing between two methods.
    """
    names, colours, places = layout.cell_names(), colour_cells(layout), range(len(numbers))
    for place, number in enumerate(numbers):
        assert number.ours is not None, "the caller has left out cells without a result"
        colour = colours[number.cell]
        axes.plot([number.ours], [place], "o", color=colour, markersize=4)
        axes.hlines(place, min(number.values.values()), max(number.values.values()), colour, linewidth=0.8)
    axes.set_yticks(places, [plain_text(textwrap.fill(names[number.cell], RANKING_NAME_LETTERS)) for number in numbers])
    axes.set(ylim=(len(numbers) - 0.5, -0.5), xlabel=plain_text(layout.metric_title(layout.metrics[0])))
    results = axes.secondary_yaxis("right")
    results.set_yticks(places, [format_our_number(number) for number in numbers])
    results.spines["right"].set_visible(False)
    for labelled in (axes, results):
        labelled.tick_params(axis="y", length=0)
    axes.margins(x=0.1)
    axes.grid(True)


def _draw_line(axes: Axes, along: list[LabelValue], numbers: list[CellNumber], colour: str, single: bool) -> Line2D:
    """Draw the mean result for each value of a setting; a line joins them if the values are numbers.

    If this is the only setting, show the range of the seeds; otherwise show every cell as a small grey point.
    """
    places = set_up_setting_axis(axes, along)
    points = [(x, number) for x, number in zip(places, numbers, strict=True) if number.ours is not None]
    means = {x: mean(number.ours or 0.0 for at, number in points if at == x) for x in sorted({x for x, _ in points})}
    style = "o" if any(isinstance(value, str) for value in along) else "o-"
    (line,) = axes.plot(list(means), list(means.values()), style, color=colour, markersize=4, zorder=3)
    for x, number in points:
        assert number.ours is not None, "`points` contains only cells with a result"
        draw_marks(axes, x, number)
        if not single:
            axes.plot([x], [number.ours], "o", color=GREY, markersize=2)
        elif number.plus_minus:
            axes.vlines(x, number.ours - number.plus_minus, number.ours + number.plus_minus, colour, linewidth=0.8)
    axes.grid(True)
    return line


def _draw_heat_map(
    axes: Axes, layout: TableLayout, values: dict[str, list[LabelValue]], numbers: list[CellNumber]
) -> None:
    """Draw a coloured square with its result for each pair of values; pairs without a result stay white."""
    (first, down), (second, along) = values.items()
    rows, columns = _distinct_sorted(down), _distinct_sorted(along)
    matrix = [[float("nan")] * len(columns) for _ in rows]
    for y, x, number in zip(down, along, numbers, strict=True):
        if number.ours is not None:
            matrix[rows.index(y)][columns.index(x)] = number.ours
    edges = ([place - 0.5 for place in range(len(ticks) + 1)] for ticks in (columns, rows))
    image = axes.pcolormesh(*edges, matrix, cmap=shade_colour(colour_together(layout, numbers)))
    axes.figure.colorbar(image, label=plain_text(layout.metric_title(layout.metrics[0])))
    low, high = image.get_clim()
    for y, x, number in zip(down, along, numbers, strict=True):
        if number.ours is not None:
            text = format_marked_mean(number)
            colour = "white" if number.ours > (low + high) / 2 else "black"
            axes.text(columns.index(x), rows.index(y), text, ha="center", va="center", color=colour)
    axes.set_xticks(range(len(columns)), [plain_text(tick) for tick in columns])
    axes.set_yticks(range(len(rows)), [plain_text(tick) for tick in rows])
    axes.set(xlabel=plain_text(layout.columns[second]), ylabel=plain_text(layout.columns[first]))


def _distinct_sorted(values: list[LabelValue]) -> list[LabelValue]:
    """Return the distinct values in ascending order, with texts after all numbers."""
    return sorted(dict.fromkeys(values), key=lambda value: (isinstance(value, str), value))
