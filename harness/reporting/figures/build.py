"""Build a figure from its layout, the numbers of tables and learning curves."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from harness.reporting.figures.figure_data import Mark, Of, Picture, Shown, Trace
from harness.reporting.figures.learning_curves import Curve, Curves
from harness.reporting.figures.missing import missing_summary
from harness.reporting.layouts.figure_layout import Dot, Figure, Panel, Series, Through
from harness.reporting.tables.footer import equal_here, replaced_settings
from harness.reporting.tables.row_labels import settings_here
from harness.reporting.tables.table import Table

_OF: tuple[Of, ...] = ("paper", "ours")  # the paper's numbers are drawn first, so that ours are in front of them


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
