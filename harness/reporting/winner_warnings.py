"""Find the results that make a table of winners unfit for a paper.

The warnings do not say which way to change a setting. Only the trials can tell, and `describe_edges` reads them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from harness.config.expansion.cell import Cell
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import METHOD_COLUMN
from harness.reporting.statistics import CellNumber, Place
from harness.reporting.table import Table
from harness.specs.diagnosis import Diagnosis, diagnose_pretraining
from harness.specs.kinds import get_metric
from harness.tracking.results import Results

BELOW_UNTRAINED = "Scored below the untrained encoder"
DEGRADED = "Degraded during pretraining, in which the kNN accuracy fell"
NEAR_COLLAPSE = "Collapsed or close to collapse, by the effective rank or the output std of the projections"
ADVICE = "Check the learning curves before you publish."


def list_winner_warnings(table: Table, table_spec: TableSpec, results: Results) -> list[str]:
    """Return a line each for the winners that score below the untrained encoder, degrade, or come near collapse."""
    winners = _list_winners(table, table_spec)
    untrained = [cell for cell in table_spec.cells if cell.is_untrained_baseline]
    names = {cell.id: _name_winner(cell, table_spec) for cell in winners}

    below = [names[cell.id] for cell in winners if _is_below(cell, untrained, table)]
    degraded = []
    collapsing = []
    for cell in winners:
        if cell.declared.is_extra_evaluation:
            continue
        diagnoses = _diagnose_seeds(cell, results)
        if count := sum(diagnosis.state == "degraded" for diagnosis in diagnoses):
            degraded.append(f"{names[cell.id]} ({count} of {len(cell.seeds)} seeds)")
        if count := sum(diagnosis.is_near_collapse for diagnosis in diagnoses):
            collapsing.append(f"{names[cell.id]} ({count} of {len(cell.seeds)} seeds)")
    problems = {BELOW_UNTRAINED: below, DEGRADED: degraded, NEAR_COLLAPSE: collapsing}
    return [f"{problem}: {'; '.join(rows)}. {ADVICE}" for problem, rows in problems.items() if rows]


def mark_degraded(
    numbers: Mapping[Place, CellNumber], table_spec: TableSpec, results: Results
) -> dict[Place, CellNumber]:
    """Return the numbers, each with a mark that counts the seeds whose pretraining has degraded."""
    counts = {}
    for cell in table_spec.trained_cells:
        counts[cell.id] = sum(diagnosis.state == "degraded" for diagnosis in _diagnose_seeds(cell, results))
    marked = dict(numbers)
    for place, number in numbers.items():
        if count := min(counts.get(number.cell_id, 0), number.seeds):  # a seed may not have been evaluated yet
            marked[place] = replace(number, marks={**number.marks, "degraded": count})
    return marked


def _list_winners(table: Table, table_spec: TableSpec) -> list[Cell]:
    """Return the trained rows of NAME.best or, if a comparison has no such table, those that show a test score."""
    experiment = table_spec.experiment
    is_ablation = table.layout.has_paper or experiment.is_packaged or experiment.display.test != "chosen"
    if not experiment.is_final_table and (is_ablation or experiment.has_final_table):
        return []
    return [cell for cell in table_spec.trained_cells if cell.id not in table.hidden_cells]


def _name_winner(cell: Cell, table_spec: TableSpec) -> str:
    is_plain_row = table_spec.experiment.is_final_table and not cell.declared.is_extra_evaluation
    return str(cell.labels.columns[METHOD_COLUMN]) if is_plain_row else cell.labels.full


def _is_below(cell: Cell, untrained: Sequence[Cell], table: Table) -> bool:
    """Return whether a cell's test score, as it is printed, is worse than the untrained encoder's."""
    for other in untrained:
        if other.declared.evaluation_name != cell.declared.evaluation_name:
            continue
        merit, untrained_merit = (_read_merit(table.numbers.get((own.id, cell.test_metric))) for own in (cell, other))
        return merit is not None and untrained_merit is not None and merit < untrained_merit
    return False


def _read_merit(number: CellNumber | None) -> float | None:
    if number is None or number.ours is None or number.lacks_seeds:
        return None
    metric = get_metric(number.metric)
    return metric.merit(float(metric.format_value(number.ours)))


def _diagnose_seeds(cell: Cell, results: Results) -> list[Diagnosis]:
    """Return the diagnosis of each finished pretraining run of a cell that has a learning curve."""
    diagnoses = []
    for cell_seed in cell.seeds:
        if results.state(cell_seed.encoder_key) == "done":
            reports = [point.metrics for point in results.curve(cell_seed.encoder_key) if not point.is_brief]
            if diagnosis := diagnose_pretraining(reports, "done"):
                diagnoses.append(diagnosis)
    return diagnoses
