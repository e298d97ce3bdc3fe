"""Help a reader to compare own rows with BYOL's: find their few results in a wide table, or get BYOL's numbers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from harness.reporting.layouts.own_rows_layout import OwnRowsLayout
from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.tables.number_text import format_our_number, format_paper_number
from harness.reporting.tables.table import Table


def describe_own_numbers(table: Table) -> Iterator[str]:
    """Yield the results of unfinished own rows beside BYOL's published ones, if the protocol is the paper's."""
    layout = table.layout
    if not isinstance(layout, OwnRowsLayout) or not layout.metrics_in_footer:
        return
    for row in layout.rows:
        cells = {group: cell for group, cell in cells_by_group(row).items() if cell in layout.own_cells}
        results = []
        for group, cell in cells.items():
            (metric,) = layout.group_metrics(group)
            ours, byol = table.numbers[cell, metric], table.numbers[layout.own_cells[cell].repeats, metric]
            if ours.ours is not None and ours.at_paper_scale and not ours.stand_in:
                published = f"BYOL in the paper: {format_paper_number(byol)}"
                results.append(f"{layout.groups[group].title} {format_our_number(ours)} ({published})")
        if 0 < len(results) < len(cells):
            yield f"{layout.row_name(row)}: {', '.join(results)}"


def advise_on_comparison(tables: Sequence[Table]) -> str:
    """Say how to get BYOL's numbers for tables in which a method has only those of another scale beside it."""
    lacking = {
        layout.paper_table: table
        for table in tables
        if table.scale_note and isinstance(layout := table.layout, OwnRowsLayout)
        if any(cell.method and cell.repeats in layout.quoted for cell in layout.own_cells.values())
    }
    if not lacking:
        return ""
    profile = tables[0].profile
    seeds = next((f" --seeds {table.fewer_seeds[0]}" for table in lacking.values() if table.fewer_seeds), "")
    return (
        f"the paper's numbers are not at the scale of the profile {profile}; to see BYOL's at this scale beside yours, "
        f"run `harness run {' '.join(lacking)} --profile {profile}{seeds}`, and then this command again"
    )
