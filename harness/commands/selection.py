"""Find the tables, figures and cells that the user has named."""

from __future__ import annotations

import fnmatch
from collections.abc import Sequence
from dataclasses import dataclass

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.config.own_rows import OWN_INFIX, own_table_ids
from harness.config.sweep_file import sweep_names
from harness.config.sweep_table import table_and_sweep_names
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.planning.site import read_site
from harness.planning.stopped_trainings import drop_outdated_stops
from harness.reporting.layouts.figure_yaml import figure_ids, own_figure_ids, read_figure_layout
from harness.reporting.layouts.table_yaml import table_layout_ids


@dataclass(frozen=True)
class TableSelection:
    """The ids of the requested tables and figures, without repetitions, in the order in which the user named them.

    everything: whether all tables and figures were requested; if so, an HTML page that shows them is written too.
    """

    tables: tuple[str, ...]
    figures: tuple[str, ...]
    everything: bool = False


def parse_table_names(names: Sequence[str]) -> TableSelection:
    """Find out which tables and figures the user requested.

    `table5b` and `5b` name the same table, and `table14` names all parts of Table 14. `tables`, or no name at all,
    means all tables and figures of the papers. The name of a sweep stands for the sweep's table.
    `no-table9` leaves out Table 9, and every figure that draws its cells. A table with own rows brings its figures.
    """
    tables: list[str] = []
    figures: list[str] = []
    sweeps, own_tables = sweep_names(), own_table_ids()
    exclusions = [name for name in names if name.startswith("no-") and name not in sweeps]
    names = [name for name in names if name not in exclusions] or ["tables"]
    for name in names:
        if name in ("tables", "figures"):
            tables += table_layout_ids() if name == "tables" else []
            figures += figure_ids()
        elif name in sweeps:
            tables.append(name)
        elif name.removeprefix("table") in own_tables:
            tables.append(name.removeprefix("table"))
            figures += own_figure_ids(tables[-1:])
        elif OWN_INFIX in name and name.removeprefix("figure") in own_figure_ids(own_tables):
            figures.append(name.removeprefix("figure"))
        elif name.startswith("figure"):
            figures += _matching_ids(name.removeprefix("figure"), figure_ids(), "figure")
        else:
            tables += _matching_ids(name.removeprefix("table"), table_layout_ids(), "table")
    for name in exclusions:
        left_out = _matching_ids(name.removeprefix("no-").removeprefix("table"), table_layout_ids(), "table")
        tables = [table for table in tables if table not in left_out]
        figures = [
            figure
            for figure in figures
            if not any(cell.table in left_out for cell in read_figure_layout(figure)[0].cell_references())
        ]
    everything = "tables" in names and not exclusions
    return TableSelection(tuple(dict.fromkeys(tables)), tuple(dict.fromkeys(figures)), everything)


def _matching_ids(name: str, known: Sequence[str], noun: str) -> list[str]:
    parts = [known_id for known_id in known if known_id == name or (known_id[:-1] == name and known_id[-1].isalpha())]
    if not parts:
        full_names = [f"table{known_id}" for known_id in (*table_layout_ids(), *own_table_ids())] + [
            f"figure{known_id}" for known_id in figure_ids()
        ]
        raise ConfigError(
            unknown_name_message(name, known, noun, also=["tables", "figures", *full_names, *sweep_names()])
        )
    return parts


def expand_tables(selection: TableSelection, profile: str, seeds: int | None) -> list[ExpandedTable]:
    """Return the runs of the requested tables, and of all cells in other tables that the requested figures show.

    Tables for which no runs are declared are left out.
    """
    known = table_and_sweep_names()
    expansions = {table: expand_table(table, profile, seeds) for table in selection.tables if table in known}
    for figure in selection.figures:
        references = [
            reference
            for reference in read_figure_layout(figure)[0].cell_references()
            if reference.table in known and reference.table not in selection.tables
        ]
        for table in dict.fromkeys(reference.table for reference in references):
            cells = {reference.cell for reference in references if reference.table == table}
            before = expansions[table].cells if table in expansions else ()
            expansions[table] = expand_table(table, profile, seeds).with_cells(cells.union(before))
    return [
        drop_outdated_stops(expansion, read_site().runs) if expansion.is_sweep else expansion
        for expansion in expansions.values()
    ]


def filter_cells(expansions: Sequence[ExpandedTable], patterns: Sequence[str]) -> list[ExpandedTable]:
    """Return the tables with only those cells whose names match one of the patterns; without patterns, keep all cells.

    The patterns may contain wildcards as in a shell. Of a table with own rows, only these rows are kept.
    """
    expansions = [one.with_cells(one.own_cells) if one.own_cells else one for one in expansions]
    if not patterns:
        return list(expansions)
    known = dict.fromkeys(cell for expansion in expansions for cell in expansion.cells)
    if not known:
        raise ConfigError("--cell: no runs are declared for the requested names, so there are no cells to choose from")
    kept: set[str] = set()
    for pattern in patterns:
        if not (matches := fnmatch.filter(known, pattern)):
            raise ConfigError(f"--cell: {unknown_name_message(pattern, known, 'cell')}")
        kept.update(matches)
    return [filtered for expansion in expansions if (filtered := expansion.with_cells(kept)).cells]
