"""Arrange a table in rows and columns of text, from which Markdown and LaTeX are rendered."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from harness.reporting.layouts.table_layout import cells_of
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.number_text import ours_text, paper_text
from harness.reporting.tables.row_labels import labels
from harness.reporting.tables.table import Table, heading, rows_of, sides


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
