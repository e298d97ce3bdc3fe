"""Draw what the figures of sweeps and searches share: the axis of a setting, baselines, and the legend."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import LogLocator, NullLocator

from harness.config.cells import UNTRAINED_CELL
from harness.reporting.figures.style import GREY, LOG_AXIS_RATIO, PALETTE, plain_text
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import format_our_number
from harness.reporting.tables.table import Table

LEGEND_ROW_IN = 0.16  # the height that a figure gains for each row of its legend
MAX_VALUE_TICKS = 5  # up to this many values of a setting get a tick each
_BASELINE_DASHES: tuple[Any, ...] = ("--", "-.", (0, (6, 2, 1, 2, 1, 2)), (0, (8, 3)))


def collect_baselines(table: Table, layout: TableLayout) -> dict[str, CellNumber]:
    """Return the results of the cells with which the varied ones are compared, if they have any."""
    numbers = {cell: table.numbers.get((cell, layout.metrics[0])) for cell in layout.baseline_cells}
    return {cell: number for cell, number in numbers.items() if number is not None and number.ours is not None}


def draw_baselines(axes: Axes, layout: TableLayout, baselines: Mapping[str, CellNumber]) -> list[Line2D]:
    """Draw a horizontal line for each baseline, and return the lines, which are labelled with name and result."""
    names, lines = layout.cell_names(), []
    for place, (cell, number) in enumerate(baselines.items()):
        assert number.ours is not None, "baselines without a result were left out"
        colour, dashes = PALETTE[1 + place % (len(PALETTE) - 1)], _BASELINE_DASHES[place % len(_BASELINE_DASHES)]
        style: dict[str, Any] = {"color": colour, "linestyle": dashes}
        if cell == UNTRAINED_CELL:
            style = {"color": GREY, "linestyle": ":"}
        label = plain_text(f"{names[cell]}: {format_our_number(number)}")
        lines.append(axes.axhline(number.ours, linewidth=1, label=label, **style))
    return lines


def draw_legend(figure: Figure, lines: Sequence[Line2D], columns: int = 1) -> None:
    """Put a legend in a frame above the panels, where it cannot be taken for data, and make the figure higher."""
    if not lines:
        return
    width, height = figure.get_size_inches()
    figure.set_size_inches(width, height + LEGEND_ROW_IN * (1 + (len(lines) - 1) // columns))
    labels = [str(line.get_label()) for line in lines]
    figure.legend(lines, labels, loc="outside upper center", ncols=columns, edgecolor="0.7", fancybox=False)


def set_up_setting_axis(axes: Axes, values: Sequence[object]) -> list[float]:
    """Scale and label the x axis for the values of a setting, and return the place of each value.

    Texts have equal distances. Values that span orders of magnitude, or whose distances from 1 do, are spread out.
    """
    numbers = [float(value) for value in values if isinstance(value, int | float) and not isinstance(value, bool)]
    if len(numbers) < len(values):
        names = sorted({str(value) for value in values})
        slanted: dict[str, Any] = {"rotation": 30, "ha": "right"} if sum(map(len, names)) > 36 else {}
        axes.set_xticks(range(len(names)), [plain_text(name) for name in names], **slanted)
        axes.set_xlim(-0.5, len(names) - 0.5)
        return [float(names.index(str(value))) for value in values]
    low, high = min(numbers), max(numbers)
    if low > 0 and high >= LOG_AXIS_RATIO * low:
        axes.set_xscale("log")
        axes.xaxis.set_major_locator(LogLocator(subs=(1, 3) if high < 1000 * low else (1,)))
    elif 0 < low <= high < 1 and 1 - low >= LOG_AXIS_RATIO * (1 - high):
        axes.set_xscale("logit")
        axes.set_xticks([tick for tick in (0.1, 0.5, 0.9, 0.97, 0.99, 0.997, 0.999, 0.9999) if low <= tick <= high])
    distinct = sorted(set(numbers))
    if len(distinct) <= MAX_VALUE_TICKS and _are_far_apart(axes, distinct):
        axes.set_xticks(distinct)
    axes.xaxis.set_major_formatter("{x:g}")
    axes.xaxis.set_minor_locator(NullLocator())
    return numbers


def _are_far_apart(axes: Axes, values: Sequence[float]) -> bool:
    """Return whether the labels of ticks at these ascending values leave room for each other."""
    places = axes.xaxis.get_transform().transform(list(values))
    return all(places[1:] - places[:-1] >= 0.15 * (places[-1] - places[0]))
