"""Read tables/table<ID>.yaml, which contains the layout and caption of a table, and the paper's numbers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, fields, is_dataclass, replace
from typing import Any, ClassVar, Self, get_type_hints

from harness.config.declarations import paper_order, project_root, read_as
from harness.config.yaml_document import Document, read_yaml
from harness.core.from_dict import unknown
from harness.reporting.layouts.protocol_tables import described_cells
from harness.specs.metrics import METRICS
from harness.specs.pretraining import Pretrain

LabelValue = bool | int | float | str | None
Row = dict[str, LabelValue | dict[str, str]]
ALONE = ""  # used in place of the name of a group in tables that have no groups


@dataclass(frozen=True, kw_only=True)
class PaperNumber:
    """A number that the paper prints.

    `half_range` is half the difference between the highest and lowest result of three seeds. The paper prints
    `half_range` only if it is above 0.25.
    """

    mean: float
    half_range: float | None = None


@dataclass(frozen=True, kw_only=True)
class Group:
    """Neighbouring columns with a common title; if `metrics` is empty, the columns show the metrics of the table."""

    title: str
    metrics: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class Bold:
    """The rule by which the best numbers of a table are printed in bold.

    Attributes:
        best: whether the best number is printed in bold at all.
        across_groups: whether the numbers of all groups are compared with each other, instead of each column by itself.
        within: the name of a label column; only rows with the same label in this column are compared with each other.

    """

    best: bool = True
    across_groups: bool = False
    within: str | None = None


@dataclass(frozen=True)
class Leaf:
    """A column of numbers, with its headings from top to bottom."""

    group: str
    metric: str
    headings: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Layout:
    """The layout of a table: first the columns with labels, then the metrics of each group.

    Attributes:
        columns: the columns with labels, and their headings.
        rows: for each row, its labels and the name of its `cell`. In a table with groups, `cells` names a cell for each
            group. In `rows` and `quoted`, a pattern such as `"{group}_4096"` stands for the cells of all groups.
        paper: the numbers that the paper prints, by cell and metric.
        doubts: the places where the paper or its sources contradict themselves.
        notes: everything else that a reader of the table should know.
        merged: the label columns in which a label is printed only once if several neighbouring rows have it.
        settings: the label columns that show a setting of the run. If the profile changes a setting that a label shows,
            the new value is added to the label.
        quoted: the cells whose numbers the paper quotes from other work.

    """

    table: str
    caption: str
    metrics: tuple[str, ...] = ()
    columns: dict[str, str]
    rows: tuple[Row, ...]
    paper: dict[str, dict[str, PaperNumber]]
    source: str
    notes: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()
    groups: dict[str, Group] = field(default_factory=dict)
    merged: tuple[str, ...] = ()
    settings: dict[str, str] = field(default_factory=dict)
    bold: Bold = Bold()
    quoted: tuple[str, ...] = ()
    # whether this is a table of the papers, and not the table of a sweep
    has_paper: ClassVar[bool] = True

    @property
    def shows_paper(self) -> bool:
        """Return whether our numbers stand beside the paper's, as they also do for released encoders."""
        return self.has_paper or bool(self.paper)

    @property
    def name(self) -> str:
        """Return the name of the table's files without their endings, which commands also use as the table's name."""
        return f"table{self.table}"

    @property
    def title(self) -> str:
        return f"Table {self.table}"

    def arranged(self, scores: Callable[[str], Mapping[str, float | None]]) -> Self:
        """Return the layout with the rows in their final order, which may depend on the results.

        `scores(metric)` returns the mean of our results for each cell; None if a seed has no result yet.
        """
        return self

    def shows(self, cell: str, metric: str) -> bool:
        """Return whether the table shows our result for a cell and one of its metrics."""
        return True

    def expects(self, cell: str) -> bool:
        """Return whether a cell without a result will get one, so that the notes below the table name it as missing."""
        return True

    def metrics_of(self, group: str) -> tuple[str, ...]:
        own = self.groups[group].metrics if group in self.groups else ()
        return own or self.metrics

    def leaves(self) -> list[Leaf]:
        """Return the columns of numbers.

        If all groups show the same metrics, the heading of a metric stands above the headings of the groups, as in the
        paper.
        """
        if not self.groups:
            return [Leaf(ALONE, metric, (METRICS[metric].title,)) for metric in self.metrics]
        titles = {name: group.title for name, group in self.groups.items()}
        if not any(group.metrics for group in self.groups.values()):
            return [
                Leaf(name, metric, (METRICS[metric].title, title))
                for metric in self.metrics
                for name, title in titles.items()
            ]
        plain = self.metrics_stand_below
        return [
            Leaf(name, metric, (title,) if plain else (title, METRICS[metric].title))
            for name, title in titles.items()
            for metric in self.metrics_of(name)
        ]

    def names(self) -> dict[str, str]:
        """Return a readable name for each cell: the name of its row, followed by its group if the table has groups."""
        return {
            cell: f"{self.name_of(row)}, {self.groups[group].title}" if group in self.groups else self.name_of(row)
            for row in self.rows
            for group, cell in cells_of(row).items()
        }

    def names_of(self, cells: Collection[str]) -> list[str]:
        """Return readable names for the given cells; if all cells of a row are given, return the row's name once."""
        names, found = self.names(), []
        for row in self.rows:
            own = list(cells_of(row).values())
            among = [cell for cell in own if cell in cells]
            found += [self.name_of(row)] if among == own else [names[cell] for cell in among]
        return found

    def name_of(self, row: Row) -> str:
        """Return a readable name for a row, such as `BYOL` or `no predictor, target network, β 1`.

        The name is the row's first label if no other row has this label, and otherwise all labels of the row. If a row
        has no labels, its name is the name of its cell.
        """
        first = next(iter(self.columns), "")
        label = row.get(first)
        if isinstance(label, str) and [one.get(first) for one in self.rows].count(label) == 1:
            return label
        labels = (_in_words(title, row.get(column)) for column, title in self.columns.items())
        return ", ".join(filter(None, labels)) or next(iter(cells_of(row).values()))

    @property
    def metrics_stand_below(self) -> bool:
        """Return whether the table has groups, and declares exactly one metric for each group.

        If each group declares one metric, the metrics are named in the notes below the table instead of its headings,
        as in the paper.
        """
        return bool(self.groups) and all(len(group.metrics) == 1 for group in self.groups.values())


def _in_words(title: str, value: LabelValue | dict[str, str]) -> str:
    """Return a label that can be understood alone: the heading of its column is added to numbers and check marks."""
    if value is None or isinstance(value, str):
        return value or ""
    title = title[0].lower() + title[1:] if title[1:2].islower() else title
    if isinstance(value, bool):
        return title if value else f"no {title}"
    return f"{title} {value}"


def cells_of(row: Row) -> dict[str, str]:
    """Return a dictionary from groups to the cells of a row; in a table without groups, its only key is ALONE."""
    cells = row.get("cells")
    return cells if isinstance(cells, dict) else {ALONE: str(row["cell"])}


def layout_ids() -> list[str]:
    """Return the ids of all tables that can be printed, in the paper's order."""
    folder = project_root() / "tables"
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=paper_order)


def read_layout(table: str, cells: tuple[str, ...]) -> Layout:
    """Read and check the layout of a table.

    The rows must show three kinds of cells completely, and no others: the cells in `cells`, which have runs; the cells
    whose numbers the paper quotes from other work; and the cells that `described_cells` returns.
    """
    document = read_yaml(project_root() / "tables" / f"table{table}.yaml")
    layout = read_as(Layout, document)
    if layout.table != table:
        raise document.error("table", f"is '{layout.table}' in the file of table {table}")
    layout = replace(
        layout,
        rows=tuple(_rows(layout, document)),
        quoted=tuple(cell for told in layout.quoted for cell in _of_groups(layout, told).values()),
    )
    _check_rows(layout, document, cells)
    _check_metrics(layout, document)
    _check_columns(layout, document)
    return layout


def _rows(layout: Layout, document: Document) -> Iterator[Row]:
    """Yield the rows; each pattern such as `{group}_4096` is replaced by the cells of all groups."""
    for number, row in enumerate(layout.rows):
        where, name = f"rows[{number}]", "cells" if layout.groups else "cell"
        for key in row:
            _known(key, [name, *layout.columns], "column", document, where)
        told = row.get(name)
        if told is None:
            raise document.error(where, f"names no {name.removesuffix('s')}")
        if not layout.groups:
            yield row
            continue
        cells = told if isinstance(told, dict) else _of_groups(layout, str(told))
        if ALONE in cells:
            raise document.error(
                where, f"cells: '{told}' needs a {{group}}, which stands for {', '.join(layout.groups)}"
            )
        for group in cells:
            _known(group, layout.groups, "group", document, f"{where}.cells")
        yield {**row, "cells": cells}


def _of_groups(layout: Layout, cells: str) -> dict[str, str]:
    """Replace a pattern such as `{group}_4096` by the cells of all groups.

    A name without `{group}` stands for a single cell.
    """
    if "{group}" not in cells:
        return {ALONE: cells}
    return {group: cells.replace("{group}", group) for group in layout.groups}


def _check_rows(layout: Layout, document: Document, declared: tuple[str, ...]) -> None:
    for cell in layout.quoted:
        if cell in declared:
            problem = f"'{cell}' has runs: experiments/tables/table{layout.table}.yaml declares them"
            raise document.error("quoted", problem)
    cells = (*declared, *layout.quoted, *described_cells(layout.table))
    shown = [(number, cell) for number, row in enumerate(layout.rows) for cell in cells_of(row).values()]
    for number, cell in shown:
        _known(cell, cells, "cell", document, f"rows[{number}]")
    once = {cell for _, cell in shown}
    if missing := [cell for cell in cells if cell not in once]:
        raise document.error("rows", f"has no row for {', '.join(missing)}")
    if len(once) != len(shown):
        raise document.error("rows", "shows a cell twice")
    for cell in layout.paper:
        _known(cell, cells, "cell", document, f"paper.{cell}")


def _check_metrics(layout: Layout, document: Document) -> None:
    groups = {cell: group for row in layout.rows for group, cell in cells_of(row).items()}
    for group in layout.groups or (ALONE,):
        own = bool(layout.groups) and bool(layout.groups[group].metrics)
        key = f"groups.{group}.metrics" if own else "metrics"
        if not layout.metrics_of(group):
            raise document.error(f"groups.{group}" if layout.groups else "metrics", "names no metric")
        for metric in layout.metrics_of(group):
            _known(metric, METRICS, "metric", document, key)
    for cell, numbers in layout.paper.items():
        for metric in numbers:
            _known(metric, METRICS, "metric", document, f"paper.{cell}")
            if metric not in layout.metrics_of(groups[cell]):
                raise document.error(f"paper.{cell}", f"'{metric}' has no column in this table")


def _check_columns(layout: Layout, document: Document) -> None:
    within = () if layout.bold.within is None else (layout.bold.within,)
    for key, names in (("merged", layout.merged), ("settings", layout.settings), ("bold.within", within)):
        for name in names:
            _known(name, layout.columns, "column", document, key)
    for name, setting in layout.settings.items():
        if not _is_field(Pretrain, setting.partition("[")[0]):
            raise document.error(f"settings.{name}", f"'{setting}' is not a pretraining setting")


def _is_field(cls: Any, dotted: str) -> bool:
    name, _, rest = dotted.partition(".")
    if not is_dataclass(cls) or name not in (one.name for one in fields(cls)):
        return False
    return not rest or _is_field(get_type_hints(cls)[name], rest)


def _known(name: str, known: Collection[str], what: str, document: Document, key: str) -> None:
    if name not in known:
        raise document.error(key, unknown(name, known, what))
