"""Draw a figure of the papers with matplotlib.

Our lines are solid and have filled markers. The paper's lines are dashed and have hollow markers. Series differ in
marker and colour.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Literal

import numpy as np
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.layout_engine import ConstrainedLayoutEngine
from matplotlib.legend import Legend
from matplotlib.lines import Line2D
from matplotlib.patches import Wedge
from matplotlib.patheffects import withStroke
from matplotlib.ticker import FixedLocator, NullLocator
from numpy.typing import NDArray

from harness.reporting.figures.build import build_figure
from harness.reporting.figures.csv import render_figure_csv
from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.figure_data import DataPoint, FigureData, PanelData, Trace
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.style import (
    COLUMN_WIDTH_IN,
    DPI,
    GREY,
    MARKERS,
    PAGE_WIDTH_IN,
    PALETTE,
    PANEL_HEIGHT_IN,
    plain_text,
)
from harness.reporting.layouts.figure_layout import MAX_COLOURS, AxisLayout, FigureLayout
from harness.reporting.tables.table import Table

DASHES: Any = (0, (3, 1.5))
MARGIN_IN, GAP_IN = 0.06, 0.05  # the width of the outer margin, and of the gap between the parts of a figure, in inches
RING_PANEL_HEIGHT_IN = 1.4
EVEN_RING_WIDTH = 0.2  # the width of a ring whose sectors all have equally many images; its middle has the radius 1
RING_DISTANCE = 3.6  # between the centres of two rings


def plan_paper_figure(layout: FigureLayout, tables: Mapping[str, Table], curves: CurveReader) -> Drawing | None:
    """Return a figure of the papers, given all tables to which it refers; None if we have no numbers for it."""
    data = build_figure(layout, tables, curves)
    sides = {trace.side for panel in data.panels for trace in panel.traces if trace.has_values}
    if "ours" not in sides:
        return None
    return Drawing(
        figure=layout.figure,
        name=f"figure{layout.figure}",
        draw=partial(draw_paper_figure, data),
        caption=data.caption,
        notes=data.footnotes,
        source=layout.source if "paper" in sides else "",
        csv=render_figure_csv(data),
    )


def draw_paper_figure(data: FigureData) -> Figure:
    """Draw the panels with the legend below them, as wide as a column, or as the page if they stand side by side."""
    columns = data.layout.columns
    width = COLUMN_WIDTH_IN if columns == 1 else PAGE_WIDTH_IN
    rows = math.ceil(len(data.panels) / columns)
    panel_height = RING_PANEL_HEIGHT_IN if all(panel.layout.rings for panel in data.panels) else PANEL_HEIGHT_IN
    figure = Figure(figsize=(width, 1.0), dpi=DPI)
    FigureCanvasAgg(figure)
    legend = _add_legend(figure, data, width)
    bottom = MARGIN_IN + (legend.get_window_extent().height / figure.dpi + GAP_IN if legend else 0.0)
    height = MARGIN_IN + rows * panel_height + bottom
    figure.set_size_inches(width, height)
    if legend is not None:
        legend.set_loc("lower center")
        legend.set_bbox_to_anchor((0.5, MARGIN_IN / height))
    area = (MARGIN_IN / width, bottom / height, 1 - 2 * MARGIN_IN / width, rows * panel_height / height)
    layout = ConstrainedLayoutEngine(rect=area, w_pad=0.02, h_pad=0.03, wspace=0.04, hspace=0.03)
    figure.set_layout_engine(layout)
    axes = figure.subplots(rows, columns, squeeze=False)
    for spare in axes.flat[len(data.panels) :]:
        spare.remove()
    for panel_axes, panel in zip(axes.flat, data.panels, strict=False):
        _draw_panel(panel_axes, panel)
    layout.execute(figure)
    figure.set_layout_engine(None)  # with any engine, even "none", saving would draw the figure twice
    # Round the positions of the panels, because varying last digits would change the ids in the SVG file.
    for panel_axes in figure.axes:
        panel_axes.set_position(tuple(round(edge, 9) for edge in panel_axes.get_position().bounds))
    return figure


def _draw_panel(axes: Axes, data: PanelData) -> None:
    panel, traces = data.layout, [trace for trace in data.traces if trace.has_values]
    title = f"{data.letter} {panel.title}".strip()
    if title:
        axes.set_title(plain_text(title), loc="left")
    if not traces:
        axes.text(0.5, 0.5, "no numbers yet", transform=axes.transAxes, ha="center", va="center", color=GREY)
    if panel.rings:
        _draw_rings(axes, panel.x, traces)
        return
    points = [point for trace in traces for point in trace.points if point.y is not None]
    _set_up_axis(axes, "x", panel.x, [point.x for point in points])
    _set_up_axis(axes, "y", panel.y, [y for point in points for y in (point.y, point.low, point.high) if y is not None])
    axes.grid(True)
    for trace in traces:
        (_draw_points if trace.form == "points" else _draw_curve)(axes, trace)
    _draw_labels(axes, traces)


def _draw_rings(axes: Axes, axis: AxisLayout, rings: Sequence[Trace]) -> None:
    """Draw the rings side by side.

    The width of a sector grows with the square root of its images, so that a ring still fits if one sector has all.
    """
    centres = [RING_DISTANCE * number for number in range(len(rings))]
    for centre, ring in zip(centres, rings, strict=True):
        half_sector = 180 / len(ring.points)
        for point in ring.points:
            if point.y:
                width = EVEN_RING_WIDTH * math.sqrt(point.y * len(ring.points))
                angles = (point.x - half_sector, point.x + half_sector)
                colour = PALETTE[ring.style.colour]
                axes.add_patch(Wedge((centre, 0), 1 + width / 2, *angles, width=width, color=colour, linewidth=0.1))
    edge = RING_DISTANCE / 2
    axes.set(xlabel=plain_text(axis.title), xlim=(-edge, max(centres, default=0) + edge), ylim=(-edge, edge))
    axes.set(aspect="equal", anchor="W", yticks=[], frame_on=False)
    axes.set_xticks(centres, [ring.series for ring in rings])
    axes.tick_params(length=0)


def _draw_points(axes: Axes, trace: Trace) -> None:
    """Draw markers, ranges, and a line through the points; missing points interrupt the line."""
    ours, colour = trace.side == "ours", PALETTE[trace.style.colour]
    style: dict[str, Any] = {"color": colour, "zorder": 4 if ours else 3}
    connected = [point for point in trace.points if point.layout is None or not point.layout.apart]
    if len(connected) > 1:
        axes.plot(
            _coordinates(connected, "x"), _coordinates(connected, "y"), linestyle="-" if ours else DASHES, **style
        )
    x, y, low, high = (_coordinates(trace.points, name) for name in ("x", "y", "low", "high"))
    if np.isfinite(low).any():
        axes.vlines(x, low, high, linewidth=0.8 if ours else 0.5, **style)
    # The paper's markers are larger and hollow, so that they can be seen behind ours if the values are equal.
    style |= {"markersize": 4 if ours else 6, "markerfacecolor": colour if ours else "white"}
    label = f"{trace.series}, {trace.side}"
    axes.plot(x, y, MARKERS[trace.style.marker], markeredgewidth=0.8, clip_on=False, label=label, **style)


def _draw_curve(axes: Axes, trace: Trace) -> None:
    """Draw the mean of all seeds with a band for their range, or a thin line for a seed that is ahead of the others."""
    colour, style = PALETTE[trace.style.colour], trace.style
    x, y, low, high = (_coordinates(trace.points, name) for name in ("x", "y", "low", "high"))
    if trace.form == "beyond":
        axes.plot(x, y, color=colour, linewidth=0.6)
        return
    if (low < high).any():
        axes.fill_between(x, low, high, color=colour, alpha=0.2, linewidth=0)
    every = max(1, len(x) // 6)
    # markers of different series have different positions, so that no marker hides another
    places = (style.marker * every // MAX_COLOURS % every, every)
    axes.plot(
        x,
        y,
        color=colour,
        marker=MARKERS[style.marker],
        markersize=3.5,
        markevery=places,
        label=f"{trace.series}, ours",
    )


def _coordinates(points: Sequence[DataPoint], name: Literal["x", "y", "low", "high"]) -> NDArray[np.float64]:
    """Return one coordinate of every point, with NaN for points that do not have this coordinate."""
    return np.array([getattr(point, name) for point in points], dtype=float)


def _set_up_axis(axes: Axes, name: str, axis: AxisLayout, numbers: Iterable[float]) -> None:
    """Set up an axis with the same range as in the paper; the range becomes larger if numbers lie outside."""
    axes.set(**{f"{name}label": plain_text(axis.title)})
    if axis.scale != "linear":
        getattr(axes, f"set_{name}scale")("log", base=2 if axis.scale == "log2" else 10, nonpositive="mask")
    limits = _limits(axis, list(numbers))
    if limits is not None:
        axes.set(**{f"{name}lim": limits})
    if axis.ticks:
        along = axes.xaxis if name == "x" else axes.yaxis
        along.set_major_locator(FixedLocator(axis.ticks))
        along.set_major_formatter(
            lambda tick, _: dict(zip(axis.ticks, map(plain_text, axis.labels), strict=False)).get(tick, f"{tick:g}")
        )
        along.set_minor_locator(NullLocator())


def _limits(axis: AxisLayout, numbers: list[float]) -> tuple[float, float] | None:
    """Return a range that contains the paper's range and every number, and has the same direction as in the paper."""
    to_scale, from_scale = (math.log10, lambda v: 10**v) if axis.scale != "linear" else (float, float)
    known = [to_scale(number) for number in numbers if axis.scale == "linear" or number > 0]
    paper = [to_scale(end) for end in axis.range or ()]
    if not known and not paper:
        return None
    low, high = min(known + paper), max(known + paper)
    margin = 0.05 * (high - low) or 0.5
    first = low if paper and low == min(paper) else low - margin
    last = high if paper and high == max(paper) else high + margin
    ends = (from_scale(first), from_scale(last))
    return ends if axis.range is None or axis.range[0] <= axis.range[1] else ends[::-1]


_LABEL_PLACEMENTS: dict[str, tuple[float, float, str, str]] = {
    "right": (5, 0, "left", "center"),
    "left": (-5, 0, "right", "center"),
    "above": (0, 5, "center", "bottom"),
    "below": (0, -5, "center", "top"),
}


def _draw_labels(axes: Axes, traces: Iterable[Trace]) -> None:
    """Write labels beside the paper's points; where the paper has no point, write them beside ours."""
    named: dict[tuple[str, str], DataPoint] = {}
    for trace in traces:
        for point in trace.points:
            if point.layout is not None and point.layout.label and point.y is not None:
                at = (trace.series, point.layout.label)
                if trace.side == "paper" or at not in named:
                    named[at] = point
    for point in named.values():
        assert point.layout is not None
        assert point.y is not None
        dx, dy, horizontal, vertical = _LABEL_PLACEMENTS[point.layout.side]
        axes.annotate(
            plain_text(point.layout.label),
            (point.x, point.y),
            (dx, dy),
            textcoords="offset points",
            ha=horizontal,
            va=vertical,
            fontsize=6.5,
            color=GREY,
            path_effects=[withStroke(linewidth=1.5, foreground="white")],
            zorder=5,
        )


def _add_legend(figure: Figure, data: FigureData, width: float) -> Legend | None:
    """Add a legend for all series, and for the line styles of our results and the paper's, in few rows."""
    handles = list(_legend_handles(data))
    for columns in range(len(handles), 0, -1):
        legend = figure.legend(
            handles=handles,
            ncols=columns,
            frameon=False,
            borderpad=0,
            borderaxespad=0,
            handlelength=2.6,
            columnspacing=1.2,
            labelspacing=0.3,
        )
        legend.set_in_layout(False)
        if columns == 1 or legend.get_window_extent().width / figure.dpi <= width - 2 * MARGIN_IN:
            return legend
        legend.remove()
    return None


def _legend_handles(data: FigureData) -> Iterator[Line2D]:
    drawn = [trace for panel in data.panels for trace in panel.traces if trace.has_values and trace.form != "ring"]
    styles = {trace.series: trace.style for trace in drawn}
    ours = {trace.series for trace in drawn if trace.side == "ours"}
    for series, style in sorted(styles.items(), key=lambda item: item[1].marker):
        yield _legend_handle(plain_text(series), PALETTE[style.colour], MARKERS[style.marker], solid=series in ours)
    if any(trace.side == "paper" for trace in drawn):
        for side in ("ours", "paper"):
            yield _legend_handle(side, GREY, "o", solid=side == "ours")


def _legend_handle(label: str, colour: str, marker: str, solid: bool) -> Line2D:
    line: Any = "-" if solid else DASHES
    face, size = (colour, 4) if solid else ("white", 6)
    return Line2D(
        [], [], color=colour, marker=marker, markerfacecolor=face, markersize=size, linestyle=line, label=label
    )
