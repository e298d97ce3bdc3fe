"""Format the labels of a row, which also show where the profile uses other settings than the paper."""

from __future__ import annotations

from typing import Any

from harness.reporting.layouts.table_layout import LabelValue, Row, cells_by_group
from harness.reporting.tables.table import Table

REPLACED_MARK = "◊"


def format_label(value: LabelValue) -> str:
    """Return a label as text: a check mark for True, and an empty text for False or None."""
    if isinstance(value, bool):
        return "✓" if value else ""
    return "" if value is None else str(value)


def format_row_labels(table: Table, row: Row) -> tuple[str, ...]:
    """Return the labels of a row.

    If this profile uses another value X than the paper, `(here X)` is added to the label.

    If the profile changed a setting that no column shows, the mark ◊ is added to the first label of the row. If
    rows share that label, the mark follows the row's own name instead, so that it does not split their group.
    """
    labels = {column: _label(table, row, column) for column in table.layout.columns}
    if any(replacements_without_column(table, cell) for cell in cells_by_group(row).values()):
        own = (column for column in labels if column not in table.layout.merged and isinstance(row.get(column), str))
        marked = next(own if table.layout.merged else iter(labels), next(iter(labels)))
        labels[marked] = f"{labels[marked]} {REPLACED_MARK}".strip()
    return tuple(labels.values())


def replacements_without_column(table: Table, cell: str) -> list[tuple[str, str]]:
    """Return the new values of those settings that the profile changed, and that the cell's row does not show."""
    shown = {path.partition("[")[0] for path in table.layout.shown_settings(cell).values()}
    return [
        (replaced.setting, _format_value(replaced.here))
        for replaced in table.replaced.get(cell, ())
        if replaced.setting not in shown
    ]


def all_replacements(table: Table, cell: str) -> list[tuple[str, str]]:
    """Return a cell's settings that the profile changed, with their new values, for outputs without row labels."""
    settings = table.layout.settings.items()
    used = [
        (setting, _format_value(table.used_values[cell, column]))
        for column, setting in settings
        if (cell, column) in table.used_values
    ]
    return used + replacements_without_column(table, cell)


def _label(table: Table, row: Row, column: str) -> str:
    value = row.get(column)
    assert not isinstance(value, dict), "`cells` is no column"
    used = [
        _format_value(table.used_values.get((cell, column), value))
        for cell in cells_by_group(row).values()
        if cell in table.cells and cell not in table.layout.quoted
    ]
    return (
        format_label(value)
        if set(used) <= {_format_value(value)}
        else f"{format_label(value)} (here {', '.join(dict.fromkeys(used))})"
    )


def _format_value(value: Any) -> str:
    return f"{value:.4g}" if isinstance(value, float) else str(value)
