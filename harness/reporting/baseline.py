"""Match each number of an experiment with its baseline."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import DeclaredCell, is_before_training
from harness.config.experiment.definition import find_recipe
from harness.reporting.frame import DIFFERENCE_COLUMNS, MARK_COLUMNS
from harness.reporting.statistics import CellNumber, Difference, Place, summarize_seeds
from harness.specs.kinds import find_metric
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, is_test_metric

if TYPE_CHECKING:
    import pandas as pd


def match_baseline_rows(table_spec: TableSpec) -> dict[str, str]:
    """Map each row of an experiment to its baseline row.

    The baseline is a cell, a row, or a word in several row ids. Rows are then matched on the rest of the id: `simclr`
    compares `linear_byol_dtd` with `linear_simclr_dtd`, or with the reproduction `linear_simclr_repro_dtd`.
    """
    name = table_spec.experiment.display.baseline
    if not name:
        return {}
    rows = [cell.row for cell in table_spec.declared.values() if not is_before_training(cell.name)]
    if name in table_spec.declared:
        return dict.fromkeys(rows, table_spec.declared[name].row)
    for whole in (name, find_recipe(name, table_spec.experiment.recipe)):
        if whole and whole in rows:
            return {row: whole for row in rows if row != whole}

    word = re.compile(rf"(.*_|)(?:custom\.)?{re.escape(name)}(?:_repro)?(_.*|)")
    matches = filter(None, map(word.fullmatch, rows))
    partners = {}
    for match in sorted(matches, key=lambda match: len(match[2])):  # the longest suffix wins
        before, after = match.groups()
        for row in rows:
            if row.startswith(before) and row.endswith(after) and not word.fullmatch(row):
                partners[row] = match[0]
    return partners


def compare_with_baseline(table_spec: TableSpec, numbers: Mapping[Place, CellNumber]) -> list[Difference]:
    """Return the differences in test scores or, if no test scores are shown, in validation scores.

    In a grid, a cell is compared with the baseline cell that has the same settings, or with the only one shown.
    Trials whose test results are never shown are not compared.
    """
    experiment = table_spec.experiment
    if experiment.display.test == "none":
        return []
    cells = table_spec.declared
    measured = [number for number in numbers.values() if number.cell in cells and number.seeds_required]
    scores = [number for number in measured if not number.metric.startswith(PRETRAIN_METRIC_PREFIX)]
    by_place = defaultdict[tuple[str | None, str, str], list[CellNumber]](list)
    for number in scores:
        cell = cells[number.cell]
        if experiment.display.baseline not in cells or cell.main_cell == experiment.display.baseline:
            by_place[cell.row, _name_further_evaluation(cell), number.metric].append(number)

    partners = match_baseline_rows(table_spec)
    imported = {one.cell for one in table_spec.cell_seeds if one.encoder.is_imported}
    differences = []
    for number in scores:
        cell = cells[number.cell]
        others = by_place[partners.get(cell.row), _name_further_evaluation(cell), number.metric]
        for other in others:
            if other is not number and (len(others) == 1 or _shares_values(cell, cells[other.cell])):
                is_trained = not {number.cell, other.cell} <= imported
                repeats_training = is_trained and experiment.seeds_of == "encoder"
                differences.append(Difference(number, other, repeats_training=repeats_training))
    on_test_split = [one for one in differences if is_test_metric(one.number.metric)]
    return on_test_split or differences


def _name_further_evaluation(cell: DeclaredCell) -> str:
    """Return the name of an additional evaluation, to distinguish columns with the same metric names."""
    return cell.evaluation_name if cell.repeats else ""


def _shares_values(cell: DeclaredCell, baseline: DeclaredCell) -> bool:
    """Return whether a cell has the baseline's value of every varied setting that has an effect on the baseline."""
    return all(cell.combination.get(setting) == value for setting, value in baseline.combination.items())


def tabulate_differences(table_specs: Iterable[TableSpec], frame: pd.DataFrame) -> pd.DataFrame:
    """Add columns for each seed's difference from the baseline, and for the mean difference and its interval."""
    differences = {}
    for table_spec in table_specs:
        if table_spec.experiment.display.baseline:
            numbers = summarize_seeds(frame[frame["experiment"] == table_spec.name])
            scores = {place: number for place, number in numbers.items() if find_metric(number.metric)}
            for difference in compare_with_baseline(table_spec, scores):
                differences[table_spec.name, difference.number.cell, difference.number.metric] = difference

    columns: dict[str, Any] = {name: [] for name in DIFFERENCE_COLUMNS}
    for experiment, cell, metric, seed in frame[["experiment", "cell", "metric", "seed"]].itertuples(index=False):
        values: list[object] = [None] * len(DIFFERENCE_COLUMNS)
        if found := differences.get((experiment, cell, metric)):
            low, high = found.interval or (None, None)
            values = [found.baseline.cell, found.by_seed.get(seed), found.ours, low, high]
        for name, value in zip(DIFFERENCE_COLUMNS, values, strict=True):
            columns[name].append(value)
    before = list(frame).index(MARK_COLUMNS[0])
    order = [*frame.columns[:before], *DIFFERENCE_COLUMNS, *frame.columns[before:]]
    frame = frame.assign(**columns).astype(dict.fromkeys(DIFFERENCE_COLUMNS[1:], float))[order]
    return frame.copy()  # `astype` stores each column separately, and pandas would warn when another is added
