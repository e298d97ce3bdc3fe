"""Draw how a search found the best combination of each method."""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from itertools import accumulate, groupby

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator

from harness.config.labels import METHOD_COLUMN
from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.point_marks import draw_marks
from harness.reporting.figures.style import (
    COLUMN_WIDTH_IN,
    LOG_AXIS_RATIO,
    PAGE_WIDTH_IN,
    PANEL_HEIGHT_IN,
    plain_text,
    shade_colour,
)
from harness.reporting.figures.sweep_parts import (
    caption_drawing,
    collect_baselines,
    colour_cells,
    draw_baselines,
    draw_legend,
    make_figure,
    set_up_setting_axis,
)
from harness.reporting.layouts.table_layout import (
    GROUP_KEY,
    TRIAL_COLUMN,
    Row,
    TableLayout,
)
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table

UNSCORED_GREY = "0.8"


def plan_trials_figure(table: Table, layout: TableLayout) -> Drawing | None:
    """Return the figure of a table of trials; None without any result."""
    by_cell = {cell: number for (cell, metric), number in table.numbers.items() if metric == layout.validation_metric}
    trials = [row for row in layout.rows if row["cell"] not in layout.baseline_cells]
    groups = []
    for _, competitors in groupby(trials, lambda row: row.get(GROUP_KEY)):
        rows = sorted(competitors, key=lambda row: int(str(row[TRIAL_COLUMN])))
        numbered_rows = [(row, by_cell[str(row["cell"])]) for row in rows]
        if any(number.ours is not None for _, number in numbered_rows):
            groups.append(numbered_rows)
    if not groups:
        return None
    draw = partial(_draw_groups, layout, groups, collect_baselines(table, layout))
    return caption_drawing(table, draw, _explain_panels(layout))


def _explain_panels(layout: TableLayout) -> str:
    if len(layout.axes) > 1:
        return (
            "Left: the score of each trial, with a line for the best so far. Right: the settings of each trial, darker "
            "for a better score, and thin without one."
        )
    return "Each point is a trial."


def _draw_groups(
    layout: TableLayout, groups: list[list[tuple[Row, CellNumber]]], baselines: Mapping[str, CellNumber]
) -> Figure:
    """Draw a row of panels for each group of competing trials, all with the same scale of scores."""
    if len(layout.axes) == 1:
        figure = make_figure(COLUMN_WIDTH_IN, PANEL_HEIGHT_IN * len(groups))
        grid = figure.subplots(len(groups), 1, squeeze=False, sharey="col")
        legend_columns = 1
    else:
        figure = make_figure(PAGE_WIDTH_IN, PANEL_HEIGHT_IN * len(groups))
        grid = figure.subplots(len(groups), 2, squeeze=False, sharey="col", width_ratios=(1, 2))
        legend_columns = 4
    legend: dict[object, Line2D] = {}
    for panels, group in zip(grid, groups, strict=True):
        _draw_trials(list(panels), layout, group)
        legend |= {line.get_label(): line for line in draw_baselines(panels[0], layout, baselines)}
    draw_legend(figure, list(legend.values()), legend_columns)
    return figure


def _draw_trials(panels: list[Axes], layout: TableLayout, numbered_rows: list[tuple[Row, CellNumber]]) -> None:
    """Draw the trials that compete for one winner."""
    left = panels[0]
    first, _ = numbered_rows[0]
    colour = colour_cells(layout)[str(first["cell"])]
    if len(layout.axes) == 1:
        places = set_up_setting_axis(left, [row[layout.axes[0]] for row, _ in numbered_rows])
        _draw_scores(left, places, [number for _, number in numbered_rows], colour)
        left.set_xlabel(plain_text(layout.columns[layout.axes[0]]))
        left.grid(True)
    else:
        scored_rows = [(row, number.ours) for row, number in numbered_rows]
        _draw_best_so_far(left, scored_rows, colour)
        for row, number in numbered_rows:
            draw_marks(left, int(str(row[TRIAL_COLUMN])), number)
        left.set_xlabel(plain_text(layout.columns[TRIAL_COLUMN]))
        _draw_parallel_coordinates(panels[1], layout, scored_rows, colour)
    method = f"{plain_text(str(first[METHOD_COLUMN]))}\n" if first.get(GROUP_KEY) else ""
    left.set_ylabel(method + plain_text(layout.metric_title(layout.validation_metric)))


def _draw_scores(axes: Axes, places: list[float], numbers: list[CellNumber], colour: str) -> None:
    """Draw the score of each complete training against the value of the only setting."""
    points = [(x, number) for x, number in zip(places, numbers, strict=True) if number.ours is not None]
    axes.plot([x for x, _ in points], [number.ours or 0.0 for _, number in points], "o", color=colour, markersize=4)
    for x, number in points:
        draw_marks(axes, x, number)


def _draw_best_so_far(axes: Axes, scored_rows: list[tuple[Row, float | None]], colour: str) -> None:
    """Draw a point for each combination with a score, and a line for the best score up to each trial."""
    points = [(int(str(row[TRIAL_COLUMN])), score) for row, score in scored_rows if score is not None]
    trials, scores = [trial for trial, _ in points], [score for _, score in points]
    axes.step([*trials, len(scored_rows)], [*accumulate(scores, max), max(scores)], where="post", color=colour)
    axes.plot(trials, scores, "o", color=colour, markersize=3)
    axes.xaxis.set_major_locator(MaxNLocator(nbins=5, integer=True))
    axes.grid(True)


def _draw_parallel_coordinates(
    axes: Axes, layout: TableLayout, scored_rows: list[tuple[Row, float | None]], colour: str
) -> None:
    """Draw a line for each combination, which crosses an axis for each setting at the setting's value.

    The darker a line, the better the score. Trials without a score are grey.
    """
    used = (axis for axis in layout.axes if any(row[axis] is not None for row, _ in scored_rows))
    heights = {axis: _heights([row[axis] for row, _ in scored_rows]) for axis in used}
    scores = [score for _, score in scored_rows if score is not None]
    low, high = min(scores), max(scores)
    order = sorted(range(len(scored_rows)), key=lambda number: scored_rows[number][1] or -math.inf)
    for number in order:
        score = scored_rows[number][1]
        share = 1.0 if high == low or score is None else (score - low) / (high - low)
        shade = UNSCORED_GREY if score is None else shade_colour(colour)(0.25 + 0.75 * share)
        ys = [places[number] for places, _ in heights.values()]
        axes.plot(range(len(ys)), ys, "-" if ys[1:] else "o", color=shade, linewidth=0.8 if score is None else 1.4)
    for place, (_, ticks) in enumerate(heights.values()):
        axes.axvline(place, color="0.5", linewidth=0.6)
        for height, text in ticks:
            axes.annotate(text, (place, height), xytext=(3, 0), textcoords="offset points", fontsize=6, va="center")
    axes.set_xticks(range(len(heights)), [plain_text(layout.columns[axis]) for axis in heights])
    axes.set_yticks([])
    axes.spines["left"].set_visible(False)


def _heights(values: list[object]) -> tuple[list[float], list[tuple[float, str]]]:
    """Return the height of each value on its axis, from 0 to 1, and the texts that mark the axis."""
    numbers = [float(value) for value in values if isinstance(value, int | float) and not isinstance(value, bool)]
    if len(numbers) < len(values):  # texts have equal distances
        names = sorted({str(value) for value in values})
        places = {name: number / max(1, len(names) - 1) for number, name in enumerate(names)}
        return [places[str(value)] for value in values], [(height, plain_text(name)) for name, height in places.items()]
    wide = min(numbers) > 0 and max(numbers) >= LOG_AXIS_RATIO * min(numbers)
    scaled = [math.log(number) if wide else number for number in numbers]
    low, span = min(scaled), (max(scaled) - min(scaled)) or 1.0
    return [(position - low) / span for position in scaled], [(0.0, f"{min(numbers):g}"), (1.0, f"{max(numbers):g}")]
