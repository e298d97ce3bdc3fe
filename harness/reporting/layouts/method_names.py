"""Name the method of each cell, for the `method` column of `harness.results`."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.labels import METHOD_COLUMN, METHOD_TITLES, UNTRAINED_TITLE
from harness.reporting.layouts.adapted_layout import adapt_papers_layout
from harness.reporting.layouts.table_layout import read_table_layout

if TYPE_CHECKING:
    import pandas as pd


def insert_method_column(table_specs: Iterable[TableSpec], frame: pd.DataFrame) -> None:
    """Insert the method of each row after the columns `cell` and `seed`."""
    methods = {table_spec.name: _name_methods(table_spec) for table_spec in table_specs}
    places = zip(frame["experiment"], frame["cell"], strict=True)
    frame.insert(2, METHOD_COLUMN, [methods[experiment][cell] for experiment, cell in places])


def _name_methods(table_spec: TableSpec) -> dict[str, str]:
    """Return each cell's entry in the Method column of its table.

    A paper's table may lack this column, as Table 16 does. The method of a cell is then named after its recipe.
    """
    experiment = table_spec.experiment
    in_paper = _read_method_column(table_spec) if experiment.table else {}
    methods = {}
    for cell in table_spec.cells:
        declared = cell.declared
        family = declared.recipe.partition("_")[0]
        if cell.is_untrained_baseline:
            methods[cell.id] = experiment.display.labels.get(UNTRAINED_CELL, UNTRAINED_TITLE)
        elif declared.custom:
            methods[cell.id] = declared.custom.label
        elif cell.row in in_paper:
            methods[cell.id] = in_paper[cell.row]
        elif experiment.table and family in METHOD_TITLES and not (declared.method or declared.imported):
            methods[cell.id] = METHOD_TITLES[family]
        else:
            methods[cell.id] = str(cell.labels.columns[METHOD_COLUMN])
    return methods


def _read_method_column(table_spec: TableSpec) -> dict[str, str]:
    """Return the entries of the Method column of a paper's table, by cell."""
    layout = adapt_papers_layout(table_spec) or read_table_layout(table_spec.experiment.table)
    columns = {title: column for column, title in layout.columns.items()}
    column = columns.get("Method") or columns.get("Model", "")
    return {cell_id: str(row[column]) for cell_id, (row, _) in layout.locate_cells().items() if row.get(column)}
