"""Draw all our numbers against the paper's, and rank the tables by how similar our order of their rows is."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.transforms import ScaledTranslation

from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.style import DPI, GREY, MARKERS, PAGE_WIDTH_IN, PALETTE, plain_text
from harness.reporting.layouts.table_layout import PaperNumber
from harness.reporting.marks import MARK_COLUMNS, mark_fields
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS

CSV_COLUMNS = ("table", "cell", "metric", "ours", "ours_half_range", "paper", "paper_half_range", *MARK_COLUMNS)
MIN_HEIGHT_IN = 2.6
ROW_HEIGHT_IN = 0.14  # the height of a table in the ranking
# The marker of a table stands beside its name, outside the ranking, where it could be taken for a correlation.
TABLE_MARKER_OFFSET_PT = 9


def plan_agreement_figure(tables: Iterable[Table]) -> Drawing | None:
    """Return the figure; None if no number can be compared yet."""
    if not (shown := rank_tables(tables)):
        return None
    caption = (
        "Left: each of our numbers in percent against the published one; both are equal on the dotted line, and hollow "
        "points have a mark in their table. Right: the tables, ranked by how similar our order of their rows is."
    ) + " Our numbers come from small runs on stand-in data." * any(table.stand_in for table in shown)
    draw = partial(_draw_agreement, shown)
    return Drawing(figure="agreement", name="agreement", draw=draw, caption=caption, csv=_render_csv(shown))


def rank_tables(tables: Iterable[Table]) -> list[Table]:
    """Return the tables that have numbers to compare, those whose order is most similar to the paper's first.

    The order is compared by Kendall's tau-b for the first metric of a table. Tables without tau-b follow. The tables on
    which the profile was tuned are ranked apart, after all others.
    """
    return sorted(
        filter(comparable_numbers, tables),
        key=lambda table: (table.used_for_tuning, -table.agreements[0].kendall if table.agreements else 2),
    )


def comparable_numbers(table: Table) -> list[tuple[CellNumber, float, PaperNumber]]:
    """Return the numbers in percent for which both we and the paper have a value, with these two values."""
    numbers = (number for number in table.numbers.values() if METRICS[number.metric].unit == "percent")
    return [
        (number, number.ours, number.paper)
        for number in numbers
        if number.ours is not None and number.paper is not None
    ]


def _render_csv(tables: Sequence[Table]) -> str:
    """Return the points of the figure as CSV; the last columns count the seeds with each mark."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CSV_COLUMNS)
    for table in tables:
        for number, ours, paper in comparable_numbers(table):
            values = (ours, number.half_range, paper.mean, paper.half_range)
            numbers = ["" if value is None else f"{value:.12g}" for value in values]
            writer.writerow([table.layout.table, number.cell, number.metric, *numbers, *mark_fields(number.marks)])
    return out.getvalue()


def _draw_agreement(tables: Sequence[Table]) -> Figure:
    """Draw the tables that `rank_tables` has returned."""
    figure = Figure(
        figsize=(PAGE_WIDTH_IN, max(MIN_HEIGHT_IN, 0.8 + ROW_HEIGHT_IN * len(tables))), dpi=DPI, layout="constrained"
    )
    FigureCanvasAgg(figure)
    points, ranking = figure.subplots(1, 2, width_ratios=(3, 2))
    styles: list[dict[str, Any]] = [
        {"color": PALETTE[place % len(PALETTE)], "marker": MARKERS[place // len(PALETTE)]}
        for place in range(len(tables))
    ]
    _draw_points(points, tables, styles)
    _draw_ranking(ranking, tables, styles)
    return figure


def _draw_points(axes: Axes, tables: Sequence[Table], styles: Sequence[dict[str, Any]]) -> None:
    """Draw a point for each number, with lines for the half-ranges; numbers with a mark are hollow."""
    axes.plot([0, 100], [0, 100], color=GREY, linewidth=0.6, linestyle=":")
    for table, style in zip(tables, styles, strict=True):
        for marked in (False, True):  # a call for each point would take seconds
            points = [
                (paper.mean, ours, number.half_range or 0.0, paper.half_range or 0.0)
                for number, ours, paper in comparable_numbers(table)
                if bool(number.marks) == marked
            ]
            if not points:
                continue
            x, y, yerr, xerr = zip(*points, strict=True)
            axes.errorbar(
                x,
                y,
                xerr=xerr,
                yerr=yerr,
                linestyle="none",
                elinewidth=0.6,
                markersize=4,
                markeredgewidth=0.8,
                markerfacecolor="white" if marked else style["color"],
                **style,
            )
    axes.set(xlim=(-2, 102), ylim=(-2, 102), aspect="equal", anchor="N", xlabel="Paper (%)", ylabel="Ours (%)")
    axes.grid(True)


def _draw_ranking(axes: Axes, tables: Sequence[Table], styles: Sequence[dict[str, Any]]) -> None:
    """Draw tau-b for each table, from top to bottom, with the number of claims at the right."""
    beside_names = axes.get_yaxis_transform() + ScaledTranslation(
        -TABLE_MARKER_OFFSET_PT / 72, 0, axes.figure.dpi_scale_trans
    )
    for place, (table, style) in enumerate(zip(tables, styles, strict=True)):
        axes.plot(0, place, markersize=4, transform=beside_names, clip_on=False, **style)
        for agreement in table.agreements[:1]:
            axes.plot(agreement.kendall, place, "o", markersize=3, color=GREY)
    places = range(len(tables))
    axes.set(xlim=(-1.05, 1.05), ylim=(len(tables) - 0.5, -0.5), xlabel="Kendall's tau-b")
    axes.set_xticks([-1, 0, 1])
    axes.set_yticks(places, [plain_text(table.layout.table) + " (tuned)" * table.used_for_tuning for table in tables])
    if 0 < (others := sum(not table.used_for_tuning for table in tables)) < len(tables):
        axes.axhline(others - 0.5, color=GREY, linewidth=0.6)
    counts = [" / ".join(map(str, table.claim_counts)) if any(table.claim_counts) else "" for table in tables]
    if any(counts):
        claims = axes.secondary_yaxis("right")
        claims.set_yticks(places, counts)
        claims.set_ylabel("Claims that hold / fail / are undecided")
        claims.tick_params(axis="y", length=0)
    axes.tick_params(axis="y", length=0, pad=TABLE_MARKER_OFFSET_PT + 6)
    axes.grid(True, axis="x")
