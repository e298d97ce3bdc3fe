"""Define the layout of a figure, as given in tables/figure<ID>.yaml: which cells and learning curves it shows."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Literal


@dataclass(frozen=True, kw_only=True)
class Axis:
    """An axis of a panel.

    Attributes:
        range: the first and last value of the axis, as in the paper or wide enough for the paper's numbers. If our
            numbers lie outside `range`, the axis is extended.
        labels: the texts beside the ticks, if these are not the numbers themselves.

    """

    title: str
    scale: Literal["linear", "log", "log2"] = "linear"
    range: tuple[float, float] | None = None
    ticks: tuple[float, ...] = ()
    labels: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class Dot:
    """A point of a figure at the position `x`, which shows the result of one cell of a table.

    Attributes:
        cell: the name of the cell; None if the paper shows a point that is in no table.
        table: the table that contains the cell, if it is not the table of the whole series.
        label: the text beside the paper's point.
        side: on which side of the point the label is placed.
        apart: whether the line that connects the points of the series leaves out this point.

    """

    x: float
    cell: str | None = None
    table: str | None = None
    label: str = ""
    side: Literal["left", "right", "above", "below"] = "right"
    apart: bool = False


@dataclass(frozen=True, kw_only=True)
class Series:
    """A series of points whose values are in tables.

    Attributes:
        against: a cell whose result is subtracted from every value of the series.
        colour: any text; series with the same text have the same colour.

    """

    label: str
    table: str
    metric: str
    points: tuple[Dot, ...]
    against: str | None = None
    colour: str | None = None


@dataclass(frozen=True, kw_only=True)
class Through:
    """The learning curve of a cell, which shows a metric of its pretraining for each epoch.

    Attributes:
        end: a metric in the cell's table, such as the final accuracy; its value is drawn at the last epoch.
        paper: the values that the paper's text mentions, as pairs of epoch and value.
        colour: any text; curves with the same text have the same colour.

    """

    label: str
    table: str
    cell: str
    metric: str
    end: str | None = None
    paper: tuple[tuple[float, float], ...] = ()
    colour: str | None = None


@dataclass(frozen=True, kw_only=True)
class Panel:
    """A panel of a figure, which shows either series of points or learning curves."""

    x: Axis
    y: Axis
    title: str = ""
    series: tuple[Series, ...] = ()
    curves: tuple[Through, ...] = ()

    @property
    def shown(self) -> tuple[Series | Through, ...]:
        return (*self.series, *self.curves)


@dataclass(frozen=True)
class CellReference:
    """A cell to which a figure refers, the metric to read, and the `key` in the figure's file that names the cell."""

    key: str
    table: str
    cell: str
    metric: str | None


@dataclass(frozen=True)
class Look:
    """The colour and marker of a series or curve, as indices into the list of colours and the list of markers."""

    colour: int
    marker: int


@dataclass(frozen=True, kw_only=True)
class Figure:
    """A figure of the paper.

    Attributes:
        columns: the number of panels in a row.
        epochs: the number of epochs of the paper's pretraining, for panels with learning curves.
        legend: the labels in the order in which the legend shows them; if empty, in the order in which the figure uses
            them.

    """

    figure: str
    caption: str
    source: str
    panels: tuple[Panel, ...]
    columns: int = 1
    epochs: int = 300
    legend: tuple[str, ...] = ()
    notes: tuple[str, ...] = field(default_factory=tuple)

    def tables(self) -> tuple[str, ...]:
        """Return the ids of the tables to which the figure refers."""
        return tuple(dict.fromkeys(reference.table for reference in self.references()))

    def looks(self) -> dict[str, Look]:
        """Return the colour and marker for each label in the legend, which are the same in all panels.

        No two labels in the legend have the same marker.
        """
        colour_of = {one.label: one.colour or one.label for panel in self.panels for one in panel.shown}
        labels = self.legend or tuple(colour_of)
        colours = list(dict.fromkeys(colour_of[label] for label in labels))
        return {label: Look(colours.index(colour_of[label]), number) for number, label in enumerate(labels)}

    def references(self) -> Iterator[CellReference]:
        """Yield every cell to which the figure refers, with the key that names the cell in the figure's file."""
        for i, panel in enumerate(self.panels):
            for j, series in enumerate(panel.series):
                key = f"panels[{i}].series[{j}]"
                if series.against is not None:
                    yield CellReference(f"{key}.against", series.table, series.against, series.metric)
                for k, dot in enumerate(series.points):
                    if dot.cell is not None:
                        at = f"{key}.points[{k}]"
                        yield CellReference(at, dot.table or series.table, dot.cell, series.metric)
            for j, through in enumerate(panel.curves):
                yield CellReference(f"panels[{i}].curves[{j}]", through.table, through.cell, through.end)


COLOURS = 4  # with more than four colours, some would look the same in greyscale
MARKERS = 12
