"""Define everything that a figure shows: its panels, series and points."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from harness.reporting.layouts.figure_layout import FigureLayout, PanelLayout, PointLayout, SeriesStyle
from harness.reporting.marks import MarkCounts
from harness.reporting.tables.table import Side


@dataclass(frozen=True, kw_only=True)
class DataPoint:
    """One value plotted in a figure.

    Attributes:
        y: the value; None if there is no value yet.
        low, high: the range of the results for our seeds, or the range that the paper prints.
        status: the state of our number, such as `complete` or `pending`; `awaited` if no table has the cell.

    """

    x: float
    y: float | None = None
    low: float | None = None
    high: float | None = None
    table: str = ""
    cell: str = ""
    metric: str = ""
    status: str = ""
    run_keys: tuple[str, ...] = ()
    marks: MarkCounts = field(default_factory=dict)
    layout: PointLayout | None = None


@dataclass(frozen=True)
class Trace:
    """Points of a figure that are drawn together.

    The form `beyond` stands for the part of a seed's learning curve after the last epoch that all seeds have reached.
    In a `ring`, x is the middle of a sector in degrees, and y the fraction of the images in this sector.
    """

    series: str
    side: Side
    form: Literal["points", "curve", "beyond", "ring"]
    style: SeriesStyle
    points: tuple[DataPoint, ...]

    @property
    def has_values(self) -> bool:
        return any(point.y is not None for point in self.points)


@dataclass(frozen=True)
class PanelData:
    """A panel of a figure with its numbers. `letter` is the panel's label if the figure has several panels."""

    letter: str
    layout: PanelLayout
    traces: tuple[Trace, ...]


@dataclass(frozen=True)
class FigureData:
    """Everything that a figure shows, and the texts that a document sets below it."""

    layout: FigureLayout
    caption: str
    panels: tuple[PanelData, ...]
    footnotes: tuple[str, ...]
