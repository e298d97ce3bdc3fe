"""Lay out the table of an experiment, like the paper's table or else like a sweep, and apply the user's options."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL, UNTRAINED_CELL, is_before_training
from harness.config.experiment.definition import Experiment
from harness.config.experiment.labels import (
    is_latex,
    join_titles,
    lower_heading,
    name_value,
    value_to_label,
)
from harness.config.find_files import short_name
from harness.config.saving import list_own_texts
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.formulas import is_harmless_latex
from harness.reporting.layouts.adapted_layout import adapt_papers_layout, name_swept_rows
from harness.reporting.layouts.added_metrics import add_metrics
from harness.reporting.layouts.differences import describe_differences, tabulate_settings
from harness.reporting.layouts.published_numbers import read_published
from harness.reporting.layouts.sweep_layout import derive_layout, find_matrix_axis, list_axes
from harness.reporting.layouts.table_layout import (
    GROUP_KEY,
    TableLayout,
    TableRow,
)
from harness.reporting.winners import (
    list_competing_cells,
    require_validation_scores,
)
from harness.specs.metric_names import read_metric_name, shown_name


def build_layout(table_spec: TableSpec) -> TableLayout:
    """Return the layout of an experiment's table; raise ConfigError for an unknown name in labels or published."""
    experiment = table_spec.experiment
    if experiment.display.matrix and not find_matrix_axis(table_spec):
        raise experiment.error("matrix", "needs two grids, or several methods and a grid; add one, or use --no-matrix")
    _check_cells_can_compete(table_spec)
    adapted = adapt_papers_layout(table_spec)
    layout = add_metrics(adapted, table_spec) if adapted else derive_layout(name_swept_rows(table_spec))
    labels = experiment.display.labels
    metrics = [column.metric for column in layout.number_columns()]
    titles = {read_metric_name(name, metrics): text for name, text in labels.items()}
    other_names = [name for name in labels if read_metric_name(name, metrics) not in metrics]
    experiment.check_names("labels", other_names, _list_labelled_names(layout, table_spec))
    experiment.check_names("published", experiment.display.published, {cell.row for cell in table_spec.all_cells})

    published = {}
    for cell in table_spec.cells:
        if numbers := read_published(experiment, cell):
            published[cell.id] = numbers
    sources = [layout.source, experiment.display.source] if published else [layout.source]
    return replace(
        layout,
        table=experiment.id,
        name=experiment.name,
        columns={column: labels.get(column, title) for column, title in layout.columns.items()},
        metric_titles=layout.metric_titles | {metric: titles[metric] for metric in metrics if metric in titles},
        differences=describe_differences(table_spec),
        differing_settings=tabulate_settings(table_spec),
        custom_caption=experiment.display.caption,
        raw_latex=_list_raw_latex(experiment),
        tuning=experiment.origin.tuning,
        wide=experiment.display.wide,
        paper=layout.paper | published,
        source="; ".join(filter(None, sources)),
        legend=(
            *layout.legend,
            *_describe_varied_probes(table_spec),
            *_describe_snapshots(table_spec),
            *experiment.display.legend,
        ),
        notes=(*layout.notes, *experiment.display.notes),
    )


def sort_trials(layout: TableLayout, scores: Mapping[str, float]) -> TableLayout:
    """Sort the trials of each method by validation score."""
    groups = list(dict.fromkeys(row.get(GROUP_KEY) for row in layout.rows))

    def rank(row: TableRow) -> tuple[bool, int, float]:
        cell_id = str(row["cell"])
        # the untrained encoder is not a candidate, so it is last whatever its score
        return is_before_training(cell_id), groups.index(row.get(GROUP_KEY)), -scores.get(cell_id, -math.inf)

    return replace(layout, rows=tuple(sorted(layout.rows, key=rank)))


def _list_raw_latex(experiment: Experiment) -> tuple[str, ...]:
    """Return the LaTeX texts that are the user's own or harmless, and their lower-case forms for use in sentences."""
    harmless = filter(is_harmless_latex, experiment.display.texts.values())
    texts = [text for text in (*list_own_texts(experiment), *harmless) if is_latex(text)]
    return (*texts, *map(lower_heading, texts))


def _list_labelled_names(layout: TableLayout, table_spec: TableSpec) -> list[str]:
    """Return every name that accepts a label: columns, settings, metrics, string values, cells and rows."""
    experiment = table_spec.experiment
    names = [*layout.columns, *list_axes(table_spec), *experiment.varied, *experiment.set, *experiment.display.metrics]
    names += [shown_name(column.metric) for column in layout.number_columns()]
    for cell in table_spec.all_cells:
        for setting, value in cell.declared.combination.items():
            if isinstance(value, str):
                names += [str(value_to_label(value)), name_value(setting, value)]
    names += table_spec.cell_ids
    names += [cell.row for cell in table_spec.all_cells]
    names += [short_name(name) for name in (*experiment.methods, *experiment.encoders, *experiment.evaluations)]
    names.append(UNTRAINED_CELL)
    return list(dict.fromkeys(names))


def _describe_varied_probes(table_spec: TableSpec) -> Iterator[str]:
    """Yield a legend line if the sweep varies the evaluation, since the untrained encoder is not swept."""
    varied = [setting for setting in table_spec.experiment.varied if setting.startswith(EVALUATION_PREFIX)]
    if varied and table_spec.untrained_cells:
        yield f"The untrained encoder uses only the default {join_titles(table_spec.experiment, varied)}."


def _check_cells_can_compete(table_spec: TableSpec) -> None:
    """Raise ConfigError if the experiment would choose among cells without comparable validation scores."""
    experiment = table_spec.experiment
    if experiment.display.shows_trials:
        for trials in table_spec.swept_rows.values():
            require_validation_scores(table_spec, trials, "the best trial", "use another evaluation")
    elif experiment.display.test != "all":
        for cells in table_spec.group_competing_cells():
            require_validation_scores(table_spec, cells, "the best row", "show every test result with --test all")
    if experiment.display.baseline == BEST_CELL:
        candidates = list_competing_cells(table_spec)[BEST_CELL]
        require_validation_scores(table_spec, candidates, "the baseline", "name a cell", key="baseline")


def _describe_snapshots(table_spec: TableSpec) -> Iterator[str]:
    if table_spec.snapshot_groups and table_spec.experiment.display.test == "chosen":
        yield "The snapshots of one pretraining run count as one method."
