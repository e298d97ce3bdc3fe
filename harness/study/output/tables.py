"""Build the tables of a study from the results so far."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from harness.config.expansion.table_spec import TableSpec
from harness.reporting.build_table import build_table
from harness.reporting.formats.notes import describe_origin
from harness.reporting.layouts.protocol_tables import PreparedDatasets
from harness.reporting.layouts.table_layout import TableLayout, cells_by_group
from harness.reporting.requested import list_requested_cells
from harness.reporting.table import Table, select_cells
from harness.reporting.winners import resolve_best_baseline
from harness.study.report import SEVERAL_TABLES
from harness.study.resolved import ResolvedStudy
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results


@dataclass(frozen=True)
class BuiltTables:
    """The tables of a study by id, with the results that they were built from.

    Attributes:
        tables: the requested tables, and the tables that only figures need.
        of_findings: the tables that the papers' findings are judged by; they may have more seeds.

    """

    study: ResolvedStudy
    results: Results
    tables: dict[str, Table]
    of_findings: dict[str, Table]

    @property
    def requested(self) -> dict[str, Table]:
        return {table_id: self.tables[table_id] for table_id in self.study.tables}

    def describe_export(self) -> list[str]:
        """Return the first line of a report if the results come from an exported file; otherwise no line."""
        exported = [table for table in (*self.tables.values(), *self.of_findings.values()) if table.exported_commits]
        origin = describe_origin(*exported)
        return [origin] if origin else []

    def are_several(self, table_ids: Collection[str]) -> bool:
        """Return whether these include so many tables that the user has named that a summary replaces them."""
        return len(set(table_ids).intersection(self.study.request.tables)) >= SEVERAL_TABLES


def build_tables(
    resolved: ResolvedStudy, results: Results, prepared: PreparedDatasets, origin: str = ""
) -> dict[str, Table]:
    """Return the tables by id, with the numbers of all runs that have finished so far, compared with the paper."""
    table_specs = list_shown_specs(resolved, results)
    tables = {}
    for table_id, layout in resolved.layouts.items():
        table_spec = table_specs.get(table_id)
        shown = layout
        if table_spec and (table_spec.experiment.methods or table_spec.experiment.encoders):
            shown = _quote_other_cells(layout, table_spec)
        tables[table_id] = replace(build_table(shown, table_spec, results, resolved.profile, prepared), origin=origin)
    return tables


def _quote_other_cells(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return a layout that shows only the paper's numbers for the cells that are not run."""
    ours = {*table_spec.cell_ids, *layout.custom_rows}
    quoted = []
    for row in layout.rows:
        quoted += [cell_id for cell_id in cells_by_group(row).values() if cell_id not in ours]
    return replace(layout, quoted=tuple(quoted))


def list_shown_specs(resolved: ResolvedStudy, results: Results) -> dict[str, TableSpec]:
    """Return the table specs by id, omitting cells that were not requested and have no result."""
    shown = {table_spec.table_id: resolve_best_baseline(table_spec, results) for table_spec in resolved.table_specs}
    for table_id, table_spec in shown.items():
        cell_ids = list_requested_cells(table_spec)
        if len(cell_ids) < len(table_spec.cells):
            cell_ids += [
                cell_seed.cell_id
                for cell_seed in table_spec.cell_seeds
                if results.seed_state(cell_seed) in FINISHED_STATES
            ]
            shown[table_id] = table_spec.with_cells(cell_ids)
    return shown


def narrow_to_selected_cells(resolved: ResolvedStudy, tables: Mapping[str, Table]) -> Mapping[str, Table]:
    """Return the tables as the terminal shows them: with `--cell`, only the selected cells."""
    if not resolved.patterns:
        return tables
    selected = {
        table_spec.table_id: select_cells(tables[table_spec.table_id], table_spec.cell_ids)
        for table_spec in resolved.requested
        if table_spec.table_id in tables
    }
    return {table_id: table for table_id, table in selected.items() if table.numbers}
