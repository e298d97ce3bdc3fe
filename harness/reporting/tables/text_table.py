"""Arrange a table in rows and columns of text, from which Markdown and LaTeX are rendered."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.row_labels import format_row_labels
from harness.reporting.tables.table import Table, column_headings, column_sides, format_entry, visible_rows


@dataclass(frozen=True)
class TextCell:
    """The text of one cell.

    `rows` is the number of rows that the cell spans, or 0 if a cell above it spans this row too.
    """

    text: str
    bold: bool = False
    rows: int = 1


@dataclass(frozen=True)
class TextTable:
    """A table arranged in rows and columns of text.

    Attributes:
        labels: the headings of the columns with labels.
        headings: the headings of each column of numbers, from top to bottom.
        body: the rows; each has first its labels and then its numbers.

    """

    labels: tuple[str, ...]
    headings: tuple[tuple[str, ...], ...]
    body: tuple[tuple[TextCell, ...], ...]


def build_text_table(table: Table) -> TextTable:
    layout, best = table.layout, best_numbers(table)
    columns = [(column, side) for column in layout.number_columns() for side in column_sides(table, column)]
    body = []
    for row in visible_rows(table):
        cells = [TextCell(text) for text in format_row_labels(table, row)]
        for column, side in columns:
            entry = (cells_by_group(row).get(column.group, ""), column.metric, side)
            cells.append(TextCell(format_entry(table, *entry), entry in best))
        body.append(cells)
    for place in reversed([list(layout.columns).index(name) for name in layout.merged]):
        _merge_equal_labels(body, place)
    headings = tuple(column_headings(table, column, side) for column, side in columns)
    return TextTable(tuple(layout.columns.values()), headings, tuple(map(tuple, body)))


def _merge_equal_labels(body: list[list[TextCell]], column: int) -> None:
    """Merge neighbouring cells in a column if their rows have equal texts up to and including this column."""
    first = 0
    for row in range(1, len(body) + 1):
        if row < len(body) and _texts(body[row], column) == _texts(body[first], column):
            body[row][column] = replace(body[row][column], rows=0)
            continue
        body[first][column] = replace(body[first][column], rows=row - first)
        first = row


def _texts(row: Sequence[TextCell], column: int) -> list[str]:
    return [cell.text for cell in row[: column + 1]]
