"""Make changed copies of tables and table specs, to see what one fact adds to an output."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from harness.config.expansion.cell import CellSeed
from harness.config.expansion.table_spec import TableSpec
from harness.reporting.table import Table


def change_cells(table: Table, cell_ids: Iterable[str], **changes: Any) -> Table:
    changed = {cell_id: replace(table.cells[cell_id], **changes) for cell_id in cell_ids}
    return replace(table, cells={**table.cells, **changed})


def change_seeds(table_spec: TableSpec, change: Callable[[CellSeed], CellSeed]) -> TableSpec:
    cells = tuple(replace(cell, seeds=tuple(map(change, cell.seeds))) for cell in table_spec.cells)
    return replace(table_spec, cells=cells)


def keep_only(table_spec: TableSpec, *cell_seeds: CellSeed) -> TableSpec:
    """Return a table spec whose first cell has these seeds, and which has no other cell."""
    return replace(table_spec, cells=(replace(table_spec.cells[0], seeds=cell_seeds),))
