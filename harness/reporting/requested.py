"""Choose which cells and seeds of a table are run and shown."""

from harness.config.expansion.expand import declared_cell_ids, expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import UNTRAINED_CELL, is_before_training
from harness.config.experiment.custom_rows import list_cells_of
from harness.config.experiment.definition import MAX_SEEDS
from harness.tracking.records import FINISHED_STATES
from harness.tracking.results import Results


def list_requested_cells(table_spec: TableSpec) -> list[str]:
    """Return all cells or, if the user added methods or encoders to a paper's table, only the cells of these rows."""
    experiment = table_spec.experiment
    if not (experiment.table and (experiment.methods or experiment.encoders)):
        return list(table_spec.cell_ids)
    if experiment.display.shows_trials or experiment.is_final_table:  # the table of winners needs every row
        return list(table_spec.cell_ids)
    papers = {*declared_cell_ids(experiment.table), UNTRAINED_CELL}
    named = set()
    for method in experiment.methods:
        named.update(list_cells_of(method, (cell.declared for cell in table_spec.cells)))
    return [cell.id for cell in table_spec.cells if cell.id in named or cell.row not in papers]


def count_available_seeds(table_spec: TableSpec, results: Results) -> int:
    """Return the number of a table's seeds, plus the following seeds that have finished in all its cells."""
    count = len(table_spec.seeds)
    cell_ids = [cell_id for cell_id in list_requested_cells(table_spec) if not is_before_training(cell_id)]
    while count < MAX_SEEDS:
        longer = expand_experiment(table_spec.experiment.with_seed_count(count + 1), table_spec.profile)
        last = [cell_seed for cell_seed in longer.with_cells(cell_ids).cell_seeds if cell_seed.position == count]
        if not last or any(results.seed_state(cell_seed) not in FINISHED_STATES for cell_seed in last):
            break
        count += 1
    return count
