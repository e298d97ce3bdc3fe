"""Arrange a table in rows and columns of text, from which the Markdown, LaTeX and HTML versions are made."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from harness.reporting.layouts.table_layout import LabelValue, Leaf, Row, cells_of
from harness.reporting.tables.aggregate import CellNumber, Table
from harness.specs.metrics import METRICS

HALF_RANGE_SHOWN = 0.25  # half-ranges up to 0.25 points are not printed, as in the paper
COLLAPSED = "†"
DIVERGED = "‡"
NOT_FINITE = "§"
UNRECORDED = "¶"
REPLACED = "◊"
MISSING = "--"

Side = Literal["ours", "paper"]


def ours_text(number: CellNumber) -> str:
    if number.status == "quoted":
        return ""
    metric = METRICS[number.metric]
    text = MISSING if number.ours is None else metric.text(number.ours)
    shown = HALF_RANGE_SHOWN if metric.unit == "percent" else 0.0
    if number.half_range is not None and number.half_range > shown:
        text += f" ± {metric.text(number.half_range)}"
    collapsed = number.collapsed if number.ours is not None else 0
    for mark, seeds in (
        (COLLAPSED, collapsed),
        (DIVERGED, number.diverged),
        (NOT_FINITE, number.not_finite),
        (UNRECORDED, number.unrecorded),
    ):
        if seeds:
            text += f" {mark}" if seeds == number.seeds_required else f" {mark} {seeds}/{number.seeds_required}"
    return text


def paper_text(number: CellNumber) -> str:
    if number.paper is None:
        return MISSING
    metric = METRICS[number.metric]
    text = metric.text(number.paper.mean)
    return text if number.paper.half_range is None else f"{text} ± {metric.text(number.paper.half_range)}"


def symbol(value: LabelValue) -> str:
    """Return a label as text: a check mark for True, and an empty text for False or None."""
    if isinstance(value, bool):
        return "✓" if value else ""
    return "" if value is None else str(value)


def labels(table: Table, row: Row) -> tuple[str, ...]:
    """Return the labels of a row.

    If this profile uses another value X than the paper, `(here X)` is added to the label.

    If the profile changed a setting that no column shows, the mark ◊ is added to the first label of the row.
    """
    first, *others = (_label(table, row, column) for column in table.layout.columns)
    marked = any(marked_for(table, cell) for cell in cells_of(row).values())
    return (f"{first} {REPLACED}".strip() if marked else first, *others)


def marked_for(table: Table, cell: str) -> list[tuple[str, str]]:
    """Return the new values of those settings that the profile changed, and that are not shown in any column."""
    shown = {path.partition("[")[0] for path in table.layout.settings.values()}
    return [(one.setting, _used(one.here)) for one in table.replaced.get(cell, ()) if one.setting not in shown]


def settings_here(table: Table, cell: str) -> list[tuple[str, str]]:
    """Return a cell's settings that the profile changed, with their new values, for outputs without row labels."""
    settings = table.layout.settings.items()
    used = [(setting, _used(table.used[cell, column])) for column, setting in settings if (cell, column) in table.used]
    return used + marked_for(table, cell)


def _label(table: Table, row: Row, column: str) -> str:
    value = row.get(column)
    assert not isinstance(value, dict), "`cells` is no column"
    used = [_used(table.used.get((cell, column), value)) for cell in cells_of(row).values() if cell in table.cells]
    return symbol(value) if set(used) <= {_used(value)} else f"{symbol(value)} (here {', '.join(dict.fromkeys(used))})"


def _used(value: Any) -> str:
    return f"{value:.4g}" if isinstance(value, float) else str(value)


@dataclass(frozen=True)
class Entry:
    """The text of one cell.

    `rows` is the number of rows that the cell spans, or 0 if a cell above it spans this row too.
    """

    text: str
    bold: bool = False
    rows: int = 1


@dataclass(frozen=True)
class Grid:
    """A table arranged in rows and columns of text.

    Attributes:
        labels: the headings of the columns with labels.
        headings: the headings of each column of numbers, from top to bottom.
        body: the rows; each has first its labels and then its numbers.

    """

    labels: tuple[str, ...]
    headings: tuple[tuple[str, ...], ...]
    body: tuple[tuple[Entry, ...], ...]


def grid(table: Table) -> Grid:
    layout, best = table.layout, best_numbers(table)
    columns = [(leaf, side) for leaf in layout.leaves() for side in sides(table, leaf)]
    body = []
    for row in rows_of(table):
        entries = [Entry(text) for text in labels(table, row)]
        for leaf, side in columns:
            number = table.numbers.get((cells_of(row).get(leaf.group, ""), leaf.metric))
            text = "" if number is None else ours_text(number) if side == "ours" else paper_text(number)
            bold = number is not None and (number.cell, number.metric, side) in best
            entries.append(Entry(text, bold))
        body.append(entries)
    for place in reversed([list(layout.columns).index(name) for name in layout.merged]):
        _merge(body, place)
    headings = tuple(heading(table, leaf, side) for leaf, side in columns)
    return Grid(tuple(layout.columns.values()), headings, tuple(map(tuple, body)))


def heading(table: Table, leaf: Leaf, side: Side) -> tuple[str, ...]:
    """Return the headings of a column from top to bottom; the last one says whose numbers the column shows."""
    return (*leaf.headings, side) if table.layout.shows_paper else leaf.headings


def rows_of(table: Table) -> list[Row]:
    return [row for row in table.layout.rows if any(cell in table.cells for cell in cells_of(row).values())]


def sides(table: Table, leaf: Leaf) -> tuple[Side, ...]:
    """Return whose numbers a column shows: ours and the paper's, or only the paper's if the column has none of ours."""
    cells = [cells_of(row).get(leaf.group, "") for row in rows_of(table)]
    found = [table.numbers[cell, leaf.metric] for cell in cells if (cell, leaf.metric) in table.numbers]
    if not found:
        return ()
    if not (table.layout.has_paper or any(number.paper for number in found)):
        return ("ours",)
    return ("paper",) if all(number.status == "quoted" for number in found) else ("ours", "paper")


def _merge(body: list[list[Entry]], place: int) -> None:
    """Merge neighbouring cells in a column if their rows have equal texts up to and including this column."""
    first = 0
    for at in range(1, len(body) + 1):
        if at < len(body) and _texts(body[at], place) == _texts(body[first], place):
            body[at][place] = replace(body[at][place], rows=0)
            continue
        body[first][place] = replace(body[first][place], rows=at - first)
        first = at


def _texts(row: Sequence[Entry], place: int) -> list[str]:
    return [entry.text for entry in row[: place + 1]]


def best_numbers(table: Table) -> set[tuple[str, str, Side]]:
    """Return the numbers to print in bold: the best of at least two numbers, and all that equal it after rounding.

    Our best number is printed in bold only when all numbers compared with it have results for all seeds.
    """
    if not table.layout.bold.best:
        return set()
    best: set[tuple[str, str, Side]] = set()
    for numbers in _compared(table):
        ours = [number for number in numbers if number.status != "quoted"]
        finished = all(number.ours is not None and number.seeds == number.seeds_required for number in ours)
        if finished:
            best |= {(n.cell, n.metric, "ours") for n in _best([(n, n.ours) for n in ours if n.ours is not None])}
        best |= {(n.cell, n.metric, "paper") for n in _best([(n, n.paper.mean) for n in numbers if n.paper])}
    return best


def _compared(table: Table) -> Iterator[list[CellNumber]]:
    """Yield the groups of numbers that are compared with each other; the best of each group is printed in bold."""
    bold = table.layout.bold
    sets: dict[tuple[Any, ...], list[CellNumber]] = defaultdict(list)
    for leaf in table.layout.leaves():
        for row in rows_of(table) if "ours" in sides(table, leaf) else ():
            number = table.numbers.get((cells_of(row).get(leaf.group, ""), leaf.metric))
            if number is not None:
                of = None if bold.across_groups else leaf.group
                sets[leaf.metric, of, row.get(bold.within or "")].append(number)
    yield from sets.values()


def _best(numbers: list[tuple[CellNumber, float]]) -> list[CellNumber]:
    if len(numbers) < 2:
        return []
    metric = METRICS[numbers[0][0].metric]
    first = metric.text((max if metric.higher_is_better else min)(value for _, value in numbers))
    return [number for number, value in numbers if metric.text(value) == first]
