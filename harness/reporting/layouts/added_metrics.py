"""Add a column to a table for each metric that an experiment lists under `metrics:`."""

from collections.abc import Iterable
from dataclasses import replace

from harness.config.expansion.cell import Cell
from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment
from harness.core.from_dict import unknown_name_message
from harness.reporting.layouts.table_layout import TableLayout, cells_by_group
from harness.specs.kinds import get_metric
from harness.specs.metric_names import read_metric_name, shown_name
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, PRETRAINING_METRICS, SUPERVISED_SCORES, is_test_metric


def check_added_metrics(experiment: Experiment, profile: str) -> None:
    """Raise ConfigError for a metric that no run of an experiment can report."""
    if not experiment.display.metrics:
        return
    # the trials of a search have only the first evaluation, but its final table has all
    cells = expand_experiment(replace(experiment.as_sweep(), evaluate=experiment.evaluate), profile).cells
    scores = dict.fromkeys(name for cell in cells for name in _list_scores(cell))
    logged = [metric.name for metric in PRETRAINING_METRICS]
    pretrainings = [cell.pretraining for cell in cells if cell.pretraining]
    has_custom_method = any(spec.objective.method for spec in pretrainings)
    for written in experiment.display.metrics:
        name = read_metric_name(written)
        if not name.startswith(PRETRAIN_METRIC_PREFIX):
            if name not in scores:
                choices = ", ".join([*map(shown_name, scores), f"{PRETRAIN_METRIC_PREFIX}NAME"])
                raise experiment.error("metrics", f"no evaluation reports '{written}'; choose among {choices}")
        elif not pretrainings:
            raise experiment.error("metrics", f"no row pretrains; list {written} where the encoders are trained")
        elif name not in logged and not has_custom_method:
            shown = list(map(shown_name, logged))
            raise experiment.error("metrics", unknown_name_message(written, shown, "pretraining metric"))


def add_metrics(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return the layout with the additional columns. Only the cells of an evaluation show its metrics."""
    display = table_spec.experiment.display
    added = [name for name in display.added_metrics if not (display.shows_trials and is_test_metric(name))]
    if not added:
        return layout
    of_pretraining = [name for name in added if name.startswith(PRETRAIN_METRIC_PREFIX)]
    scores = {cell.id: _list_scores(cell) for cell in table_spec.cells}

    def extend(metrics: Iterable[str], cell_ids: Iterable[str], *, with_pretraining: bool = True) -> tuple[str, ...]:
        available = {name for cell_id in cell_ids for name in scores.get(cell_id, ())}
        if with_pretraining:
            available.update(of_pretraining)
        return tuple(dict.fromkeys((*metrics, *(name for name in added if name in available))))

    if any(group.metrics for group in layout.groups.values()):
        distinct = _list_distinct_groups(layout, table_spec)
        groups = {}
        for name, group in layout.groups.items():
            cell_ids = [cells_by_group(row).get(name, "") for row in layout.rows]
            metrics = extend(layout.group_metrics(name), cell_ids, with_pretraining=name in distinct)
            groups[name] = replace(group, metrics=metrics)
        extended = replace(layout, groups=groups)
    else:
        extended = replace(layout, metrics=extend(layout.metrics, scores))

    cell_metrics = {}
    for cell_id, (_, name) in layout.locate_cells().items():
        own = extend(layout.cell_metrics.get(cell_id, layout.group_metrics(name)), [cell_id])
        if cell_id in scores and not set(own).issuperset(extended.group_metrics(name)):
            cell_metrics[cell_id] = own

    # an evaluation's columns already have the usual titles of these scores
    titles = {name: f"Supervised {get_metric(name).title.lower()}" for name in added if name in SUPERVISED_SCORES}
    return replace(extended, cell_metrics=cell_metrics, metric_titles=titles | layout.metric_titles)


def _list_scores(cell: Cell) -> list[str]:
    """Return the metrics of a cell's evaluation. Only the main metric is recorded on the validation split."""
    config = cell.evaluation_config
    if config is None:
        return []
    names = [f"{config.evaluation}.{metric.name}" for metric in config.metrics]
    return [*names, cell.validation_metric] if cell.validation_metric else names


def _list_distinct_groups(layout: TableLayout, table_spec: TableSpec) -> list[str]:
    """Return the column groups, but only the last of several groups that evaluate the same encoders."""
    encoders = {cell.id: cell.seeds[0].encoder_key for cell in table_spec.cells}
    group_by_encoders = {}
    for group in layout.groups:
        cell_ids = [cells_by_group(row).get(group, "") for row in layout.rows]
        group_by_encoders[tuple(map(encoders.get, cell_ids))] = group
    return list(group_by_encoders.values())
