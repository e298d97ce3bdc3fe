"""Add a column to a table for each pretraining metric that an experiment lists under `metrics:`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from harness.config.expansion.table_spec import TableSpec
from harness.core.from_dict import unknown_name_message
from harness.reporting.layouts.table_layout import TableLayout, cells_by_group
from harness.specs.kinds import get_metric
from harness.specs.metric_names import read_metric_name, shown_name
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, PRETRAINING_METRICS, SUPERVISED_SCORES


def add_metrics(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return the layout with the additional columns; raise ConfigError for a metric that no run can log."""
    added = table_spec.experiment.display.added_metrics
    if not added:
        return layout
    _check_names(table_spec)

    def extend(metrics: Iterable[str]) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*metrics, *added)))

    # an evaluation's columns already have the usual titles of these scores
    titles = {name: f"Supervised {get_metric(name).title.lower()}" for name in added if name in SUPERVISED_SCORES}
    layout = replace(layout, metric_titles=titles | layout.metric_titles)
    layout = replace(layout, cell_metrics={cell: extend(own) for cell, own in layout.cell_metrics.items()})
    if not any(group.metrics for group in layout.groups.values()):
        return replace(layout, metrics=extend(layout.metrics))
    groups = dict(layout.groups)
    for name in _list_distinct_groups(layout, table_spec):
        groups[name] = replace(groups[name], metrics=extend(layout.group_metrics(name)))
    return replace(layout, groups=groups)


def _check_names(table_spec: TableSpec) -> None:
    experiment = table_spec.experiment
    if not any(one.pretraining for one in table_spec.cell_seeds):
        raise experiment.error("metrics", "no row pretrains; list them in the experiment that trains the encoders")
    known = [metric.name for metric in PRETRAINING_METRICS]
    has_custom_method = any(one.pretraining and one.pretraining.objective.method for one in table_spec.cell_seeds)
    for written in experiment.display.metrics:
        name = read_metric_name(written)
        may_be_custom = has_custom_method and name.startswith(PRETRAIN_METRIC_PREFIX)
        if name not in known and not may_be_custom:
            shown = list(map(shown_name, known))
            raise experiment.error("metrics", unknown_name_message(written, shown, "pretraining metric"))


def _list_distinct_groups(layout: TableLayout, table_spec: TableSpec) -> list[str]:
    """Return the column groups, but only the last of several groups that evaluate the same encoders."""
    encoders = {cell_seed.cell: cell_seed.encoder_key for cell_seed in table_spec.cell_seeds}
    group_by_encoders = {}
    for group in layout.groups:
        cells = [cells_by_group(row).get(group, "") for row in layout.rows]
        group_by_encoders[tuple(map(encoders.get, cells))] = group
    return list(group_by_encoders.values())
