"""Read and check tables/figure<ID>.yaml."""

from __future__ import annotations

from collections.abc import Sequence

from harness.config.expand import declared_cell_ids
from harness.config.own_rows import OWN_INFIX, list_own_cells, read_own_rows
from harness.config.table_file import read_table_file, table_sort_key
from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.from_dict import unknown_name_message
from harness.core.paths import project_root
from harness.reporting.layouts.figure_layout import MAX_COLOURS, MAX_MARKERS, FigureLayout
from harness.reporting.layouts.own_series import add_own_series
from harness.specs.metrics import METRICS


def figure_ids() -> list[str]:
    """Return the ids of all figures in the paper's order, such as `3a` for figure3a.yaml."""
    folder = project_root() / "tables"
    return sorted((path.stem.removeprefix("figure") for path in folder.glob("figure*.yaml")), key=table_sort_key)


def name_own_figure(figure: str, own_table: str) -> str:
    """Return the id that a figure has with the own rows of its table: `3a-with-mine` for `16-with-mine`."""
    return f"{figure}{OWN_INFIX}{own_table.partition(OWN_INFIX)[2]}"


def own_figure_ids(own_tables: Sequence[str]) -> list[str]:
    """Return the ids of the figures that show these tables with own rows."""
    layouts = [read_figure_layout(figure)[0] for figure in figure_ids()]
    return [
        name_own_figure(layout.figure, table)
        for table in own_tables
        for layout in layouts
        if layout.own_series and layout.table_ids() == (table.partition(OWN_INFIX)[0],)
    ]


def read_figure_layout(figure: str) -> tuple[FigureLayout, YamlDocument]:
    """Read and check the file of a figure; return the figure, and the document with the line number of every key."""
    papers_figure, _, row_names = figure.partition(OWN_INFIX)
    layout, document = _read_figure_file(papers_figure)
    if not row_names:
        return layout, document
    table = f"{layout.table_ids()[0]}{OWN_INFIX}{row_names}"
    own = read_own_rows(table)
    assert own is not None, "`own_figure_ids` lists only figures of saved tables"
    own_cells = list_own_cells(own, read_table_file(own.table)[0], declared_cell_ids(own.table))
    return add_own_series(layout, figure, table, own_cells), document


def _read_figure_file(figure: str) -> tuple[FigureLayout, YamlDocument]:
    document = read_yaml(project_root() / "tables" / f"figure{figure}.yaml")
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
    if layout.own_series and (layout.own_series not in labels or len(layout.table_ids()) > 1):
        raise document.error("own_series", "must be the label of a series, in a figure that shows a single table")
    styles = layout.series_styles()
    if len(styles) > MAX_MARKERS or len({style.colour for style in styles.values()}) > MAX_COLOURS:
        raise document.error("panels", f"at most {MAX_MARKERS} labels in {MAX_COLOURS} colours can be told apart")
