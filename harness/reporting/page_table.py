"""Arrange the headings and rows of a table for the template of the HTML page."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from harness.reporting.text_table import (
    MISSING_TEXT,
    POWER_OF_TEN,
    Column,
    Side,
    list_label_columns,
    list_number_columns,
    split_at_point,
)

MAX_INDENT = 3  # page.css has a class for each indent up to this one
_RAISED = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹")


def typeset_powers(text: str) -> str:
    """Write 1.95e-05 as 1.95×10⁻⁵; the exponent is plain text, so that it survives copying and the page's dialogs."""
    return POWER_OF_TEN.sub(lambda power: f"{power[1]}\u00d710{str(int(power[2])).translate(_RAISED)}", text)


@dataclass(frozen=True)
class HtmlHeading:
    """A heading cell of a table, with the number of columns and rows that it spans."""

    text: str
    columns: int = 1
    rows: int = 1


def html_header_rows(table: Table) -> list[list[HtmlHeading]]:
    """Return the header rows of a table from top to bottom.

    The columns with labels come first, and their headings span all header rows. The last header row says which columns
    contain our numbers and which the paper's.
    """
    paths = [column.headings for column in list_number_columns(table)]
    levels = []
    for depth in range(len(paths[0])):
        shared = groupby(path[: depth + 1] for path in paths)
        levels.append([HtmlHeading(above[-1], columns=len(list(same))) for above, same in shared])
    labels = [HtmlHeading(column.headings[0], rows=len(levels)) for column in list_label_columns(table)]
    levels[0] = labels + levels[0]
    return levels


@dataclass(frozen=True)
class HtmlCell:
    """A cell of a table on the page, which shows either our number or the paper's.

    `column` is the heading that our number and the paper's have in common. `first` is true for the leftmost cell below
    this heading; this cell also shows the state of our number. `indent` is the number of digits by which the number
    moves to the right, so that the decimal points of a column stand below each other.
    """

    number: CellNumber
    side: Side
    text: str
    first: bool
    best: bool
    column: str
    indent: int


@dataclass(frozen=True)
class HtmlRow:
    """A row of a table on the page: its name, its labels, and its numbers; None stands for an empty cell."""

    name: str
    labels: tuple[str, ...]
    cells: tuple[HtmlCell | None, ...]


def html_body_rows(table: Table) -> Iterator[HtmlRow]:
    labels = list_label_columns(table)
    columns = []
    for _, neighbours in groupby(list_number_columns(table), key=lambda column: (column.group, column.metric)):
        sides = list(neighbours)
        columns += [_list_cells(table, column, sides[0]) for column in sides]
    for place, row in enumerate(table.rows):
        texts = tuple(column.entries[place].text for column in labels)
        yield HtmlRow(table.layout.row_name(row), texts, tuple(cells[place] for cells in columns))


def _list_cells(table: Table, column: Column, first: Column) -> list[HtmlCell | None]:
    """Return the cells of a column; `first` is the leftmost one of the same group and metric."""
    shared = {(one.group, one.metric): one.headings for one in table.layout.number_columns()}
    heading = ", ".join(shared[column.group, column.metric])
    widest = max(_count_whole_digits(entry.text) for entry in column.entries)
    cells: list[HtmlCell | None] = []
    for entry in column.entries:
        if entry.number is None:
            cells.append(None)
        else:
            indent = min(widest - _count_whole_digits(entry.text), MAX_INDENT)
            cells.append(HtmlCell(entry.number, column.side, entry.text, column is first, entry.bold, heading, indent))
    return cells


def _count_whole_digits(text: str) -> int:
    """Return how many characters stand before the decimal point of a printed number."""
    return 1 if text.startswith(MISSING_TEXT) else len(split_at_point(text)[0])
