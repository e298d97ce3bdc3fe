"""Choose which cells and seeds of a table are run and shown by default."""

from __future__ import annotations

from dataclasses import replace

from harness.config.expansion.expand import declared_cell_ids, expand_experiment
from harness.config.expansion.expanded_table import ExpandedTable
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.custom_rows import list_cells_of
from harness.config.experiment.definition import read_table
from harness.config.settings.profile import read_profile
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results
from harness.tracking.results_file import ResultsFile
from harness.tracking.run_index import list_keys, list_seeds

USUAL_SEEDS = 3  # the findings use this many seeds if available, even where the paper has only one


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


def restrict_to_requested(expansion: ExpandedTable) -> ExpandedTable:
    """Return a table with only the cells and seeds that a command should run."""
    replicates = tuple(one for one in expansion.replicates if one.evaluation_key not in expansion.only_shown)
    return replace(expansion, replicates=replicates).with_cells(list_requested_cells(expansion))


def choose_seeds(expansion: ExpandedTable, results: Results) -> ExpandedTable:
    """Return a table with its default seeds and the further seeds that it has results for, unless the user chose."""
    experiment = expansion.experiment
    if experiment.origin.has_chosen_seeds:
        return expansion
    expansion = limit_seeds(expansion, results)
    index = results.read_index(expansion.profile, expansion.name)
    if index is not None:
        return _add_further_seeds(expansion, len(list_seeds(index).union(expansion.seeds)), list_keys(index), results)
    # A file without indexes does not say which table has run a seed. A profile that saves on seeds welcomes them all.
    if isinstance(results, ResultsFile) and experiment.is_packaged and read_profile(expansion.profile).seeds:
        return _add_further_seeds(expansion, USUAL_SEEDS, set(results.keys()), results)
    return expansion


def _add_further_seeds(expansion: ExpandedTable, count: int, own: set[str], results: Results) -> ExpandedTable:
    """Add the seeds, up to `count` in all, that have ended with a run among the keys `own`.

    In a table of the papers, each cell gets only its finished seeds. Other cells may compete, so all get the same.
    """
    if count <= len(expansion.seeds):
        return expansion
    full = expand_experiment(replace(expansion.experiment, seed_count=count), expansion.profile)
    full = full.with_cells(expansion.cells)
    positions = []
    unfinished = set()
    for one in full.replicates:
        if one.position < len(expansion.seeds):
            continue
        if own.isdisjoint(one.keys) or results.seed_state(one) not in FINISHED_STATES:
            unfinished.add(one.evaluation_key)
        elif one.cell != UNTRAINED_CELL:
            positions.append(one.position)
    if not positions:
        return expansion
    full = full.with_first_seeds(max(positions) + 1)
    if expansion.experiment.is_packaged:
        finished = tuple(one for one in full.replicates if one.evaluation_key not in unfinished)
        return replace(expansion, seeds=full.seeds, replicates=finished)
    only_shown = expansion.only_shown | unfinished
    return replace(expansion, seeds=full.seeds, replicates=full.replicates, only_shown=only_shown)
