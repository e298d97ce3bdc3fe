"""Choose what the PDF report holds: the tables, rows, figures and claims of what was run."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.paper_figure import plan_paper_figure
from harness.reporting.figures.sweep_figure import plan_sweep_figure
from harness.reporting.layouts.figure_layout import FigureLayout
from harness.reporting.layouts.table_layout import BoldRule, cells_by_group
from harness.reporting.tables.table import Table, visible_rows


def choose_tables(tables: Iterable[Table], finished: Collection[str], are_named: bool) -> list[Table]:
    """Return the tables that were run, or, if the user has named them, all that have a result.

    Tables share runs, so making one fills a row or two of many others. An unfinished table therefore counts as run only
    if it has a result that no fuller table shows.
    """
    begun = [table for table in tables if _measure_fullness(table)]
    chosen, shown_keys = set(), set[str]()
    for table in sorted(begun, key=_measure_fullness, reverse=True):
        numbers = (*table.numbers.values(), *table.untrained.values())
        keys = {key for number in numbers for key in number.run_keys if key in finished}
        if are_named or keys - shown_keys or (keys and _measure_fullness(table) == 1):
            chosen.add(table.layout.table)
            shown_keys |= keys
    return [_drop_pending_rows(one) for one in begun if one.layout.table in chosen]


def _measure_fullness(table: Table) -> float:
    """Return the fraction of our numbers that have a result; a divergence is one."""
    expected = table.expected_numbers
    return sum(number.ours is not None or number.diverged > 0 for number in expected) / max(len(expected), 1)


def _drop_pending_rows(table: Table) -> Table:
    """Return a paper's table without the rows that nobody has run; failed and quoted rows stay."""
    pending = {one.cell for one in table.numbers.values() if one.status == "pending"}
    begun = {one.cell for one in table.expected_numbers if one.status != "pending"}
    rows = [set(cells_by_group(row).values()) for row in visible_rows(table)]
    dropped = [cells for cells in rows if cells & pending and not cells & begun]
    if not (dropped and table.layout.has_paper):
        return table
    kept = tuple(cell for cell in table.cells if not any(cell in cells for cells in dropped))
    caption = f"{table.layout.caption.removesuffix('.')}. Not run, and left out: {len(dropped)} of {len(rows)} rows"
    return replace(
        table,
        layout=replace(table.layout, caption=caption, bold=BoldRule(best=False)),
        cells=kept,
        numbers={place: number for place, number in table.numbers.items() if number.cell in kept},
    )


def choose_figures(
    layouts: Iterable[FigureLayout], tables: Mapping[str, Table], run: Sequence[Table], curves: CurveReader
) -> list[Drawing]:
    """Return the figures with results that belong to the tables `run`: those of the papers, and those of sweeps."""
    ids = {table.layout.table for table in run}
    of_papers = (plan_paper_figure(layout, tables, curves) for layout in layouts if ids & set(layout.table_ids()))
    return list(filter(None, (*of_papers, *map(plan_sweep_figure, run))))
