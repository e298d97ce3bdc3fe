"""Choose which cells and seeds of a table are run and shown by default."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from harness.config.cells import UNTRAINED_CELL
from harness.config.custom_rows import list_cells_of
from harness.config.expand import declared_cell_ids, expand_experiment
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import read_table
from harness.config.profile import read_profile
from harness.tracking.records import FINISHED_STATES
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


def add_finished_seeds(expansion: ExpandedTable, count: int, results: Results, own: Iterable[str]) -> ExpandedTable:
    """Add the following seeds, up to `count` in all, that have finished for every cell. This never adds work.

    A seed that has finished for only some cells is added to the cells whose evaluation is among the keys `own`.
    """
    if count <= len(expansion.seeds):
        return expansion
    full = expand_experiment(replace(expansion.experiment, seed_count=count), expansion.profile)
    candidates = full.with_cells(expansion.cells).replicates
    further = [one for one in candidates if one.position >= len(expansion.seeds)]
    unfinished = {one.evaluation_key for one in further if results.seed_state(one) not in FINISHED_STATES}
    requested = list_requested_cells(expansion)
    incomplete = [one.position for one in further if one.cell in requested and one.evaluation_key in unfinished]
    complete = min(incomplete, default=count)
    single = set(own) - unfinished
    kept = [one for one in candidates if one.position < complete or one.evaluation_key in single]
    last = max((one.position for one in kept if one.cell != UNTRAINED_CELL), default=0)
    if last < len(expansion.seeds):
        return expansion
    return replace(expansion, seeds=full.seeds, replicates=tuple(kept)).with_first_seeds(last + 1)
