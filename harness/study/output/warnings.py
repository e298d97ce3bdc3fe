"""Collect the warnings about a report's tables. A report of several tables writes them to a file."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from harness.core.files import write_atomically
from harness.core.formulas import to_plain_text
from harness.core.paths import display_path
from harness.core.text import escape_controls, pluralize
from harness.planning.site import check_tables_writable
from harness.reporting.findings import Judgement
from harness.reporting.formats.notes import CHANGED_CODE, list_warnings
from harness.reporting.table import Table

WARNINGS_FILE = "warnings.txt"
_WARNING_START = "Warning ({}): "  # with the name of a table


def warn_of_table(table: Table, of_cells: Collection[str] = ()) -> list[str]:
    start = _WARNING_START.format(table.layout.name)
    return [start + to_plain_text(warning) for warning in list_warnings(table, of_cells)]


def warn_of_findings(
    judgements: Sequence[Judgement], of_findings: Mapping[str, Table], printed: Mapping[str, Table]
) -> list[str]:
    """Return the warnings about the findings' cells, except for those that the `printed` tables have given."""
    cells_by_table = defaultdict[str, set[str]](set)
    for judgement in judgements:
        if judgement.seeds:
            for table_id, cell_id in judgement.finding.places:
                cells_by_table[table_id].add(cell_id)
    warnings = []
    for table_id, cell_ids in cells_by_table.items():
        table = of_findings.get(table_id)
        if table is None:
            continue
        unwarned = [cell_id for cell_id in cell_ids if not _has_same_warnings(cell_id, table, printed.get(table_id))]
        if unwarned:
            warnings += warn_of_table(table, unwarned)
    return warnings


def _has_same_warnings(cell_id: str, table: Table, printed: Table | None) -> bool:
    """Return whether the printed table says as much about a cell. The findings may use more seeds than that table."""
    return printed is not None and list_warnings(table, [cell_id]) == list_warnings(printed, [cell_id])


def read_other_warnings(folder: Path, checked: Collection[str]) -> list[str]:
    """Return the warnings that earlier reports have left in a folder about other tables than the `checked` ones."""
    path = folder / WARNINGS_FILE
    lines = path.read_text(errors="replace").splitlines() if path.is_file() else []
    return [line for line in lines if not line.startswith(tuple(map(_WARNING_START.format, checked)))]


def write_warnings(warnings: Sequence[str], folder: Path, kept: Sequence[str] = ()) -> list[str]:
    """Write warnings to a file, and return the lines to print instead. Warnings about changed code are among them."""
    path = folder / WARNINGS_FILE
    lines = dict.fromkeys([*map(escape_controls, warnings), *kept])
    if lines:
        check_tables_writable(folder)
        write_atomically(path, "".join(f"{line}\n" for line in lines).encode())
    else:
        path.unlink(missing_ok=True)
    if not warnings:
        return []
    urgent = [line for line in warnings if CHANGED_CODE in line]
    return [*urgent, f"{pluralize(len(warnings), 'warning')}: {display_path(path)}"]
