"""Collect our numbers and the paper's for a figure, list the missing ones, and write the files of the figure."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from harness.config.yaml_document import Document
from harness.core.file_io import write_whole
from harness.core.from_dict import unknown
from harness.reporting.figures.learning_curves import Curve, Curves
from harness.reporting.layouts.figure_layout import Dot, Figure, Look, Panel, Series, Through
from harness.reporting.layouts.figure_yaml import read_figure
from harness.reporting.layouts.table_layout import cells_of
from harness.reporting.tables.footer import equal_here, replaced_settings
from harness.reporting.tables.row_labels import settings_here
from harness.reporting.tables.table import Table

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


Of = Literal["ours", "paper"]
_OF: tuple[Of, ...] = ("paper", "ours")  # the paper's numbers are drawn first, so that ours are in front of them
ORIGIN = ("figure", "panel", "series", "of", "form", "table", "cell", "metric")
COLUMNS = (*ORIGIN, "x", "y", "low", "high", "status", "run_keys")


@dataclass(frozen=True, kw_only=True)
class Mark:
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
    dot: Dot | None = None


@dataclass(frozen=True)
class Trace:
    """Points of a figure that are drawn together.

    The form `beyond` stands for the part of a seed's learning curve after the last epoch that all seeds have reached.
    """

    series: str
    of: Of
    form: Literal["points", "curve", "beyond"]
    look: Look
    marks: tuple[Mark, ...]

    @property
    def drawn(self) -> bool:
        return any(mark.y is not None for mark in self.marks)


@dataclass(frozen=True)
class Shown:
    """A panel of a figure with its numbers. `letter` is the panel's label if the figure has several panels."""

    letter: str
    panel: Panel
    traces: tuple[Trace, ...]


@dataclass(frozen=True)
class Picture:
    """Everything that a figure shows."""

    figure: Figure
    subtitle: str
    panels: tuple[Shown, ...]
    footnotes: tuple[str, ...]


STAND_IN = "; small runs on stand-in data, so do not expect the paper's numbers or their order"


def picture(figure: Figure, tables: Mapping[str, Table], curves: Curves) -> Picture:
    reader = _Reader(figure, tables, curves)
    letters = (
        [f"({chr(ord('a') + number)})" for number in range(len(figure.panels))] if len(figure.panels) > 1 else [""]
    )
    panels = tuple(reader.panel(letter, panel) for letter, panel in zip(letters, figure.panels, strict=True))
    own = [tables[table] for table in figure.tables()]
    here = "".join(f", {scale}" for scale in dict.fromkeys(table.scale_here for table in own) if scale)
    subtitle = f"Ours: profile {own[0].profile}{here}{STAND_IN if any(table.stand_in for table in own) else ''}."
    subtitle = " ".join((subtitle, *dict.fromkeys(table.origin for table in own if table.origin)))
    footnotes = (missing_summary(panels), _unrecorded(figure, tables), *_of_profile(figure, tables), *figure.notes)
    return Picture(figure, subtitle, panels, tuple(filter(None, footnotes)))


def _unrecorded(figure: Figure, tables: Mapping[str, Table]) -> str:
    """Return a note on numbers that were found in MLflow but may not come from a run, or an empty text."""
    names = dict.fromkeys(
        tables[one.table].layout.names()[one.cell]
        for one in figure.references()
        if (number := tables[one.table].numbers.get((one.cell, one.metric or ""))) and number.unrecorded
    )
    return f"Found in MLflow, but nothing shows that a run recorded them: {'; '.join(names)}." if names else ""


def _of_profile(figure: Figure, tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield notes on the settings that the profile changed, and on cells whose runs no longer differ as a result."""
    for name in figure.tables():
        cells = dict.fromkeys(one.cell for one in figure.references() if one.table == name)
        if replaced := replaced_settings(tables[name], {cell: settings_here(tables[name], cell) for cell in cells}):
            yield f"This profile uses other settings than the paper: {replaced}."
        yield from equal_here(tables[name], cells)


class _Reader:
    """Looks up the numbers to which a figure refers."""

    def __init__(self, figure: Figure, tables: Mapping[str, Table], curves: Curves) -> None:
        self._figure, self._tables, self._curves = figure, tables, curves
        self._looks = figure.looks()

    def panel(self, letter: str, panel: Panel) -> Shown:
        """Return a panel with its numbers; for learning curves, the x axis is as long as our training."""
        if not panel.curves:
            return Shown(letter, panel, tuple(trace for series in panel.series for trace in self._series(series)))
        lasting = [self._curves.epochs(through.table, through.cell) for through in panel.curves]
        epochs = float(max((one for one in lasting if one is not None), default=self._figure.epochs))
        scaled = replace(panel, x=replace(panel.x, range=(0.0, epochs)))
        return Shown(letter, scaled, tuple(trace for one in panel.curves for trace in self._through(one, epochs)))

    def _series(self, series: Series) -> Iterator[Trace]:
        """Yield the points of a series, first the paper's numbers and then ours."""
        for of in _OF:
            marks = [self._number(of, dot, series) for dot in series.points]
            if series.against is not None:
                zero = self._number(of, Dot(x=0, cell=series.against), series).y
                marks = [_change(mark, zero) for mark in marks]
            yield Trace(series.label, of, "points", self._looks[series.label], tuple(marks))

    def _number(self, of: Of, dot: Dot, series: Series) -> Mark:
        if dot.cell is None:
            return Mark(x=dot.x, status="awaited" if of == "ours" else "", dot=dot)
        table = self._tables[dot.table or series.table]
        return replace(_of_table(of, dot.x, table, dot.cell, series.metric), dot=dot)

    def _through(self, through: Through, epochs: float) -> Iterator[Trace]:
        """Yield our learning curve, the values in the paper's text, and both final results, ours and the paper's.

        If the paper's training had more epochs than ours, the paper's values are drawn at the same fraction of the
        training.
        """
        look = self._looks[through.label]
        curve = self._curves.curve(through.table, through.cell, through.metric)
        origin = Mark(x=0.0, table=through.table, cell=through.cell, metric=through.metric)
        known = replace(origin, status=_status(curve), run_keys=tuple(curve.run_keys.values()))
        spread = [replace(known, x=one.epoch, y=one.mean, low=one.low, high=one.high) for one in curve.spread()]
        yield Trace(through.label, "ours", "curve", look, tuple(spread) or (known,))
        for seed, line in curve.beyond().items():
            own = replace(known, run_keys=(curve.run_keys[seed],))
            yield Trace(through.label, "ours", "beyond", look, tuple(replace(own, x=x, y=y) for x, y in line))
        share = epochs / self._figure.epochs
        if through.paper:
            text = tuple(replace(origin, x=x * share, y=y) for x, y in through.paper)
            yield Trace(through.label, "paper", "points", look, text)
        if through.end is not None:
            for of in _OF:
                end = _of_table(of, epochs, self._tables[through.table], through.cell, through.end)
                yield Trace(through.label, of, "points", look, (end,))


def _of_table(of: Of, x: float, table: Table, cell: str, metric: str) -> Mark:
    """Return a number in a table, either ours or the paper's, as a point at the position `x`."""
    origin = Mark(x=x, table=table.layout.table, cell=cell, metric=metric)
    if of == "paper":
        printed = table.layout.paper.get(cell, {}).get(metric)
        return origin if printed is None else _spread(origin, printed.mean, printed.half_range)
    number = table.numbers.get((cell, metric))
    if number is None:  # the user has not requested this cell
        return replace(origin, status="pending")
    known = replace(origin, status=number.status, run_keys=number.run_keys)
    return known if number.ours is None else _spread(known, number.ours, number.half_range)


def _spread(mark: Mark, mean: float, half_range: float | None) -> Mark:
    if half_range is None:
        return replace(mark, y=mean)
    return replace(mark, y=mean, low=mean - half_range, high=mean + half_range)


def _change(mark: Mark, zero: float | None) -> Mark:
    """Return a point whose value is the difference from `zero`; if `zero` is None, the value is missing."""
    if zero is None:
        return replace(mark, y=None, low=None, high=None, status="pending" if mark.y is not None else mark.status)
    y, low, high = (None if one is None else one - zero for one in (mark.y, mark.low, mark.high))
    return replace(mark, y=y, low=low, high=high)


def _status(curve: Curve) -> str:
    if not curve.lines:
        return "not reported" if curve.finished else "pending"
    return "complete" if curve.finished and len(curve.lines) == len(curve.states) else "partial"


def long_form(shown: Picture) -> str:
    """Return the values of a figure as CSV with one row for each value.

    If a value is missing, its field `y` is empty.
    """
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(COLUMNS)
    for panel in shown.panels:
        title = f"{panel.letter} {panel.panel.title or panel.panel.y.title}".strip()
        for trace in panel.traces:
            for mark in trace.marks:
                numbers = ["" if one is None else f"{one:.12g}" for one in (mark.x, mark.y, mark.low, mark.high)]
                origin = [mark.table, mark.cell, mark.metric]
                row = [shown.figure.figure, title, trace.series, trace.of, trace.form, *origin, *numbers]
                writer.writerow([*row, mark.status, " ".join(mark.run_keys)])
    return out.getvalue()


def write_figure(figure: str, tables: Mapping[str, Table], curves: Curves, folder: Path) -> list[Path]:
    """Write the files figure<ID>.svg, .png and .csv atomically to `folder`, and return their paths.

    `tables` must contain all tables to which the figure refers. If one of the files cannot be created, no file is
    written. If we have no numbers for the figure, it is not drawn, and its files from earlier reports are deleted.
    """
    from harness.reporting.figures.matplotlib_figure import files  # noqa: PLC0415  # matplotlib is slow to import

    described, document = read_figure(figure)
    _check(described, document, tables)
    shown = picture(described, tables, curves)
    if not any(trace.of == "ours" and trace.drawn for panel in shown.panels for trace in panel.traces):
        for suffix in ("svg", "png", "csv"):
            (folder / f"figure{figure}.{suffix}").unlink(missing_ok=True)
        return []
    forms = {**files(shown), "csv": long_form(shown).encode()}
    written = {folder / f"figure{figure}.{suffix}": content for suffix, content in forms.items()}
    for path, content in written.items():
        write_whole(path, content)
    return list(written)


def _check(figure: Figure, document: Document, tables: Mapping[str, Table]) -> None:
    for reference in figure.references():
        if reference.table not in tables:
            raise document.error(reference.key, unknown(reference.table, tables, "table"))
        cells = [cell for row in tables[reference.table].layout.rows for cell in cells_of(row).values()]
        if reference.cell not in cells:
            raise document.error(reference.key, unknown(reference.cell, cells, f"cell of table {reference.table}"))
