"""Format the labels of a row, which also show where the profile uses other settings than the paper."""

from __future__ import annotations

from typing import Any

from harness.reporting.layouts.table_layout import LabelValue, Row, cells_of
from harness.reporting.tables.table import Table

REPLACED = "◊"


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
