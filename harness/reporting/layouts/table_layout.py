"""The layout of a table (caption, rows, columns, the paper's numbers), and how tables/table<ID>.yaml is read."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain

from harness.config.expansion.expand import declared_cell_ids
from harness.config.expansion.resolve import list_metric_names
from harness.config.experiment.built_in import list_table_files, table_ids
from harness.config.experiment.labels import describe_values
from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.from_dict import unknown_name_message
from harness.core.paths import definitions_root
from harness.core.text import shorten_hashes
from harness.reporting.layouts.protocol_tables import protocol_cells
from harness.specs.kinds import get_metric
from harness.specs.meanings import list_settings
from harness.specs.metric_names import read_metric_name, shown_name
from harness.specs.pretraining import PretrainSpec

LabelValue = bool | int | float | str | None
TableRow = dict[str, LabelValue | dict[str, str]]
COLLAPSE_METRIC = "pretrain.spread"
NO_GROUP = ""  # used in place of the name of a group in tables that have no groups
GROUP_LABEL = "group"  # in a layout's `pivot`, the column with the titles of the groups
TRIAL_COLUMN = "trial"  # only in the table of a search's trials, which shows no test results
GROUP_KEY = "competitors"  # a hidden label; search rows with the same value compete with each other


@dataclass(frozen=True, kw_only=True)
class PaperNumber:
    """A number that the paper prints.

    `half_range` is half the difference between the highest and lowest result of three seeds. The paper prints
    `half_range` only if it is above 0.25. A number is `uncertain` if we may have misread it.

    If the paper's tables disagree about this run by a point or more, `across_tables` lists their different numbers.

    The number of seeds and the noise of a number from an experiment's `published:` are unknown, so it gets no verdict.
    """

    mean: float
    half_range: float | None = None
    across_tables: tuple[float, ...] = ()
    uncertain: bool = False
    has_known_noise: bool = True


@dataclass(frozen=True, kw_only=True)
class ColumnGroup:
    """Neighbouring columns with a common title; if `metrics` is empty, the columns show the metrics of the table."""

    title: str
    metrics: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class BoldRule:
    """The rule by which the best numbers of a table are printed in bold.

    Attributes:
        best: whether the best number is printed in bold at all.
        across_groups: whether the numbers of all groups are compared with each other, instead of each column by itself.
        within: the name of a label column; only rows with the same label in this column are compared with each other.

    """

    best: bool = True
    across_groups: bool = False
    within: str | None = None


@dataclass(frozen=True, kw_only=True)
class CustomRowLabels:
    """The labels of a row that repeats a BYOL row with a custom encoder or method.

    Attributes:
        name_in: the label column that names the encoder or method.
        keep: the label columns that describe the evaluation, and are therefore the same as in BYOL's row.
        as_column: whether BYOL is a group of columns, so that another group is added instead of a row.
        method_note: a note on how the table changes a method that has a custom recipe.

    """

    name_in: str = "method"
    keep: tuple[str, ...] = ()
    as_column: bool = False
    method_note: str = ""


@dataclass(frozen=True)
class NumberColumn:
    """A column of numbers, with its headings from top to bottom."""

    group: str
    metric: str
    headings: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class DeclaredLayout:
    """The keys that tables/table<ID>.yaml may have. The columns with labels come first, then each group's metrics.

    Attributes:
        table: the table's id, as in the file name.
        source: where the published numbers come from.
        columns: the columns with labels, and their headings.
        rows: for each row, its labels and the name of its `cell`. In a table with groups, `cells` names a cell for each
            group. In `rows` and `quoted`, a pattern such as `"{group}_4096"` stands for the cells of all groups.
        paper: the numbers that the paper prints, by cell and metric.
        doubts: where the paper contradicts itself, or others could not reproduce it; `notes` gives our interpretation.
        notes: everything else that a reader of the table should know.
        merged: the label columns in which a label is printed only once if several neighbouring rows have it.
        settings: the label columns that show a setting of the run. If the profile changes a setting that a label shows,
            the new value is added to the label. A row may leave such a column blank.
        quoted: the cells whose numbers the paper quotes from other work.
        citations: for a label or the title of a group, the keys of the works in tables/references.bib that the paper
            cites for it.
        simclr: which SimCLR variant the table compares with BYOL, as a phrase that follows "SimCLR".
        shows_collapse: whether small profiles, at which even a collapsed encoder may score well, add a column for the
            output standard deviation and a row for the untrained encoder.
        pivot: transposes the printed table to one row per group. Maps the label columns to keep to their headings;
            `group` is the column of group titles. The other labels become headings of the number columns.
        pivot_beside_paper: the `pivot` of the view that shows the paper's numbers beside ours.
        title: the displayed title; by default, `Table` and the table's number.

    """

    table: str
    caption: str
    metrics: tuple[str, ...] = ()
    columns: dict[str, str]
    rows: tuple[TableRow, ...]
    paper: dict[str, dict[str, PaperNumber]]
    source: str
    notes: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()
    groups: dict[str, ColumnGroup] = field(default_factory=dict)
    merged: tuple[str, ...] = ()
    settings: dict[str, str] = field(default_factory=dict)
    bold: BoldRule = BoldRule()
    custom_row: CustomRowLabels = CustomRowLabels()
    quoted: tuple[str, ...] = ()
    citations: dict[str, tuple[str, ...]] = field(default_factory=dict)
    simclr: str = ""
    shows_collapse: bool = False
    pivot: dict[str, str] = field(default_factory=dict)
    pivot_beside_paper: dict[str, str] = field(default_factory=dict)
    title: str = ""


@dataclass(frozen=True, kw_only=True)
class TableLayout(DeclaredLayout):
    """The complete layout of a table: the declared fields, with patterns expanded, and the fields derived by code.

    A sweep has no file in tables/, so experiment_layout.py also fills in its declared fields.

    Attributes:
        name: the table's name in commands and file names.
        paper_table: the id of the paper's table that this layout is based on, if any.
        legend: the few notes that are needed to read the numbers correctly; they are printed below the table.
        differences: a sentence for the caption, with the settings that differ between rows but have no column.
        differing_settings: the headings and rows of a table with the values of these settings, for the notes.
        custom_caption: the user's caption, which replaces `caption` and the description of the setup.
        wide: whether the LaTeX float spans both columns of a two-column paper even if it would fit into one.
        tuned_columns: the label columns of a table of winners that show the selected hyperparameters.
        tuning: the note on how these hyperparameters were selected.
        raw_latex: the LaTeX texts that are the user's own or harmless; they are not escaped in .tex files.
        custom_rows: the label of the custom method or encoder in each cell that repeats a BYOL cell.
        row_names, metric_titles: cell names and metric headings that replace the defaults.
        cell_metrics: the metrics of each cell that has only some of the table's metrics.
        matrix_labels: in a matrix, the labels that each cell would have in a row of its own.

    """

    name: str = ""
    paper_table: str = ""
    legend: tuple[str, ...] = ()
    differences: str = ""
    differing_settings: tuple[tuple[str, ...], ...] = ()
    custom_caption: str = ""
    wide: bool = False
    tuned_columns: tuple[str, ...] = ()
    tuning: str = ""
    raw_latex: tuple[str, ...] = ()
    custom_rows: dict[str, str] = field(default_factory=dict)
    row_names: dict[str, str] = field(default_factory=dict)
    metric_titles: dict[str, str] = field(default_factory=dict)
    cell_metrics: dict[str, tuple[str, ...]] = field(default_factory=dict)
    matrix_labels: dict[str, TableRow] = field(default_factory=dict)

    @property
    def has_paper(self) -> bool:
        return bool(self.paper_table)

    @property
    def shows_paper(self) -> bool:
        """Return whether published numbers are shown beside ours, as in the papers' tables and for released models."""
        return self.has_paper or bool(self.paper)

    @property
    def published_heading(self) -> str:
        """Return the heading of the published numbers, which an experiment may take from a benchmark or a README."""
        return "paper" if self.has_paper else "published"

    @property
    def first_column(self) -> str:
        return next(iter(self.columns), "")

    @property
    def metrics_in_legend(self) -> bool:
        """Return whether each group has a single metric, which the legend then names, as in the paper."""
        return bool(self.groups) and all(len(group.metrics) == 1 for group in self.groups.values())

    def is_diagnostic(self, metric: str) -> bool:
        """Return whether a column only explains the scores beside it, and so has no ±, marks or published numbers."""
        return self.shows_collapse and metric == COLLAPSE_METRIC

    def has_metric(self, cell_id: str, metric: str) -> bool:
        """Return whether a cell has one of the metrics of its group of columns."""
        return cell_id not in self.cell_metrics or metric in self.cell_metrics[cell_id]

    def metric_title(self, metric: str) -> str:
        return self.metric_titles[metric] if metric in self.metric_titles else get_metric(metric).title

    def group_title(self, group: str) -> str:
        return self.groups[group].title if group in self.groups else ""

    def group_metrics(self, group: str) -> tuple[str, ...]:
        if group in self.groups and self.groups[group].metrics:
            return self.groups[group].metrics
        return self.metrics

    def number_columns(self) -> list[NumberColumn]:
        """Return the columns of numbers.

        If all groups show the same metrics, the heading of a metric is above the headings of the groups, as in the
        paper.
        """
        if not self.groups:
            return [NumberColumn(NO_GROUP, metric, (self.metric_title(metric),)) for metric in self.metrics]
        columns = []
        if not any(group.metrics for group in self.groups.values()):
            for metric in self.metrics:
                for name, group in self.groups.items():
                    headings = tuple(filter(None, (self.metric_title(metric), group.title)))
                    columns.append(NumberColumn(name, metric, headings))
            return columns
        for name, group in self.groups.items():
            for metric in self.group_metrics(name):
                headings = (group.title,) if self.metrics_in_legend else (group.title, self.metric_title(metric))
                columns.append(NumberColumn(name, metric, headings))
        return columns

    def shown_settings(self, cell_id: str) -> dict[str, str]:
        """Return the entries of `settings` whose column has a label in this cell's row."""
        if not self.settings:
            return {}
        row, _ = self.locate_cells().get(cell_id, (TableRow(), NO_GROUP))
        return {column: setting for column, setting in self.settings.items() if row.get(column) is not None}

    def locate_cells(self) -> dict[str, tuple[TableRow, str]]:
        """Return the row and the group of each cell."""
        places = {}
        for row in self.rows:
            for group, cell_id in cells_by_group(row).items():
                places[cell_id] = (row, group)
        return places

    def cell_names(self) -> dict[str, str]:
        """Return a readable name for each cell: the name of its row, followed by its group if the table has groups."""
        names = {}
        for cell_id, (row, group) in self.locate_cells().items():
            names[cell_id] = self.row_name(row)
            if group in self.groups:
                names[cell_id] += f", {self.groups[group].title}"
        return names | self.row_names

    def short_names(self, cell_ids: Collection[str]) -> list[str]:
        """Return readable names for the given cells; if all cells of a row are given, return the row's name once."""
        names = self.cell_names()
        short_names = []
        for row in self.rows:
            all_cells = list(cells_by_group(row).values())
            given_cells = [cell_id for cell_id in all_cells if cell_id in cell_ids]
            if given_cells == all_cells:
                short_names.append(self.row_name(row))
            else:
                short_names += [names[cell_id] for cell_id in given_cells]
        return short_names

    def find_label(self, cell_ids: Collection[str], unlike: Collection[str]) -> str:
        """Return the first label that all these cells have and none of the others has, or else an empty string."""
        own = []
        of_others = []
        for cell_id, (row, group) in self.locate_cells().items():
            labels = [*map(row.get, self.columns), self.group_title(group)]
            if cell_id in cell_ids:
                own.append(labels)
            elif cell_id in unlike:
                of_others += labels
        for label in chain(*own):
            if isinstance(label, str) and label not in of_others and all(label in labels for labels in own):
                return label
        return ""

    def name_encoders(self, cell_ids: Collection[str]) -> list[str]:
        """Return readable names for the encoders of the given cells; a custom encoder is named only once."""
        custom = dict.fromkeys(self.custom_rows[cell_id] for cell_id in cell_ids if cell_id in self.custom_rows)
        others = [cell_id for cell_id in cell_ids if cell_id not in self.custom_rows]
        return [*self.short_names(others), *custom]

    def row_name(self, row: TableRow) -> str:
        """Return a readable name for a row, such as `BYOL` or `no predictor, target network, β 1`.

        The name is the row's first label if no other row has this label, and otherwise all labels of the row. If a row
        has no labels, its name is the name of its cell.
        """
        first_cell, *_ = cells_by_group(row).values()
        if first_cell in self.row_names and not self.matrix_labels:  # a row of a matrix has several values
            return self.row_names[first_cell]
        first_labels = [other.get(self.first_column) for other in self.rows]
        label = row.get(self.first_column)
        if isinstance(label, str) and first_labels.count(label) == 1:
            return label
        labels = [_label_in_words(title, row.get(column)) for column, title in self.columns.items()]
        if any(labels):
            return ", ".join(filter(None, labels))
        return first_cell


def _label_in_words(title: str, value: LabelValue | dict[str, str]) -> str:
    """Return a label that can be understood alone: the heading of its column is added to numbers and check marks."""
    if value is None or isinstance(value, str):
        return value or ""
    return describe_values({title: value})


def format_setting(value: object) -> str:
    return f"{value:.4g}" if isinstance(value, float) else shorten_hashes(value)


def cells_by_group(row: TableRow) -> dict[str, str]:
    """Return the cells of a row by their groups; in a table without groups, the only key is NO_GROUP."""
    cells = row.get("cells")
    return cells if isinstance(cells, dict) else {NO_GROUP: str(row["cell"])}


# Reading tables/table<ID>.yaml


def table_layout_ids() -> list[str]:
    """Return the ids of all tables that can be printed, in the paper's order."""
    return list_table_files(definitions_root() / "tables")


def read_table_layout(table_id: str) -> TableLayout:
    """Read and check the layout of a table.

    The rows must show three kinds of cells completely, and no others: the cells that experiments/tables declares; the
    cells whose numbers the paper quotes from other work; and the cells that `protocol_cells` returns.
    """
    document = read_yaml(definitions_root() / "tables" / f"table{table_id}.yaml")
    declared = document_to_dataclass(DeclaredLayout, document)
    if declared.table != table_id:
        raise document.error("table", f"is '{declared.table}', but must be '{table_id}' to match the file name")
    quoted: list[str] = []
    for pattern in declared.quoted:
        quoted += _expand_group_pattern(declared, pattern).values()
    expanded = replace(
        declared,
        title=declared.title or f"Table {table_id}",
        rows=tuple(_expand_rows(declared, document)),
        quoted=tuple(quoted),
    )
    layout = TableLayout(**vars(expanded), name=f"table{table_id}", paper_table=table_id)
    _check_rows(layout, document)
    layout = _read_metric_names(layout, document)
    _check_metrics(layout, document)
    _check_columns(layout, document)
    return layout


def _expand_rows(layout: DeclaredLayout, document: YamlDocument) -> Iterator[TableRow]:
    """Yield the rows; each pattern such as `{group}_4096` is replaced by the cells of all groups."""
    for number, row in enumerate(layout.rows):
        where = f"rows[{number}]"
        name = "cells" if layout.groups else "cell"
        for key in row:
            _check_known(key, [name, *layout.columns], "column", document, where)
        declared = row.get(name)
        if declared is None:
            raise document.error(where, f"has no {name.removesuffix('s')}")
        if not layout.groups:
            yield row
            continue
        cells = declared if isinstance(declared, dict) else _expand_group_pattern(layout, str(declared))
        if NO_GROUP in cells:
            problem = f"cells: '{declared}' needs a {{group}}, which stands for {', '.join(layout.groups)}"
            raise document.error(where, problem)
        for group in cells:
            _check_known(group, layout.groups, "group", document, f"{where}.cells")
        yield {**row, "cells": cells}


def _expand_group_pattern(layout: DeclaredLayout, cells: str) -> dict[str, str]:
    """Replace a pattern such as `{group}_4096` by the cells of all groups.

    A name without `{group}` stands for a single cell.
    """
    if "{group}" not in cells:
        return {NO_GROUP: cells}
    return {group: cells.replace("{group}", group) for group in layout.groups}


def _check_rows(layout: TableLayout, document: YamlDocument) -> None:
    declared = declared_cell_ids(layout.table) if layout.table in table_ids() else ()
    for cell_id in layout.quoted:
        if cell_id in declared:
            problem = (
                f"'{cell_id}' cannot be quoted, because experiments/tables/table{layout.table}.yaml declares its runs"
            )
            raise document.error("quoted", problem)
    cell_ids = (*declared, *layout.quoted, *protocol_cells(layout.table))
    shown = []
    for number, row in enumerate(layout.rows):
        for cell_id in cells_by_group(row).values():
            _check_known(cell_id, cell_ids, "cell", document, f"rows[{number}]")
            shown.append(cell_id)
    if missing := [cell_id for cell_id in cell_ids if cell_id not in shown]:
        raise document.error("rows", f"has no row for {', '.join(missing)}")
    if len(set(shown)) != len(shown):
        raise document.error("rows", "shows a cell twice")
    for cell_id in layout.paper:
        _check_known(cell_id, cell_ids, "cell", document, f"paper.{cell_id}")


def _read_metric_names(layout: TableLayout, document: YamlDocument) -> TableLayout:
    """Return the layout with the stored name of each metric; raise ConfigError for an unknown name."""
    known = list_metric_names()

    def read(written: str, key: str) -> str:
        name = read_metric_name(written, known)
        if name not in known:
            raise document.error(key, unknown_name_message(written, list(map(shown_name, known)), "metric"))
        return name

    metrics = tuple(read(metric, "metrics") for metric in layout.metrics)
    groups = {}
    for name, group in layout.groups.items():
        groups[name] = replace(group, metrics=tuple(read(metric, f"groups.{name}.metrics") for metric in group.metrics))
    paper = {}
    for cell_id, numbers in layout.paper.items():
        paper[cell_id] = {read(metric, f"paper.{cell_id}"): number for metric, number in numbers.items()}
    return replace(layout, metrics=metrics, groups=groups, paper=paper)


def _check_metrics(layout: TableLayout, document: YamlDocument) -> None:
    if not layout.groups and not layout.metrics:
        raise document.error("metrics", "needs at least one metric")
    for name in layout.groups:
        if not layout.group_metrics(name):
            raise document.error(f"groups.{name}", "needs at least one metric")

    places = layout.locate_cells()
    for cell_id, numbers in layout.paper.items():
        _, group_name = places[cell_id]
        for metric in numbers:
            if metric not in layout.group_metrics(group_name):
                raise document.error(f"paper.{cell_id}", f"'{shown_name(metric)}' has no column in this table")


def _check_columns(layout: TableLayout, document: YamlDocument) -> None:
    for name in layout.merged:
        _check_known(name, layout.columns, "column", document, "merged")
    for name in layout.settings:
        _check_known(name, layout.columns, "column", document, "settings")
    if layout.bold.within is not None:
        _check_known(layout.bold.within, layout.columns, "column", document, "bold.within")
    for key, pivot in (("pivot", layout.pivot), ("pivot_beside_paper", layout.pivot_beside_paper)):
        for name in pivot:
            _check_known(name, [*layout.columns, GROUP_LABEL], "column", document, key)
        if pivot and GROUP_LABEL not in pivot:
            raise document.error(key, f"needs the column '{GROUP_LABEL}'")
    for name, setting in layout.settings.items():
        if setting.partition("[")[0] not in list_settings(PretrainSpec):
            raise document.error(f"settings.{name}", f"'{setting}' is not a pretraining setting")


def _check_known(name: str, known: Collection[str], what: str, document: YamlDocument, key: str) -> None:
    if name not in known:
        raise document.error(key, unknown_name_message(name, known, what))
