"""Draw what the figures of sweeps and searches share: caption, colours, axes of settings, baselines and legend."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import LogLocator, NullLocator

from harness.config.cells import UNTRAINED_CELL, is_before_training
from harness.config.labels import METHOD_COLUMN
from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.style import DPI, GREY, LOG_AXIS_RATIO, PALETTE, plain_text
from harness.reporting.layouts.figure_layout import assign_colours
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.marks import explain_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import format_our_number
from harness.reporting.tables.table import Table

LEGEND_ROW_IN = 0.16  # the height that a figure gains for each row of its legend
MAX_VALUE_TICKS = 5  # up to this many values of a setting get a tick each
_BASELINE_DASHES: tuple[Any, ...] = ("--", "-.", (0, (6, 2, 1, 2, 1, 2)), (0, (8, 3)))


def make_figure(width_in: float, height_in: float) -> Figure:
    figure = Figure(figsize=(width_in, height_in), dpi=DPI, layout="constrained")
    FigureCanvasAgg(figure)
    return figure


def caption_drawing(table: Table, draw: Callable[[], Figure], explanation: str) -> Drawing:
    """Return a figure with the caption of its table, a sentence on how to read it, and the meanings of its marks."""
    layout = table.layout
    drawn = [one for one in table.numbers.values() if one.metric == layout.metrics[0] and one.ours is not None]
    caption = f"{table.caption} {explanation}".strip()
    return Drawing(figure=layout.name, name=layout.name, draw=draw, caption=caption, notes=tuple(explain_marks(drawn)))


def colour_cells(layout: TableLayout) -> dict[str, str]:
    """Return the colour of each cell's method, whatever its rank; encoders before their training are grey."""
    trained = (row for row in layout.rows if not is_before_training(row["cell"]))
    methods = {str(row["cell"]): str(row.get(METHOD_COLUMN)) for row in trained}
    colours = assign_colours(sorted(methods.values()))
    grey = {str(row["cell"]): GREY for row in layout.rows}
    return grey | {cell: PALETTE[colours[method] % len(PALETTE)] for cell, method in methods.items()}


def colour_together(layout: TableLayout, numbers: Sequence[CellNumber]) -> str:
    """Return the colour of numbers that are drawn as one series: that of their method, or grey for several methods."""
    by_cell = colour_cells(layout)
    colours = {by_cell[number.cell] for number in numbers}
    return colours.pop() if len(colours) == 1 else GREY


def collect_baselines(table: Table, layout: TableLayout) -> dict[str, CellNumber]:
    """Return the results of the cells with which the varied ones are compared, if they have any."""
    numbers = {cell: table.numbers.get((cell, layout.metrics[0])) for cell in layout.baseline_cells}
    return {cell: number for cell, number in numbers.items() if number is not None and number.ours is not None}


def draw_baselines(axes: Axes, layout: TableLayout, baselines: Mapping[str, CellNumber]) -> list[Line2D]:
    """Draw a horizontal line for each baseline, and return the lines, which are labelled with name and result."""
    names, colours, lines = layout.cell_names(), colour_cells(layout), []
    for place, (cell, number) in enumerate(baselines.items()):
        assert number.ours is not None, "baselines without a result were left out"
        dashes = ":" if cell == UNTRAINED_CELL else _BASELINE_DASHES[place % len(_BASELINE_DASHES)]
        label = plain_text(f"{names[cell]}: {format_our_number(number)}")
        lines.append(axes.axhline(number.ours, linewidth=1, label=label, color=colours[cell], linestyle=dashes))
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
