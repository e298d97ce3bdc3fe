"""Find the results that make a table of winners unfit for a paper.

The warnings do not say which way to change a setting. Only the trials can tell, and `describe_edges` reads them.
"""

from harness.config.expansion.cell import Cell
from harness.config.expansion.table_spec import TableSpec
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table
from harness.specs.kinds import get_metric

BELOW_UNTRAINED = "Scored below the untrained encoder"
DEGRADED = "Degraded during pretraining, in which the kNN accuracy fell"
NEAR_COLLAPSE = "Close to collapse, by the effective rank or the output std of the projections"
WARNED_MARKS = {"degraded": DEGRADED, "collapsed": "Collapsed", "near_collapse": NEAR_COLLAPSE}
ADVICE = "Check the learning curves before you publish."


def list_winner_warnings(table: Table, table_spec: TableSpec) -> list[str]:
    """Return a line each for the winners that score below the untrained encoder, degrade, or come near collapse."""
    winners = _list_winners(table, table_spec)
    problems = {BELOW_UNTRAINED: [cell.labels.full for cell in winners if _is_below(cell, table)]}
    for mark, problem in WARNED_MARKS.items():
        problems[problem] = []
        for cell in winners:
            count = table.cells[cell.id].marks[mark]
            if count and not cell.declared.is_extra_evaluation:
                problems[problem].append(f"{cell.labels.full} ({count} of {len(cell.seeds)} seeds)")
    return [f"{problem}: {'; '.join(rows)}. {ADVICE}" for problem, rows in problems.items() if rows]


def _list_winners(table: Table, table_spec: TableSpec) -> list[Cell]:
    """Return the trained rows of NAME.best or, if a comparison has no such table, those that show a test score."""
    experiment = table_spec.experiment
    is_ablation = table.layout.has_paper or experiment.is_packaged or experiment.display.test != "chosen"
    if not experiment.is_final_table and (is_ablation or (experiment.has_final_table and table.winners)):
        return []
    return [cell for cell in table_spec.trained_cells if cell.id not in table.hidden_cells]


def _is_below(cell: Cell, table: Table) -> bool:
    """Return whether a cell's test score, as it is printed, is worse than the untrained encoder's."""
    metric = cell.test_metric
    for other in table.shown_cells:
        if other.spec and other.spec.is_untrained_baseline and other.spec.benchmark(metric) == cell.benchmark(metric):
            merit = _read_merit(table.numbers.get((cell.id, metric)))
            untrained_merit = _read_merit(other.numbers.get(metric))
            return merit is not None and untrained_merit is not None and merit < untrained_merit
    return False


def _read_merit(number: CellNumber | None) -> float | None:
    if number is None or number.ours is None or number.lacks_seeds:
        return None
    metric = get_metric(number.metric)
    return metric.merit(float(metric.format_value(number.ours)))
