"""Choose which cells and seeds of a paper's table are run and shown by default."""

from __future__ import annotations

from harness.config.cells import UNTRAINED_CELL
from harness.config.custom_rows import list_cells_of
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import read_table
from harness.config.profile import read_profile
from harness.tracking.results import Results


def list_requested_cells(expansion: ExpandedTable) -> list[str]:
    """Return all cells or, if the user added methods or encoders to a paper's table, only the cells of these rows."""
    experiment = expansion.experiment
    cells = expansion.declared
    if not (experiment.table and (experiment.methods or experiment.encoders)):
        return list(expansion.cells)
    papers = {*declared_cell_ids(experiment.table), UNTRAINED_CELL}
    named = set()
    for method in experiment.methods:
        named.update(list_cells_of(method, cells.values()))
    return [name for name in expansion.cells if name in named or cells[name].row not in papers]


def limit_seeds(expansion: ExpandedTable, results: Results) -> ExpandedTable:
    """Limit a paper's table to the profile's number of seeds, plus further seeds that have already been run.

    This also holds for a table that is changed or swept, unless the user has chosen the seeds.
    """
    experiment = expansion.experiment
    if not experiment.table or experiment.seed_count or experiment.seeds != read_table(experiment.table).seeds:
        return expansion
    count = read_profile(expansion.profile).seeds or len(expansion.seeds)
    return keep_finished_seeds(expansion, count, results)


def keep_finished_seeds(expansion: ExpandedTable, count: int, results: Results) -> ExpandedTable:
    """Keep the first `count` seeds, plus the following seeds that have been run for every cell."""
    requested = expansion.with_cells(list_requested_cells(expansion))
    while count < len(expansion.seeds):
        states = [results.seed_state(one) for one in requested.replicates if one.position == count]
        if not states or "pending" in states:
            break
        count += 1
    return expansion.with_first_seeds(count)
