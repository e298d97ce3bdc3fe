"""Arrange the headings and rows of a table for the template of the HTML page."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.number_text import (
    MISSING_TEXT,
    POWER_OF_TEN,
    split_at_point,
)
from harness.reporting.tables.row_labels import format_row_labels
from harness.reporting.tables.table import Side, Table, column_headings, column_sides, format_entry, visible_rows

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
    paths = [
        column_headings(table, column, side)
        for column in table.layout.number_columns()
        for side in column_sides(table, column)
    ]
    levels = [
        [
            HtmlHeading(above[-1], columns=len(list(same)))
            for above, same in groupby(path[: depth + 1] for path in paths)
        ]
        for depth in range(len(paths[0]))
    ]
    levels[0] = [HtmlHeading(title, rows=len(levels)) for title in table.layout.columns.values()] + levels[0]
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
    best = best_numbers(table)
    columns = [
        (column, shown_sides)
        for column in table.layout.number_columns()
        if (shown_sides := column_sides(table, column))
    ]
    rows = visible_rows(table)
    widest = {
        (column, side): max(
            _count_whole_digits(format_entry(table, cells_by_group(row).get(column.group, ""), column.metric, side))
            for row in rows
        )
        for column, shown_sides in columns
        for side in shown_sides
    }
    for row in rows:
        cells = cells_by_group(row)
        html_cells: list[HtmlCell | None] = []
        for column, shown_sides in columns:
            number = table.numbers.get((cells.get(column.group, ""), column.metric))
            heading_text = ", ".join(column.headings)
            for side in shown_sides:
                entry = (cells.get(column.group, ""), column.metric, side)
                text, is_first = format_entry(table, *entry), side == shown_sides[0]
                indent = min(widest[column, side] - _count_whole_digits(text), MAX_INDENT)
                html_cells.append(
                    HtmlCell(number, side, text, is_first, entry in best, heading_text, indent) if number else None
                )
        yield HtmlRow(table.layout.row_name(row), format_row_labels(table, row), tuple(html_cells))


def _count_whole_digits(text: str) -> int:
    """Return how many characters stand before the decimal point of a printed number."""
    return 1 if text.startswith(MISSING_TEXT) else len(split_at_point(text)[0])
