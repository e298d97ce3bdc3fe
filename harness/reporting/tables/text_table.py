"""Arrange a table in columns of text, which Markdown and LaTeX render."""

from __future__ import annotations

from dataclasses import dataclass

from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.row_labels import format_row_labels
from harness.reporting.tables.table import Table, column_headings, column_sides, format_entry, visible_rows


@dataclass(frozen=True)
class Entry:
    """The text of one row in one column; a label is `repeated` if the table prints it only in a row above."""

    text: str
    bold: bool = False
    repeated: bool = False


@dataclass(frozen=True)
class Column:
    """A column with its headings from top to bottom; one of labels has neither a group nor a metric."""

    headings: tuple[str, ...]
    entries: list[Entry]
    group: str = ""
    metric: str = ""


def list_label_columns(table: Table) -> list[Column]:
    rows = [format_row_labels(table, row) for row in visible_rows(table)]
    columns = []
    for place, (name, title) in enumerate(table.layout.columns.items()):
        entries = []
        above = None
        for labels in rows:
            up_to_here = labels[: place + 1]
            entries.append(Entry(labels[place], repeated=name in table.layout.merged and up_to_here == above))
            above = up_to_here
        columns.append(Column((title,), entries))
    return columns


def list_number_columns(table: Table) -> list[Column]:
    best = best_numbers(table)
    columns = []
    for column in table.layout.number_columns():
        for side in column_sides(table, column):
            entries = []
            for row in visible_rows(table):
                place = (cells_by_group(row).get(column.group, ""), column.metric, side)
                entries.append(Entry(format_entry(table, *place), bold=place in best))
            columns.append(Column(column_headings(table, column, side), entries, column.group, column.metric))
    return columns
