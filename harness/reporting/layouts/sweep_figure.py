"""Decide what the figure of a sweep plots; figures/sweeps.py draws it."""

from collections.abc import Mapping
from dataclasses import dataclass

from harness.config.expansion.cell import Cell
from harness.config.expansion.descriptions import describe_label_use, describe_unapplied_settings
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment
from harness.config.experiment.labels import METHOD_COLUMN
from harness.config.settings.search import SearchRange, parse_search_space
from harness.reporting.layouts.adapted_layout import name_swept_rows
from harness.reporting.layouts.sweep_caption import write_sweep_caption
from harness.reporting.layouts.sweep_layout import (
    choose_label_columns,
    label_cell,
    list_axes,
    repeat_for_dropped_values,
)
from harness.reporting.layouts.table_layout import TRIAL_COLUMN, TableLayout, TableRow


@dataclass(frozen=True, kw_only=True)
class SweepFigure:
    """The content of a sweep's figure, which shows only the first evaluation.

    Attributes:
        metric, metric_title: the score that is plotted, which is the table's first column of numbers.
        trial_title: the heading of the trials' numbers in a search; empty in any other experiment.
        axes: the headings of the settings that vary independently of each other, and of `method` if several are swept.
        ranges: in a search, the range from which each setting is sampled, unless its values are listed.
        points: the cells to plot, each with the labels of the axes that its method has.
        baseline_cells: the cells that the swept cells are compared with, and the untrained encoder.

    """

    caption: str
    notes: tuple[str, ...]
    metric: str
    metric_title: str
    trial_title: str
    axes: dict[str, str]
    ranges: dict[str, SearchRange]
    points: tuple[TableRow, ...]
    baseline_cells: tuple[str, ...]

    @property
    def settings(self) -> list[str]:
        return [axis for axis in self.axes if axis != METHOD_COLUMN]


def lay_out_figure(layout: TableLayout, table_spec: TableSpec) -> SweepFigure | None:
    """Return None for a table of the papers, which have their own figures, and if the cells have different metrics."""
    if layout.has_paper or layout.cell_metrics:
        return None
    table_spec = name_swept_rows(table_spec)
    columns = choose_label_columns(table_spec)
    first_column, *_ = columns
    axes = list_axes(table_spec)
    cells = table_spec.compared_cells
    untrained = table_spec.untrained_cells
    unvaried = [cell for cell in cells if axes and not cell.declared.trial]
    points = [point for cell in cells for point in _list_points(table_spec, cell)]
    points += [{"cell": cell.id, first_column: cell.labels.full} for cell in untrained]
    space = parse_search_space(table_spec.search.over) if table_spec.search else {}
    return SweepFigure(
        caption=write_sweep_caption(table_spec, table_spec.main_cells),
        notes=(*describe_unapplied_settings(table_spec), *describe_label_use(table_spec)),
        metric=layout.metrics[0],
        metric_title=layout.metric_title(layout.metrics[0]),
        trial_title=layout.columns.get(TRIAL_COLUMN, ""),
        axes={axis: _join_paired(table_spec.experiment, axis, columns) for axis in axes},
        ranges={setting: values for setting, values in space.items() if isinstance(values, SearchRange)},
        points=tuple(points),
        baseline_cells=tuple(cell.id for cell in (*unvaried, *untrained)),
    )


def _list_points(table_spec: TableSpec, cell: Cell) -> list[TableRow]:
    """Return where the figure plots a cell. A point has no label for a setting that its method does not have."""
    experiment = table_spec.experiment
    if not cell.declared.trial or experiment.display.shows_trials:
        return [label_cell(table_spec, cell)]
    settings = {
        name for other in table_spec.compared_cells if other.row == cell.row for name in other.declared.combination
    }
    is_paired = not settings.isdisjoint(experiment.paired)
    if is_paired:
        settings.update(experiment.paired)
    points = []
    for row in repeat_for_dropped_values(table_spec, cell, settings):
        point = {name: label for name, label in row.items() if name in settings or name not in experiment.varied}
        if is_paired and len(experiment.paired) > 1:
            first, *_ = experiment.paired
            point[first] = _join_paired(experiment, first, row)
        points.append(point)
    return points


def _join_paired(experiment: Experiment, axis: str, texts: Mapping[str, object]) -> str:
    """Return the heading or the value of an axis. Paired settings share an axis, as in `0.2 / 20`."""
    settings = experiment.paired if axis in experiment.paired and not experiment.display.shows_trials else [axis]
    return " / ".join(str(texts[setting]) for setting in settings)
