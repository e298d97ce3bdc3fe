"""Choose which cells and seeds of a table are run and shown by default."""

from __future__ import annotations

from dataclasses import replace

from harness.config.expansion.expand import declared_cell_ids, expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL
from harness.config.experiment.custom_rows import list_cells_of
from harness.config.experiment.definition import read_table
from harness.config.settings.profile import read_profile
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results
from harness.tracking.results_file import ResultsFile
from harness.tracking.run_index import list_keys, list_seeds

USUAL_SEEDS = 3  # the findings use this many seeds if available, even where the paper has only one


def list_requested_cells(table_spec: TableSpec) -> list[str]:
    """Return all cells or, if the user added methods or encoders to a paper's table, only the cells of these rows."""
    experiment = table_spec.experiment
    cells = table_spec.declared
    if not (experiment.table and (experiment.methods or experiment.encoders)):
        return list(table_spec.cells)
    papers = {*declared_cell_ids(experiment.table), UNTRAINED_CELL}
    named = set()
    for method in experiment.methods:
        named.update(list_cells_of(method, cells.values()))
    return [name for name in table_spec.cells if name in named or cells[name].row not in papers]


def limit_seeds(table_spec: TableSpec, results: Results) -> TableSpec:
    """Limit a paper's table to the profile's number of seeds, plus further seeds that have already been run.

    This also holds for a table that is changed or swept, unless the user has chosen the seeds.
    """
    experiment = table_spec.experiment
    if not experiment.table or experiment.seed_count or experiment.seeds != read_table(experiment.table).seeds:
        return table_spec
    count = read_profile(table_spec.profile).seeds or len(table_spec.seeds)
    return keep_finished_seeds(table_spec, count, results)


def keep_finished_seeds(table_spec: TableSpec, count: int, results: Results) -> TableSpec:
    """Keep the first `count` seeds, plus the following seeds that have been run for every cell."""
    requested = table_spec.with_cells(list_requested_cells(table_spec))
    while count < len(table_spec.seeds):
        states = [results.seed_state(one) for one in requested.cell_seeds if one.position == count]
        if not states or "pending" in states:
            break
        count += 1
    return table_spec.with_first_seeds(count)


def restrict_to_requested(table_spec: TableSpec) -> TableSpec:
    """Return a table with only the cells and seeds that a command should run."""
    cell_seeds = tuple(one for one in table_spec.cell_seeds if one.evaluation_key not in table_spec.only_shown)
    return replace(table_spec, cell_seeds=cell_seeds).with_cells(list_requested_cells(table_spec))


def choose_seeds(table_spec: TableSpec, results: Results) -> TableSpec:
    """Return a table with its default seeds and the further seeds that it has results for, unless the user chose."""
    experiment = table_spec.experiment
    if experiment.origin.has_chosen_seeds:
        return table_spec
    table_spec = limit_seeds(table_spec, results)
    index = results.read_index(table_spec.profile, table_spec.name)
    if index is not None:
        return _add_further_seeds(table_spec, len(list_seeds(index).union(table_spec.seeds)), list_keys(index), results)
    # A file without indexes does not say which table has run a seed. A profile that saves on seeds welcomes them all.
    if isinstance(results, ResultsFile) and experiment.is_packaged and read_profile(table_spec.profile).seeds:
        return _add_further_seeds(table_spec, USUAL_SEEDS, set(results.keys()), results)
    return table_spec


def _add_further_seeds(table_spec: TableSpec, count: int, own: set[str], results: Results) -> TableSpec:
    """Add the seeds, up to `count` in all, that have ended with a run among the keys `own`.

    In a table of the papers, each cell gets only its finished seeds. Other cells may compete, so all get the same.
    """
    if count <= len(table_spec.seeds):
        return table_spec
    full = expand_experiment(replace(table_spec.experiment, seed_count=count), table_spec.profile)
    full = full.with_cells(table_spec.cells)
    positions = []
    unfinished = set()
    for one in full.cell_seeds:
        if one.position < len(table_spec.seeds):
            continue
        if own.isdisjoint(one.keys) or results.seed_state(one) not in FINISHED_STATES:
            unfinished.add(one.evaluation_key)
        elif one.cell != UNTRAINED_CELL:
            positions.append(one.position)
    if not positions:
        return table_spec
    full = full.with_first_seeds(max(positions) + 1)
    if table_spec.experiment.is_packaged:
        finished = tuple(one for one in full.cell_seeds if one.evaluation_key not in unfinished)
        return replace(table_spec, seeds=full.seeds, cell_seeds=finished)
    only_shown = table_spec.only_shown | unfinished
    return replace(table_spec, seeds=full.seeds, cell_seeds=full.cell_seeds, only_shown=only_shown)
