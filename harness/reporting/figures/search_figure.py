"""Draw how a search found its best combination."""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from itertools import accumulate

from matplotlib import colormaps
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from harness.reporting.figures.point_marks import draw_mark_notes, draw_marks
from harness.reporting.figures.style import (
    DPI,
    LOG_AXIS_RATIO,
    PAGE_WIDTH_IN,
    PALETTE,
    PANEL_HEIGHT_IN,
    plain_text,
    render_images,
)
from harness.reporting.layouts.sweep_layout import TRIAL_COLUMN, SweepLayout
from harness.reporting.layouts.table_layout import Row
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS

STOPPED_GREY = "0.8"  # the grey of trainings that were stopped


def render_search_figure(table: Table, layout: SweepLayout) -> dict[str, bytes]:
    """Return the figure of a search as SVG and PNG, by the endings of the file names; nothing without any result."""
    by_cell = {cell: number for (cell, metric), number in table.numbers.items() if metric == layout.held_out_metric}
    rows = sorted(layout.rows, key=lambda row: int(str(row[TRIAL_COLUMN])))
    scores = {cell: number.ours for cell, number in by_cell.items()}
    scored_rows = [(row, scores.get(str(row["cell"]))) for row in rows]
    by_trial = {int(str(row[TRIAL_COLUMN])): by_cell[str(row["cell"])] for row in rows if row["cell"] in by_cell}
    return (
        render_images(partial(_draw_search, layout, scored_rows, by_trial), layout.name)
        if any(score is not None for _, score in scored_rows)
        else {}
    )


def _draw_search(
    layout: SweepLayout, scored_rows: list[tuple[Row, float | None]], by_trial: Mapping[int, CellNumber]
) -> Figure:
    figure = Figure(figsize=(PAGE_WIDTH_IN, PANEL_HEIGHT_IN), dpi=DPI, layout="constrained")
    FigureCanvasAgg(figure)
    left, right = figure.subplots(1, 2, width_ratios=(1, 2))
    _draw_best_so_far(left, scored_rows)
    for trial, number in by_trial.items():
        draw_marks(left, trial, number)
    draw_mark_notes(figure, by_trial.values())
    left.set(xlabel="Trial", ylabel=METRICS[layout.held_out_metric].title)
    _draw_parallel_coordinates(right, layout, scored_rows)
    return figure


def _draw_best_so_far(axes: Axes, scored_rows: list[tuple[Row, float | None]]) -> None:
    """Draw a point for each combination with a score, and a line for the best score up to each trial."""
    points = [(int(str(row[TRIAL_COLUMN])), score) for row, score in scored_rows if score is not None]
    trials, scores = [trial for trial, _ in points], [score for _, score in points]
    axes.step([*trials, len(scored_rows)], [*accumulate(scores, max), max(scores)], where="post", color=PALETTE[0])
    axes.plot(trials, scores, "o", color=PALETTE[0], markersize=3)
    axes.grid(True)


def _draw_parallel_coordinates(axes: Axes, layout: SweepLayout, scored_rows: list[tuple[Row, float | None]]) -> None:
    """Draw a line for each combination, which crosses an axis for each setting at the setting's value.

    The darker a line, the better the score. Trainings without a score, which were stopped, are grey.
    """
    heights = {axis: _heights([row[axis] for row, _ in scored_rows]) for axis in layout.axes}
    scores = [score for _, score in scored_rows if score is not None]
    low, high = min(scores), max(scores)
    order = sorted(range(len(scored_rows)), key=lambda number: scored_rows[number][1] or -math.inf)
    for number in order:
        score = scored_rows[number][1]
        share = 1.0 if high == low or score is None else (score - low) / (high - low)
        colour = STOPPED_GREY if score is None else colormaps["Blues"](0.35 + 0.65 * share)
        ys = [places[number] for places, _ in heights.values()]
        # a single setting has only one axis, so a short line marks each value
        xs, ys = (range(len(ys)), ys) if len(ys) > 1 else ([-0.1, 0.1], ys * 2)
        axes.plot(xs, ys, color=colour, linewidth=0.8 if score is None else 1.4)
    for place, (_, ticks) in enumerate(heights.values()):
        axes.axvline(place, color="0.5", linewidth=0.6)
        for height, text in ticks:
            axes.annotate(text, (place, height), xytext=(3, 0), textcoords="offset points", fontsize=6, va="center")
    axes.set_xticks(range(len(heights)), [plain_text(layout.columns[axis]) for axis in heights])
    axes.set_yticks([])
    axes.set_title("Dark: good score. Grey: stopped early.", fontsize=6.5)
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
