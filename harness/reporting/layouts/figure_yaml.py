"""Read and check tables/figure<ID>.yaml."""

from __future__ import annotations

from collections.abc import Mapping

from harness.config.experiment import table_sort_key
from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.from_dict import unknown_name_message
from harness.core.paths import definitions_root
from harness.reporting.layouts.figure_layout import MAX_COLOURS, MAX_MARKERS, FigureLayout
from harness.reporting.layouts.table_layout import TableLayout, cells_by_group
from harness.specs.metrics import METRICS


def figure_ids() -> list[str]:
    """Return the ids of all figures in the paper's order, such as `3a` for figure3a.yaml."""
    folder = definitions_root() / "tables"
    return sorted((path.stem.removeprefix("figure") for path in folder.glob("figure*.yaml")), key=table_sort_key)


def read_figure_layout(figure: str) -> tuple[FigureLayout, YamlDocument]:
    """Read and check the file of a figure; return the figure, and the document with the line number of every key."""
    document = read_yaml(definitions_root() / "tables" / f"figure{figure}.yaml")
    layout = document_to_dataclass(FigureLayout, document)
    if layout.figure != figure:
        raise document.error("figure", f"is '{layout.figure}' in the file of figure {figure}")
    for i, panel in enumerate(layout.panels):
        for name, axis in (("x", panel.x), ("y", panel.y)):
            if axis.labels and len(axis.labels) != len(axis.ticks):
                raise document.error(f"panels[{i}].{name}.labels", "must be one label per tick")
        if sum(map(bool, (panel.series, panel.curves, panel.rings))) != 1:
            raise document.error(f"panels[{i}]", "must have either series or curves or rings")
    _check_series(layout, document)
    for reference in layout.cell_references():
        if reference.metric is not None and reference.metric not in METRICS:
            raise document.error(reference.key, unknown_name_message(reference.metric, METRICS, "metric"))
    return layout, document


def _check_series(layout: FigureLayout, document: YamlDocument) -> None:
    labels = {series.label for panel in layout.panels for series in panel.series_and_curves}
    if layout.legend and sorted(layout.legend) != sorted(labels):
        raise document.error("legend", f"must be these labels in some order: {', '.join(sorted(labels))}")
    if layout.custom_series and (layout.custom_series not in labels or len(layout.table_ids()) > 1):
        raise document.error("custom_series", "must be the label of a series, in a figure that shows a single table")
    styles = layout.series_styles()
    if len(styles) > MAX_MARKERS or len({style.colour for style in styles.values()}) > MAX_COLOURS:
        raise document.error("panels", f"at most {MAX_MARKERS} labels in {MAX_COLOURS} colours can be told apart")


def check_references(figure: FigureLayout, document: YamlDocument, tables: Mapping[str, TableLayout]) -> None:
    """Raise ConfigError if a figure names a cell that its tables do not have."""
    for reference in figure.cell_references():
        if reference.table not in tables:
            raise document.error(reference.key, unknown_name_message(reference.table, tables, "table"))
        cells = [cell for row in tables[reference.table].rows for cell in cells_by_group(row).values()]
        if reference.cell not in cells:
            raise document.error(
                reference.key, unknown_name_message(reference.cell, cells, f"cell of table {reference.table}")
            )
