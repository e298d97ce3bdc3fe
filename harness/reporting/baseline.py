"""Match each number of an experiment with the number of its baseline.

A row is a method or an encoder. In a sweep it has a cell for each combination of values, and each additional evaluation
repeats these cells: the row `byol` may have the cells `byol-lr0.2` and `byol-lr0.2.knn`, and likewise for lr 0.8.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import find_recipe
from harness.reporting.frame import DIFFERENCE_COLUMNS, MARK_COLUMNS
from harness.reporting.statistics import CellNumber, Difference, summarize_seeds
from harness.specs.kinds import find_metric
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, is_test_metric

if TYPE_CHECKING:
    import pandas as pd


def find_baseline_cell(table_spec: TableSpec) -> Cell | None:
    """Return the baseline if the experiment names it by the id of a cell."""
    return next((cell for cell in table_spec.all_cells if cell.id == table_spec.experiment.display.baseline), None)


def match_baseline_rows(table_spec: TableSpec) -> dict[str, str]:
    """Map the id of each row to the id of its baseline row. `--baseline` names a cell, a row, or a word in row ids."""
    name = table_spec.experiment.display.baseline
    if not name:
        return {}
    rows = [cell.row for cell in table_spec.all_cells if not cell.is_untrained_baseline]
    if baseline := find_baseline_cell(table_spec):
        return dict.fromkeys(rows, baseline.row)
    its_recipe = find_recipe(name, table_spec.experiment.recipe)  # such as simclr_r50_300ep, which can be a row's id
    for baseline_row in (name, its_recipe):
        if baseline_row in rows:
            return {row: baseline_row for row in rows if row != baseline_row}
    return _match_by_word(rows, name)


def _match_by_word(rows: Sequence[str], word: str) -> dict[str, str]:
    """Pair each row with the row whose id has `word` in place of its method. The longest common ending wins.

    The word may be marked as a user's row (`custom.WORD`), or as the paper's reproduction (`WORD_repro`).

    >>> _match_by_word(["linear_byol_dtd", "linear_simclr_repro_dtd", "linear_byol_pets"], "simclr")
    {'linear_byol_dtd': 'linear_simclr_repro_dtd'}
    >>> _match_by_word(["simclr", "simclr_256", "byol", "byol_256"], "simclr")
    {'byol': 'simclr', 'byol_256': 'simclr_256'}
    """
    pattern = re.compile(rf"(?P<start>.*_|)(?:custom\.)?{re.escape(word)}(?:_repro)?(?P<end>_.*|)")
    matches = filter(None, map(pattern.fullmatch, rows))
    others = [row for row in rows if not pattern.fullmatch(row)]
    baseline_rows = {}
    for match in sorted(matches, key=lambda match: len(match["end"])):
        for row in others:
            if row.startswith(match["start"]) and row.endswith(match["end"]):
                baseline_rows[row] = match.string
    return baseline_rows


def pair_with_baseline(table_spec: TableSpec, scores: Sequence[tuple[Cell, str]]) -> Iterator[tuple[Cell, Cell, str]]:
    """Yield each cell with its baseline cell and their metric, given the cell and the metric of each number shown.

    Among several comparable cells of the baseline row, the baseline is the cell with the same swept values.
    """
    named = find_baseline_cell(table_spec)
    candidates = defaultdict[object, list[Cell]](list)
    for cell, metric in scores:
        if named is None or cell.declared.main_id == named.id:  # the named cell, with any evaluation
            candidates[cell.row, cell.benchmark(metric)].append(cell)

    baseline_rows = match_baseline_rows(table_spec)
    for cell, metric in scores:
        baselines = candidates[baseline_rows.get(cell.row), cell.benchmark(metric)]
        for baseline in baselines:
            if baseline is not cell and (len(baselines) == 1 or _shares_values(cell.declared, baseline.declared)):
                yield cell, baseline, metric


def compare_with_baseline(table_spec: TableSpec, numbers: Iterable[CellNumber]) -> list[Difference]:
    """Return the differences in test scores or, if no test scores are shown, in validation scores.

    Trials whose test results are never shown are not compared.
    """
    if table_spec.experiment.display.shows_trials:
        return []
    ours = {(number.cell_id, number.metric): number for number in numbers if _is_our_score(number)}
    scores = [(table_spec.find_cell(cell_id), metric) for cell_id, metric in ours]
    differences = []
    for cell, baseline, metric in pair_with_baseline(table_spec, scores):
        differences.append(Difference(ours[cell.id, metric], ours[baseline.id, metric]))
    on_test_split = [difference for difference in differences if is_test_metric(difference.number.metric)]
    return on_test_split or differences


def _is_our_score(number: CellNumber) -> bool:
    has_runs = number.seeds_required > 0  # unlike a number that the paper quotes
    return has_runs and not number.metric.startswith(PRETRAIN_METRIC_PREFIX)


def _shares_values(cell: DeclaredCell, baseline: DeclaredCell) -> bool:
    """Return whether a cell has the baseline's value of every varied setting that has an effect on the baseline."""
    return all(cell.combination.get(setting) == value for setting, value in baseline.combination.items())


def tabulate_differences(table_specs: Iterable[TableSpec], frame: pd.DataFrame) -> pd.DataFrame:
    """Add columns for each seed's difference from the baseline, and for the mean difference and its interval."""
    differences = {}
    for table_spec in table_specs:
        if table_spec.experiment.display.baseline:
            numbers = summarize_seeds(frame[frame["experiment"] == table_spec.name])
            scores = [number for number in numbers.values() if find_metric(number.metric)]
            for difference in compare_with_baseline(table_spec, scores):
                differences[table_spec.name, difference.number.cell_id, difference.number.metric] = difference

    columns: dict[str, Any] = {name: [] for name in DIFFERENCE_COLUMNS}
    for experiment, cell_id, metric, seed in frame[["experiment", "cell", "metric", "seed"]].itertuples(index=False):
        found = differences.get((experiment, cell_id, metric))
        fields = _list_fields(found, seed) if found else {}
        for name, column in columns.items():
            column.append(fields.get(name))
    before = list(frame).index(MARK_COLUMNS[0])
    order = [*frame.columns[:before], *DIFFERENCE_COLUMNS, *frame.columns[before:]]
    frame = frame.assign(**columns).astype(dict.fromkeys(DIFFERENCE_COLUMNS[1:], float))[order]
    return frame.copy()  # `astype` stores each column separately, and pandas would warn when another is added


def _list_fields(difference: Difference, seed: int) -> dict[str, object]:
    low, high = difference.interval or (None, None)
    return {
        "baseline": difference.baseline.cell_id,
        "seed_difference": difference.by_seed.get(seed),
        "difference": difference.ours,  # the mean over the seeds
        "difference_low": low,
        "difference_high": high,
    }
