"""Build a figure from its layout, the numbers of tables and learning curves."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from harness.reporting.figures.figure_data import DataPoint, FigureData, PanelData, Trace
from harness.reporting.figures.learning_curves import CurveReader, LearningCurve
from harness.reporting.figures.missing import summarize_missing
from harness.reporting.layouts.figure_layout import (
    CurveLayout,
    FigureLayout,
    PanelLayout,
    PointLayout,
    RingsLayout,
    SeriesLayout,
    SeriesStyle,
)
from harness.reporting.marks import used_marks
from harness.reporting.tables.notes import describe_replaced_settings, equal_cell_notes
from harness.reporting.tables.row_labels import all_replacements
from harness.reporting.tables.table import Side, Table
from harness.specs.datasets import DATASETS

_SIDES: tuple[Side, ...] = ("paper", "ours")  # the paper's numbers are drawn first, so that ours are in front of them


MAX_LISTED_NAMES = 4  # below a figure, all further names of a list are only counted
_SPREADS = {"points": "whiskers of half their range", "curve": "a band for their range"}


def build_figure(figure: FigureLayout, tables: Mapping[str, Table], curves: CurveReader) -> FigureData:
    builder = _PanelBuilder(figure, tables, curves)
    letters = (
        [f"({chr(ord('a') + number)})" for number in range(len(figure.panels))] if len(figure.panels) > 1 else [""]
    )
    panels = tuple(builder.panel(letter, panel) for letter, panel in zip(letters, figure.panels, strict=True))
    facts = "; ".join(_describe_runs([tables[table] for table in figure.table_ids()], panels))
    caption = f"{figure.caption}. Ours: {facts}." if facts else f"{figure.caption}."
    footnotes = (
        summarize_missing(panels),
        *_mark_notes(panels, tables),
        *_profile_notes(figure, tables),
        *figure.notes,
    )
    return FigureData(figure, caption, panels, tuple(filter(None, footnotes)))


def _describe_runs(tables: Sequence[Table], panels: Sequence[PanelData]) -> Iterator[str]:
    """Yield what the caption says of our runs: their scale and data, their seeds, and what whiskers and bands mean."""
    yield from dict.fromkeys(table.scale_note for table in tables if table.scale_note)
    if any(table.stand_in for table in tables):
        yield "stand-in data, not comparable with the published numbers"
    if any(table.in_float16 for table in tables):
        yield "in float16"
    traces = [trace for panel in panels for trace in panel.traces if trace.side == "ours" and trace.has_values]
    spreads = {trace.form: _SPREADS[trace.form] for trace in traces if trace.form in _SPREADS}
    seeds = {
        len(point.run_keys)
        for trace in traces
        if trace.form in spreads
        for point in trace.points
        if point.y is not None
    }
    if (most := max(seeds, default=0)) > 1:
        yield f"mean of {'up to ' * (len(seeds) > 1)}{most} seeds, with {' and '.join(spreads.values())}"
    elif most:
        yield "one seed"


def _mark_notes(panels: Sequence[PanelData], tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield a note for each mark, which names the cells whose drawn values have it."""
    traces = [trace for panel in panels for trace in panel.traces if trace.side == "ours"]
    points = [point for trace in traces for point in trace.points if point.y is not None]
    # curves and rings show what the seeds have reported; only the other points are the means of a table
    means = [point for trace in traces if trace.form == "points" for point in trace.points if point.y is not None]
    names = {name: table.layout.cell_names() for name, table in tables.items()}
    for mark in used_marks(point.marks for point in points):
        marked = [point for point in points if mark.name in point.marks]
        cells = dict.fromkeys(names[point.table].get(point.cell, point.cell) for point in marked)
        which = "All our values" if len(marked) == len(points) else "; ".join(cells)
        averaged = [point.metric for point in means if mark.name in point.marks]
        yield f"{which}: {mark.explain('in at least one seed', averaged)}."


def _profile_notes(figure: FigureLayout, tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield notes on the settings that the profile changed, and on cells whose runs no longer differ as a result."""
    for name in figure.table_ids():
        cells = dict.fromkeys(reference.cell for reference in figure.cell_references() if reference.table == name)
        replacements = {
            cell: [(_name_setting(setting), value) for setting, value in all_replacements(tables[name], cell)]
            for cell in cells
        }
        if replaced := describe_replaced_settings(tables[name], replacements, MAX_LISTED_NAMES):
            yield f"This profile uses other settings than the paper: {replaced}."
        yield from equal_cell_notes(tables[name], cells, MAX_LISTED_NAMES)
        yield from tables[name].layout.legend


def _name_setting(setting: str) -> str:
    """Return a setting in words for the reader of a paper: `schedule.update_batch` is `update batch`."""
    return re.sub(r"[._]", " ", re.sub(r"^(data|model|objective|optimizer|schedule)\.", "", setting))


class _PanelBuilder:
    """Looks up the numbers to which a figure refers."""

    def __init__(self, figure: FigureLayout, tables: Mapping[str, Table], curves: CurveReader) -> None:
        self._figure, self._tables, self._curves = figure, tables, curves
        self._styles = figure.series_styles()

    def panel(self, letter: str, panel: PanelLayout) -> PanelData:
        """Return a panel with its numbers; for learning curves, the x axis is as long as our training."""
        if panel.rings is not None:
            return PanelData(letter, panel, build_rings(panel.title, panel.rings, self._curves))
        if not panel.curves:
            return PanelData(
                letter, panel, tuple(trace for series in panel.series for trace in self._series_traces(series))
            )
        lengths = [self._curves.epochs(curve.table, curve.cell) for curve in panel.curves]
        epochs = float(max((length for length in lengths if length is not None), default=self._figure.epochs))
        scaled = replace(panel, x=replace(panel.x, range=(0.0, epochs)))
        return PanelData(
            letter, scaled, tuple(trace for curve in panel.curves for trace in self._curve_traces(curve, epochs))
        )

    def _series_traces(self, series: SeriesLayout) -> Iterator[Trace]:
        """Yield the points of a series, first the paper's numbers and then ours."""
        for side in _SIDES:
            points = [self._point(side, point_layout, series) for point_layout in series.points]
            if series.against is not None:
                baseline = self._point(side, PointLayout(x=0, cell=series.against), series)
                points = [_minus_baseline(point, baseline) for point in points]
            yield Trace(series.label, side, "points", self._styles[series.label], tuple(points))

    def _point(self, side: Side, layout: PointLayout, series: SeriesLayout) -> DataPoint:
        if layout.cell is None:
            return DataPoint(x=layout.x, status="awaited" if side == "ours" else "", layout=layout)
        table = self._tables[layout.table or series.table]
        return replace(_point_from_table(side, layout.x, table, layout.cell, series.metric), layout=layout)

    def _curve_traces(self, layout: CurveLayout, epochs: float) -> Iterator[Trace]:
        """Yield our learning curve, the values in the paper's text, and both final results, ours and the paper's.

        If the paper's training had more epochs than ours, the paper's values are drawn at the same fraction of the
        training.
        """
        style = self._styles[layout.label]
        curve = self._curves.curve(layout.table, layout.cell, layout.metric)
        origin = DataPoint(x=0.0, table=layout.table, cell=layout.cell, metric=layout.metric)
        marks = self._curves.marks(layout.table, layout.cell)
        known = replace(origin, status=_status(curve), run_keys=tuple(curve.run_keys.values()), marks=marks)
        spread = [
            replace(known, x=summary.epoch, y=summary.mean, low=summary.low, high=summary.high)
            for summary in curve.epoch_summaries()
        ]
        yield Trace(layout.label, "ours", "curve", style, tuple(spread) or (known,))
        for seed, line in curve.seeds_ahead().items():
            seed_point = replace(known, run_keys=(curve.run_keys[seed],))
            yield Trace(layout.label, "ours", "beyond", style, tuple(replace(seed_point, x=x, y=y) for x, y in line))
        share = epochs / self._figure.epochs
        if layout.paper:
            text = tuple(replace(origin, x=x * share, y=y) for x, y in layout.paper)
            yield Trace(layout.label, "paper", "points", style, text)
        if layout.end is not None:
            for side in _SIDES:
                end = _point_from_table(side, epochs, self._tables[layout.table], layout.cell, layout.end)
                yield Trace(layout.label, side, "points", style, (end,))


def _point_from_table(side: Side, x: float, table: Table, cell: str, metric: str) -> DataPoint:
    """Return a number in a table, either ours or the paper's, as a point at the position `x`."""
    origin = DataPoint(x=x, table=table.layout.table, cell=cell, metric=metric)
    if side == "paper":
        printed = table.layout.paper.get(cell, {}).get(metric)
        return origin if printed is None else _with_range(origin, printed.mean, printed.half_range)
    number = table.numbers.get((cell, metric))
    if number is None:  # the user has not requested this cell
        return replace(origin, status="pending")
    known = replace(origin, status=number.status, run_keys=number.run_keys, marks=number.marks)
    return known if number.ours is None else _with_range(known, number.ours, number.half_range)


def _with_range(point: DataPoint, mean: float, half_range: float | None) -> DataPoint:
    if half_range is None:
        return replace(point, y=mean)
    return replace(point, y=mean, low=mean - half_range, high=mean + half_range)


def _minus_baseline(point: DataPoint, baseline: DataPoint) -> DataPoint:
    """Return a point whose value is the difference from `baseline`, with the marks of both."""
    if baseline.y is None:
        return replace(point, y=None, low=None, high=None, status="pending" if point.y is not None else point.status)
    y, low, high = (None if value is None else value - baseline.y for value in (point.y, point.low, point.high))
    return replace(point, y=y, low=low, high=high, marks=Counter(point.marks) | Counter(baseline.marks))


def _status(curve: LearningCurve) -> str:
    if not curve.lines:
        return "not reported" if curve.finished else "pending"
    return "complete" if curve.finished and len(curve.lines) == len(curve.states) else "partial"


_STYLE = SeriesStyle(colour=0, marker=0)
_STATUS_WITHOUT_COUNTS = {"done": "not reported", "diverged": "diverged", "failed": "failed"}


def build_rings(title: str, layout: RingsLayout, curves: CurveReader) -> tuple[Trace, ...]:
    """Return a ring for each moment, named by its epoch; without counts, a single ring named `title` without values.

    Only the first seed is shown, because the principal components of different seeds have nothing in common.
    """
    origin = DataPoint(x=0.0, table=layout.table, cell=layout.cell, metric="directions", status="pending")
    rings: list[Trace] = []
    if pretraining := curves.first_pretraining(layout.table, layout.cell):
        spec, record = pretraining
        origin = replace(origin, status=_STATUS_WITHOUT_COUNTS.get(record.state, "pending"), run_keys=(record.key,))
        origin = replace(origin, marks=curves.marks(layout.table, layout.cell))
        images = DATASETS[spec.data.dataset].images(spec.data.split)
        for moment in record.directions if record.state == "done" else ():
            epoch, counted = moment.update * spec.schedule.update_batch / images, sum(moment.counts)
            points = tuple(
                replace(origin, x=360 * (sector + 0.5) / len(moment.counts), y=count / counted, status="complete")
                for sector, count in enumerate(moment.counts if counted else ())
            )
            rings.append(Trace(f"{round(epoch, 1):g}", "ours", "ring", _STYLE, points))
    return tuple(rings) or (Trace(title, "ours", "ring", _STYLE, (origin,)),)
