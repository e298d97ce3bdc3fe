"""Write the note below a figure that names the points and curves without a result."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from harness.reporting.figures.figure_data import Mark, Shown

# states of a number that are described by other words in the note below a figure
_WORDS = {"pending": "missing", "awaited": "in no table yet"}


@dataclass(frozen=True)
class ExpectedMark:
    """A point or curve that a figure should show from our runs.

    `there` says whether the runs already have a result for this point or curve.
    """

    series: str
    letter: str
    place: str
    status: str
    there: bool


def missing_summary(panels: Iterable[Shown]) -> str:
    """Return a sentence that counts our points and curves, and names missing ones.

    Return an empty text if the figure shows no results of our runs.
    """
    expected = {noun: list(_expected_marks(panels, form)) for noun, form in (("curves", "curve"), ("points", "points"))}
    parts = [_part(noun, ours) for noun, ours in expected.items() if ours]
    return f"Ours: {'; '.join(parts)}." if parts else ""


def _expected_marks(panels: Iterable[Shown], form: str) -> Iterator[ExpectedMark]:
    """Yield all points and curves that our runs should provide; each curve is included once."""
    for shown in panels:
        for trace in shown.traces:
            if trace.of == "ours" and trace.form == form:
                for mark in trace.marks if form == "points" else trace.marks[:1]:
                    if mark.status != "quoted":
                        place = _place(shown, mark)
                        yield ExpectedMark(trace.series, shown.letter, place, mark.status, mark.y is not None)


def _place(shown: Shown, mark: Mark) -> str:
    if mark.dot is None:
        return ""
    labels = dict(zip(shown.panel.x.ticks, shown.panel.x.labels, strict=False))
    return " ".join((mark.dot.label or labels.get(mark.x, f"{mark.x:g}")).split())


def _part(noun: str, ours: list[ExpectedMark]) -> str:
    there = sum(one.there for one in ours)
    lacking = list(dict.fromkeys(one.status for one in ours if one.status != "complete"))
    if lacking == ["pending"] and not there:
        lacking = []  # the text "0 of n" already says that all results are missing
    named = [f"{_WORDS.get(status, status)}: {_names(ours, status)}" for status in lacking]
    return f"{there} of {len(ours)} {noun}" + (f" ({'; '.join(named)})" if named else "")


def _names(ours: list[ExpectedMark], status: str) -> str:
    """Return the names of all series that have points in the state `status`, such as `pending`.

    If a series also has points in other states, the points in the state `status` are listed after its name. If the
    panels of the figure differ, the points are listed for each panel.
    """
    names = []
    for series in dict.fromkeys(one.series for one in ours if one.status == status):
        own = [one for one in ours if one.series == series]
        panels = {
            one.letter: [two.place for two in own if (two.letter, two.status) == (one.letter, status)] for one in own
        }
        meant = list(panels.values())
        if sum(map(len, meant)) == len(own):
            names.append(series)
        elif any(meant[0]) and all(places == meant[0] for places in meant):
            names.append(f"{series} [{', '.join(meant[0])}]")
        else:
            at = [" ".join((letter, ", ".join(places))).strip() for letter, places in panels.items() if places]
            names.append(f"{series} [{'; '.join(at)}]")
    return ", ".join(names)
