"""Lay out an experiment that has no table in a paper: a row for each cell, labelled with its method and values."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from itertools import chain
from typing import Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.cell_labels import title_evaluations
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment
from harness.config.experiment.labels import (
    METHOD_COLUMN,
    describe_values,
    title_settings,
)
from harness.config.find_files import short_name
from harness.reporting.layouts.added_metrics import add_metrics
from harness.reporting.layouts.published_numbers import find_released_numbers, read_published
from harness.reporting.layouts.sweep_caption import write_sweep_caption
from harness.reporting.layouts.table_layout import (
    GROUP_KEY,
    NO_GROUP,
    TRIAL_COLUMN,
    BoldRule,
    ColumnGroup,
    TableLayout,
    TableRow,
    cells_by_group,
)
from harness.specs.kinds import get_metric
from harness.specs.metrics import is_test_metric

# the metrics of a sweep without an evaluation; supervised training reports only the loss
TRAINING_METRICS = ("pretrain.effective_rank", "pretrain.spread", "pretrain.loss")


def derive_layout(table_spec: TableSpec) -> TableLayout:
    """Return a layout with the cells in the order that the user gave, labelled by the values that they use."""
    experiment = table_spec.experiment
    columns = choose_label_columns(table_spec)
    first_column, *_ = columns
    cells = table_spec.compared_cells
    untrained = table_spec.untrained_cells
    untrained_rows: list[TableRow] = [{"cell": cell.id, first_column: cell.labels.full} for cell in untrained]

    metrics_by_cell = {cell.id: _choose_metrics(table_spec, cell) for cell in table_spec.main_cells}
    metrics = tuple(dict.fromkeys(chain.from_iterable(metrics_by_cell.values())))

    kind = "Sweep" if list_axes(table_spec) else "Experiment"
    if experiment.display.shows_trials:
        kind = "Trials of"
    paper, source = find_released_numbers(table_spec)
    layout = TableLayout(
        table=experiment.id,
        title=f"{kind} {experiment.name}",
        caption=write_sweep_caption(table_spec, table_spec.cells),
        metrics=metrics,
        columns=columns,
        rows=(*(label_cell(table_spec, cell) for cell in cells), *untrained_rows),
        paper=paper,
        source=source,
        bold=BoldRule(within=GROUP_KEY if experiment.display.shows_trials else None),
        tuned_columns=experiment.varied if experiment.is_final_table else (),
        row_names={cell.id: cell.labels.full for cell in table_spec.cells},
        cell_metrics={cell_id: own for cell_id, own in metrics_by_cell.items() if own != metrics},
    )
    if experiment.display.matrix:
        layout = _arrange_matrix(layout, table_spec)
    if len(experiment.evaluations) > 1:
        layout = _add_evaluations(layout, table_spec)
    layout = add_metrics(layout, table_spec)
    return replace(layout, metric_titles=_title_test_metrics(layout, experiment) | layout.metric_titles)


def label_cell(table_spec: TableSpec, cell: Cell) -> TableRow:
    row: TableRow = {"cell": cell.id, **cell.labels.columns}
    if table_spec.experiment.display.shows_trials:
        row[TRIAL_COLUMN] = cell.declared.trial or None
        row[GROUP_KEY] = cell.row if len(table_spec.swept_rows) > 1 else None
    return row


def repeat_for_dropped_values(table_spec: TableSpec, cell: Cell, settings: Iterable[str]) -> list[TableRow]:
    """Repeat a cell's labels for each value of those among the swept `settings` that do not affect the cell."""
    own = label_cell(table_spec, cell)
    values = cell.declared.combination
    dropped = set(settings) - values.keys()
    if not dropped:
        return [own]
    paired = [setting for setting in table_spec.experiment.paired if setting in values]
    rows = []
    for other in table_spec.compared_cells:
        its_values = other.declared.combination
        is_same_pair = all(its_values.get(setting) == values[setting] for setting in paired)
        row = own | {setting: other.labels.columns[setting] for setting in dropped}
        if is_same_pair and dropped <= its_values.keys() and row not in rows:
            rows.append(row)
    return rows or [own]


def find_matrix_axis(table_spec: TableSpec) -> str:
    """Return the axis that forms the columns of a matrix; empty if the experiment has only one dimension."""
    experiment = table_spec.experiment
    if experiment.display.shows_trials or experiment.row_combinations:
        return ""
    settings = [axis for axis in list_axes(table_spec) if axis != METHOD_COLUMN]
    if len(settings) > 1 and experiment.grid:
        return list(experiment.grid)[-1]
    return METHOD_COLUMN if settings and len(table_spec.rows) > 1 else ""


def _arrange_matrix(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Arrange the cells like Tables 16 and 22. A cell is repeated wherever the settings lead to the same runs."""
    across = find_matrix_axis(table_spec)
    heading = table_spec.experiment.display.labels.get(across, layout.columns[across])
    columns = {name: title for name, title in layout.columns.items() if name != across}
    cells_by_labels = defaultdict[tuple[Any, ...], dict[str, str]](dict)
    groups = {}
    for cell in table_spec.compared_cells:
        for row in repeat_for_dropped_values(table_spec, cell, table_spec.experiment.varied):
            group = str(row[across])
            title = f"{heading} = {group}"
            if across == METHOD_COLUMN:
                title = group
            elif isinstance(row[across], bool):
                title = describe_values({heading: row[across]})
            groups[group] = ColumnGroup(title=title)
            cells_by_labels[tuple(row[name] for name in columns)][group] = cell.id
    rows: list[TableRow] = []
    for labels, cells in cells_by_labels.items():
        rows.append({**dict(zip(columns, labels, strict=True)), "cells": cells})
    first_column, *_ = columns
    untrained = table_spec.untrained_cells
    rows += [{first_column: cell.labels.full, "cells": dict.fromkeys(groups, cell.id)} for cell in untrained]
    labels_by_cell = {}
    for labelled in layout.rows:
        labels_by_cell[str(labelled["cell"])] = {name: labelled.get(name) for name in layout.columns}
    return replace(
        layout,
        columns=columns,
        rows=tuple(rows),
        groups=groups,
        bold=BoldRule(across_groups=True),
        matrix_labels={cell.id: labels_by_cell[cell.declared.main_id] for cell in table_spec.cells},
    )


def _add_evaluations(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return a layout whose columns of numbers are repeated for each evaluation."""
    experiment = table_spec.experiment
    headings = title_evaluations(experiment, table_spec.cells)
    by_evaluation = defaultdict[str, dict[str, Cell]](dict)  # and then by the id of the main cell
    for cell in table_spec.cells:
        evaluation = cell.declared.evaluation_name if cell.declared.is_extra_evaluation else experiment.evaluations[0]
        by_evaluation[evaluation][cell.declared.main_id] = cell

    groups = {}
    cells_of_rows: list[dict[str, str]] = [{} for _ in layout.rows]
    for evaluation, own in by_evaluation.items():
        metrics = dict.fromkeys(chain.from_iterable(_choose_metrics(table_spec, cell) for cell in own.values()))
        for name, column in (layout.groups or {NO_GROUP: ColumnGroup(title="")}).items():
            group = f"{short_name(evaluation)} {name}".strip()
            title = ", ".join(filter(None, (headings[evaluation], column.title)))
            groups[group] = ColumnGroup(title=title, metrics=tuple(metrics))
            for row, cells in zip(layout.rows, cells_of_rows, strict=True):
                if found := own.get(cells_by_group(row).get(name, "")):
                    cells[group] = found.id
    rows: list[TableRow] = [{**row, "cells": cells} for row, cells in zip(layout.rows, cells_of_rows, strict=True)]
    return replace(layout, rows=tuple(rows), groups=groups)


def _title_test_metrics(layout: TableLayout, experiment: Experiment) -> dict[str, str]:
    """Return headings that name the test split, if validation scores are shown or were used for tuning."""
    metrics = [column.metric for column in layout.number_columns()]
    if not (any(".valid." in metric for metric in metrics) or experiment.is_final_table):
        return {}
    return {metric: f"{get_metric(metric).title}, test" for metric in metrics if is_test_metric(metric)}


def choose_label_columns(table_spec: TableSpec) -> dict[str, str]:
    """Return the headings of the columns with labels, of which there is at least one."""
    experiment = table_spec.experiment
    cells = table_spec.compared_cells
    columns = {}
    if experiment.display.shows_trials:
        columns[TRIAL_COLUMN] = "Trial"
    has_several_rows = len({cell.row for cell in cells}) > 1
    has_labelled_cell = any(cell.id in experiment.display.labels for cell in cells)
    is_sweep = experiment.varied and not experiment.is_final_table
    if has_several_rows or has_labelled_cell or cells[0].declared.imported or not is_sweep:
        columns[METHOD_COLUMN] = "Encoder" if all(cell.declared.imported for cell in cells) else "Method"
    return columns | title_settings(experiment, experiment.varied)


def list_axes(table_spec: TableSpec) -> tuple[str, ...]:
    """Return the settings that vary independently of each other; paired settings are represented by the first."""
    experiment = table_spec.experiment
    if experiment.display.shows_trials:
        return experiment.varied
    axes = (*experiment.grid, *list(experiment.paired)[:1])
    swept_rows = {cell.row for cell in table_spec.compared_cells if cell.declared.trial}
    if axes and len(swept_rows) > 1:
        return (METHOD_COLUMN, *axes)
    return axes


def _choose_metrics(table_spec: TableSpec, cell: Cell) -> tuple[str, ...]:
    """Return the metrics that a cell shows."""
    experiment = table_spec.experiment
    tested = cell.test_metric
    if not tested:
        is_supervised = cell.pretraining and cell.pretraining.objective.name == "supervised"
        return TRAINING_METRICS[-1:] if is_supervised else TRAINING_METRICS

    validated = cell.validation_metric
    if experiment.display.shows_trials:
        return (validated,) if validated else (tested,)
    compares_evaluations = len(experiment.evaluations) > 1 and not table_spec.has_competing_cells
    if not _can_win(table_spec, cell) or experiment.display.test == "all" or compares_evaluations:
        return tuple(dict.fromkeys((tested, *read_published(experiment, cell))))
    return (validated, tested)


def has_candidates(table_spec: TableSpec) -> bool:
    """Return whether any cell competes by its validation score."""
    return any(_can_win(table_spec, cell) for cell in table_spec.main_cells)


def _can_win(table_spec: TableSpec, cell: Cell) -> bool:
    """Return whether a cell competes by validation score. Listed cells and the winners of a search do not."""
    if table_spec.snapshot_groups:
        return bool(cell.validation_metric)
    experiment = table_spec.experiment
    is_listed = bool(experiment.cells) and not experiment.varied
    return bool(cell.validation_metric) and not (is_listed or experiment.is_final_table)
