"""Arrange the headings and rows of a table for the template of the HTML page."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import TYPE_CHECKING

from harness.reporting.layouts.table_layout import cells_of
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.row_labels import labels
from harness.reporting.tables.table import Side, Table, heading, rows_of, sides

if TYPE_CHECKING:
    pass


@dataclass(frozen=True)
class Heading:
    """A heading cell of a table, with the number of columns and rows that it spans."""

    text: str
    columns: int = 1
    rows: int = 1


def headings(table: Table) -> list[list[Heading]]:
    """Return the header rows of a table from top to bottom.

    The columns with labels come first, and their headings span all header rows. The last header row says which columns
    contain our numbers and which the paper's.
    """
    paths = [heading(table, leaf, side) for leaf in table.layout.leaves() for side in sides(table, leaf)]
    levels = [
        [Heading(above[-1], columns=len(list(same))) for above, same in groupby(path[: depth + 1] for path in paths)]
        for depth in range(len(paths[0]))
    ]
    levels[0] = [Heading(title, rows=len(levels)) for title in table.layout.columns.values()] + levels[0]
    return levels


@dataclass(frozen=True)
class Part:
    """A cell of a table on the page, which shows either our number or the paper's.

    `column` is the heading that our number and the paper's have in common. `first` is true for the leftmost cell below
    this heading; this cell also shows the state of our number.
    """

    number: CellNumber
    side: Side
    first: bool
    best: bool
    column: str


@dataclass(frozen=True)
class PageRow:
    """A row of a table on the page: its name, its labels, and its numbers; None stands for an empty cell."""

    name: str
    labels: tuple[str, ...]
    parts: tuple[Part | None, ...]


def rows(table: Table) -> Iterator[PageRow]:
    best = best_numbers(table)
    places = [(leaf, shown) for leaf in table.layout.leaves() if (shown := sides(table, leaf))]
    for row in rows_of(table):
        cells = cells_of(row)
        parts: list[Part | None] = []
        for leaf, shown in places:
            number = table.numbers.get((cells.get(leaf.group, ""), leaf.metric))
            column = ", ".join(leaf.headings)
            for side in shown:
                is_best = number is not None and (number.cell, number.metric, side) in best
                parts.append(Part(number, side, side == shown[0], is_best, column) if number else None)
        yield PageRow(table.layout.name_of(row), labels(table, row), tuple(parts))
