"""Write the note below a figure that names the points and curves without a result."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from harness.reporting.figures.figure_data import DataPoint, PanelData

# states of a number that are described by other words in the note below a figure
_STATUS_WORDS = {"pending": "missing", "awaited": "in no table yet"}


@dataclass(frozen=True)
class ExpectedPoint:
    """A point or curve that a figure should show from our runs.

    `has_value` says whether the runs already have a result for this point or curve.
    """

    series: str
    letter: str
    place: str
    status: str
    has_value: bool


def summarize_missing(panels: Iterable[PanelData]) -> str:
    """Return a sentence that counts our points and curves, and names missing ones.

    Return an empty text if all are complete.
    """
    expected = {
        noun: list(_expected_points(panels, form)) for noun, form in (("curves", "curve"), ("points", "points"))
    }
    expected["panels"] = [
        ExpectedPoint(panel.layout.title, panel.letter, "", point.status, point.y is not None)
        for panel in panels
        if panel.layout.rings
        for point in panel.traces[0].points[:1]
    ]
    parts = [
        _count_and_name_missing(noun, ours)
        for noun, ours in expected.items()
        if any(one.status != "complete" for one in ours)
    ]
    return f"Ours: {'; '.join(parts)}." if parts else ""


def _expected_points(panels: Iterable[PanelData], form: str) -> Iterator[ExpectedPoint]:
    """Yield all points and curves that our runs should provide; each curve is included once."""
    for panel in panels:
        for trace in panel.traces:
            if trace.side == "ours" and trace.form == form:
                for point in trace.points if form == "points" else trace.points[:1]:
                    if point.status != "quoted":
                        place = _position_label(panel, point)
                        yield ExpectedPoint(trace.series, panel.letter, place, point.status, point.y is not None)


def _position_label(panel: PanelData, point: DataPoint) -> str:
    if point.layout is None:
        return ""
    labels = dict(zip(panel.layout.x.ticks, panel.layout.x.labels, strict=False))
    return " ".join((point.layout.label or labels.get(point.x, f"{point.x:g}")).split())


def _count_and_name_missing(noun: str, ours: list[ExpectedPoint]) -> str:
    available = sum(point.has_value for point in ours)
    lacking = list(dict.fromkeys(point.status for point in ours if point.status != "complete"))
    if lacking == ["pending"] and not available:
        lacking = []  # the text "0 of n" already says that all results are missing
    named = [f"{_STATUS_WORDS.get(status, status)}: {_series_names(ours, status)}" for status in lacking]
    return f"{available} of {len(ours)} {noun}" + (f" ({'; '.join(named)})" if named else "")


def _series_names(ours: list[ExpectedPoint], status: str) -> str:
    """Return the names of all series that have points in the state `status`, such as `pending`.

    If a series also has points in other states, the points in the state `status` are listed after its name. If the
    panels of the figure differ, the points are listed for each panel.
    """
    names = []
    for series in dict.fromkeys(point.series for point in ours if point.status == status):
        series_points = [point for point in ours if point.series == series]
        panels = {
            point.letter: [
                other.place for other in series_points if (other.letter, other.status) == (point.letter, status)
            ]
            for point in series_points
        }
        places_by_panel = list(panels.values())
        if sum(map(len, places_by_panel)) == len(series_points):
            names.append(series)
        elif any(places_by_panel[0]) and all(places == places_by_panel[0] for places in places_by_panel):
            names.append(f"{series} [{', '.join(places_by_panel[0])}]")
        else:
            listed = [" ".join((letter, ", ".join(places))).strip() for letter, places in panels.items() if places]
            names.append(f"{series} [{'; '.join(listed)}]")
    return ", ".join(names)
