"""Define the layout of a figure, as given in tables/figure<ID>.yaml: which cells and learning curves it shows."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field
from itertools import chain, count
from typing import Literal

from harness.config.experiment_files import map_values
from harness.core.from_dict import from_dict


@dataclass(frozen=True, kw_only=True)
class AxisLayout:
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
class PointLayout:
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
class SeriesLayout:
    """A series of points whose values are in tables.

    Attributes:
        against: a cell whose result is subtracted from every value of the series.
        colour: any text; series with the same text have the same colour, which is a method's if the text names one.

    """

    label: str
    table: str
    metric: str
    points: tuple[PointLayout, ...]
    against: str | None = None
    colour: str | None = None


@dataclass(frozen=True, kw_only=True)
class CurveLayout:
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
class RingsLayout:
    """A row of rings, which show in which directions the representations of a cell point during its pretraining."""

    table: str
    cell: str


@dataclass(frozen=True, kw_only=True)
class PanelLayout:
    """A panel of a figure, which shows series of points, learning curves or rings; rings need no y axis."""

    x: AxisLayout
    y: AxisLayout = AxisLayout(title="")
    title: str = ""
    series: tuple[SeriesLayout, ...] = ()
    curves: tuple[CurveLayout, ...] = ()
    rings: RingsLayout | None = None

    @property
    def series_and_curves(self) -> tuple[SeriesLayout | CurveLayout, ...]:
        return (*self.series, *self.curves)


@dataclass(frozen=True)
class CellReference:
    """A cell to which a figure refers, the metric to read, and the `key` in the figure's file that names the cell."""

    key: str
    table: str
    cell: str
    metric: str | None


@dataclass(frozen=True)
class SeriesStyle:
    """The colour and marker of a series or curve, as indices into the list of colours and the list of markers."""

    colour: int
    marker: int


@dataclass(frozen=True, kw_only=True)
class FigureLayout:
    """A figure of the paper.

    Attributes:
        columns: the number of panels in a row.
        epochs: the number of epochs of the paper's pretraining, for panels with learning curves.
        legend: the labels in the order in which the legend shows them; if empty, in the order in which the figure uses
            them.
        custom_series: the label of the series that is repeated for each custom row, if the figure shows a single table.

    """

    figure: str
    caption: str
    source: str
    panels: tuple[PanelLayout, ...]
    columns: int = 1
    epochs: int = 300
    legend: tuple[str, ...] = ()
    notes: tuple[str, ...] = field(default_factory=tuple)
    custom_series: str = ""

    @property
    def title(self) -> str:
        """Return what the paper calls the figure; the caption names the custom series."""
        return f"Figure {self.figure.partition('-')[0]}"

    def table_ids(self) -> tuple[str, ...]:
        """Return the ids of the tables to which the figure refers."""
        return tuple(dict.fromkeys(reference.table for reference in self.cell_references()))

    def with_tables(self, ids: Mapping[str, str]) -> FigureLayout:
        """Return the figure that takes its numbers from other tables; `ids` has the new id for each old one."""
        return from_dict(FigureLayout, map_values(asdict(self), ["table"], lambda _, table: ids[table]))

    def series_styles(self) -> dict[str, SeriesStyle]:
        """Return the colour and marker for each label in the legend, which are the same in all panels.

        No two labels in the legend have the same marker.
        """
        colour_by_label = {
            series.label: series.colour or series.label for panel in self.panels for series in panel.series_and_curves
        }
        labels = self.legend or tuple(colour_by_label)
        colours = assign_colours(colour_by_label[label] for label in labels)
        return {label: SeriesStyle(colours[colour_by_label[label]], number) for number, label in enumerate(labels)}

    def cell_references(self) -> Iterator[CellReference]:
        """Yield every cell to which the figure refers, with the key that names the cell in the figure's file."""
        for i, panel in enumerate(self.panels):
            for j, series in enumerate(panel.series):
                key = f"panels[{i}].series[{j}]"
                if series.against is not None:
                    yield CellReference(f"{key}.against", series.table, series.against, series.metric)
                for k, point in enumerate(series.points):
                    if point.cell is not None:
                        point_key = f"{key}.points[{k}]"
                        yield CellReference(point_key, point.table or series.table, point.cell, series.metric)
            for j, curve in enumerate(panel.curves):
                yield CellReference(f"panels[{i}].curves[{j}]", curve.table, curve.cell, curve.end)
            if panel.rings is not None:
                yield CellReference(f"panels[{i}].rings", panel.rings.table, panel.rings.cell, None)


MAX_COLOURS = 4  # with more than four colours, some would look the same in greyscale
MAX_MARKERS = 12
METHOD_COLOURS = {"BYOL": 0, "SimCLR": 1, "Supervised": 3}
_OTHER_COLOURS = (2, 3, 1, 0)  # the first belongs to no method of the paper, so a custom method has it in every figure


def assign_colours(names: Iterable[str]) -> dict[str, int]:
    """Return the index of a colour for each name; it is `MAX_COLOURS` or more if there are too many.

    A method of the paper has its own colour, also as `SimCLR (repro)`. Other names get the remaining ones in turn.
    """
    methods = {name: re.split(r" \(|,", name)[0] for name in names}
    fixed = {name: METHOD_COLOURS[method] for name, method in methods.items() if method in METHOD_COLOURS}
    free = (colour for colour in chain(_OTHER_COLOURS, count(MAX_COLOURS)) if colour not in fixed.values())
    return {name: fixed[name] if name in fixed else next(free) for name in methods}
