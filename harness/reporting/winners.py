"""Find an experiment's best cells on the validation split, and detect optima at the edge of the search range."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.config.expansion.cell import Cell, group_comparable
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL
from harness.config.experiment.labels import (
    METHOD_COLUMN,
    lower_heading,
    title_dataset,
    title_method,
    title_settings,
)
from harness.core.text import join_words
from harness.reporting.frame import choose_best_cell, score_cells, tabulate_results
from harness.specs.metric_names import shown_name
from harness.tracking.results import Results


def require_validation_scores(
    table_spec: TableSpec, cells: Sequence[Cell], choice: str, remedy: str, key: str = "evaluate"
) -> None:
    """Raise ConfigError about `key` unless these cells have comparable validation scores, to select `choice`."""
    for cell in cells:
        config = cell.evaluation_config
        if config is None or cell.validation_metric:
            continue
        problem = f"{shown_name(cell.test_metric)} has no validation score to choose {choice}"
        if config.has_validation and cell.seeds[0].has_seen_validation_labels:
            problem += f", because {cell.labels.row} is pretrained on the validation labels"
            folds = " and evaluate with --set evaluate.cross_validate_below=0" if config.cross_validates else ""
            remedy = f"pretrain with --set data.split=train{folds}, or {remedy}"
        elif config.has_validation:
            problem += f", because it trains on {cell.evaluation.data.train}"
            remedy = f"add --set evaluate.data.train=train, or {remedy}"
        raise table_spec.experiment.error(key, f"{problem}; {remedy}")
    groups = group_comparable(cells)
    if len(groups) > 1:
        scores = join_words(describe_score(group[0]) for group in groups)
        raise table_spec.experiment.error(key, f"cannot choose {choice}: {scores} are not comparable; {remedy}")


def describe_score(cell: Cell) -> str:
    """Name a cell's main score in an error message, as in `linear.top1 on digits`."""
    return f"{shown_name(cell.test_metric)} on {cell.dataset}" if cell.test_metric else "no evaluation"


def list_competing_cells(table_spec: TableSpec) -> dict[str, list[Cell]]:
    """Return the cells that compete in each swept row (keyed by row id) and overall (`best`)."""
    return table_spec.swept_rows | {BEST_CELL: table_spec.compared_cells}


def list_rival_rows(table_spec: TableSpec) -> list[str]:
    """Return the ids of all rows if they have several methods, so that `best` would be ambiguous; otherwise none.

    Each recipe and each imported encoder counts as a method, and so do the snapshots of one run together.
    """
    first_snapshots = {cell.id: group[0].id for group in table_spec.snapshot_groups for cell in group}
    methods: dict[str, object] = {}
    for cell in list_competing_cells(table_spec)[BEST_CELL]:
        if spec := cell.pretraining:  # the cells of one recipe can differ in their method, as in Table 5b
            methods.setdefault(cell.row, (cell.declared.recipe, spec.objective.method, title_method(spec.objective)))
        else:
            methods.setdefault(cell.row, first_snapshots.get(cell.id, cell.declared.imported))
    return list(methods) if len(set(methods.values())) > 1 else []


def read_scores(table_spec: TableSpec, results: Results) -> dict[str, float]:
    """Return the validation score of each finished cell as `score_cells` does, so that higher is better."""
    return score_cells(table_spec, tabulate_results(table_spec, results))


def find_winners(table_spec: TableSpec, scores: Mapping[str, float]) -> dict[str, Cell]:
    """Return the best cell of each swept row (by row id) and overall (`best`), once all candidates have scores."""
    winners = {}
    for name, cells in list_competing_cells(table_spec).items():
        if winner := choose_best_cell(cells, scores):
            winners[name] = winner
    return winners


def resolve_best_baseline(table_spec: TableSpec, results: Results) -> TableSpec:
    """Replace the baseline `best` with the best cell, or with no baseline if the best cell is not yet known."""
    if table_spec.experiment.display.baseline != BEST_CELL:
        return table_spec
    best = find_winners(table_spec, read_scores(table_spec, results)).get(BEST_CELL)
    return replace(table_spec, experiment=table_spec.experiment.with_display(baseline=best.id if best else ""))


def describe_edges(table_spec: TableSpec, scores: Mapping[str, float]) -> list[str]:
    """Return a line for each row that scores best only with the smallest or the largest value tried for a setting."""
    experiment = table_spec.experiment
    titles = title_settings(experiment, experiment.varied)
    lines = []
    groups = table_spec.group_competing_cells()
    has_several_datasets = len({cells[0].dataset for cells in groups}) > 1
    for cells in groups:
        winner = choose_best_cell(cells, scores)
        if winner is None:
            continue
        combinations = [cell.declared.combination for cell in cells]
        tied = [cell.declared.combination for cell in cells if math.isclose(scores[cell.id], scores[winner.id])]
        edges = []
        for setting, value in winner.declared.combination.items():
            tried = [combination[setting] for combination in combinations if setting in combination]
            edge = _name_edge(setting, value, tried)
            if edge and all(combination.get(setting) == value for combination in tied):
                edges.append(f"the {edge} {lower_heading(titles[setting])}")
        if edges:
            row = winner.labels.columns[METHOD_COLUMN]
            where = f" on {title_dataset(winner.dataset)}" if has_several_datasets else ""
            lines.append(f"{row} scores best{where} with {join_words(edges)} tried.")
    return lines


def _name_edge(setting: str, value: object, tried: Sequence[Any]) -> str:
    """Return `largest` or `smallest` if a better value may lie outside the range tried; otherwise an empty string."""
    are_numbers = all(type(other) in (int, float) for other in tried)  # `isinstance` would accept True and False
    if not are_numbers or len(set(tried)) < 3:  # one of two values is always at an edge
        return ""
    has_reached_limit = value == 1 and setting.endswith(("tau_base", "_prob"))
    if value == max(tried) and not has_reached_limit:
        return "largest"
    if value == min(tried) and value != 0:  # no setting goes below 0
        return "smallest"
    return ""
