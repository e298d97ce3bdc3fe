"""The layout of a table, from tables/table<ID>.yaml or derived: caption, rows, columns and the paper's numbers."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from harness.config.labels import describe_values
from harness.specs.metrics import METRICS, is_test_metric

LabelValue = bool | int | float | str | None
Row = dict[str, LabelValue | dict[str, str]]
COLLAPSE_METRIC = "pretrain.spread"
NO_GROUP = ""  # used in place of the name of a group in tables that have no groups
TRIAL_COLUMN = "trial"  # only a table of trials has it, which shows no test result
GROUP_KEY = "competitors"  # is not shown; the rows of a search with the same value compete for one winner


@dataclass(frozen=True, kw_only=True)
class PaperNumber:
    """A number that the paper prints.

    `half_range` is half the difference between the highest and lowest result of three seeds. The paper prints
    `half_range` only if it is above 0.25. A number is `uncertain` if we may have misread it.
    """

    mean: float
    half_range: float | None = None
    uncertain: bool = False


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
class Split:
    """The groups or metrics before which LaTeX continues a wide table below, with the paper's numbers and without."""

    beside_paper: tuple[str, ...] = ()
    alone: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class CustomRowLabels:
    """The labels of a row that repeats one of BYOL's with a user's encoder or method.

    Attributes:
        name_in: the label column that names the encoder or method.
        keep: the label columns that describe the evaluation, and are therefore the same as in BYOL's row.
        as_column: whether BYOL is a group of columns, so that another group is added instead of a row.
        method_note: what the notes say about the table's changes to a method that has a recipe of its own.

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
class TableLayout:
    """The layout of a table: first the columns with labels, then the metrics of each group.

    Attributes:
        columns: the columns with labels, and their headings.
        rows: for each row, its labels and the name of its `cell`. In a table with groups, `cells` names a cell for each
            group. In `rows` and `quoted`, a pattern such as `"{group}_4096"` stands for the cells of all groups.
        paper: the numbers that the paper prints, by cell and metric.
        doubts: the places where the paper or its sources contradict themselves; what we made of them is in `notes`.
        notes: everything else that a reader of the table should know.
        legend: the few notes without which its numbers would be misread, and which therefore stand below it.
        merged: the label columns in which a label is printed only once if several neighbouring rows have it.
        settings: the label columns that show a setting of the run. If the profile changes a setting that a label shows,
            the new value is added to the label. A row may leave such a column blank.
        quoted: the cells whose numbers the paper quotes from other work.
        citations: for a label or the title of a group, the keys of the works in tables/references.bib that the paper
            cites for it.
        simclr: which SimCLR the table compares with BYOL, in words that follow its name.
        shows_collapse: whether small profiles, at which even a collapsed encoder may score well, add a column for the
            spread of the projections and a row for the untrained encoder.
        title: what readers call the table, if not `Table` and its number.
        name: what commands and files call the table. No file sets this and the following.
        paper_table: the id of the paper's table whose form this one has, if any.
        custom_rows: the label of the custom method or encoder in each cell that repeats one of BYOL's.
        row_names, metric_titles: names for cells and headings for metrics that take the place of the usual ones.
        cell_metrics: the metrics of those cells that do not have all of the table.
        axes: the settings that vary independently of each other. Settings that vary together count as one.
        baseline_cells: the cells with which the varied ones are compared, and the encoders before their training.
        validation_metric: the metric by which rows are sorted, the best first; empty if they keep their order.
        hidden_cells: the cells whose test results are not shown.
        winners: the cell with the best validation score, of all as `best` and of each row by its id, once it is known.

    """

    table: str
    caption: str
    metrics: tuple[str, ...] = ()
    columns: dict[str, str]
    rows: tuple[Row, ...]
    paper: dict[str, dict[str, PaperNumber]]
    source: str
    notes: tuple[str, ...] = ()
    legend: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()
    groups: dict[str, ColumnGroup] = field(default_factory=dict)
    merged: tuple[str, ...] = ()
    settings: dict[str, str] = field(default_factory=dict)
    bold: BoldRule = BoldRule()
    split: Split = Split()
    custom_row: CustomRowLabels = CustomRowLabels()
    quoted: tuple[str, ...] = ()
    citations: dict[str, tuple[str, ...]] = field(default_factory=dict)
    simclr: str = ""
    shows_collapse: bool = False
    title: str = ""
    name: str = ""
    paper_table: str = ""
    custom_rows: dict[str, str] = field(default_factory=dict)
    row_names: dict[str, str] = field(default_factory=dict)
    metric_titles: dict[str, str] = field(default_factory=dict)
    cell_metrics: dict[str, tuple[str, ...]] = field(default_factory=dict)
    axes: tuple[str, ...] = ()
    baseline_cells: tuple[str, ...] = ()
    validation_metric: str = ""
    hidden_cells: tuple[str, ...] = ()
    winners: dict[str, str] = field(default_factory=dict)

    @property
    def has_paper(self) -> bool:
        return bool(self.paper_table)

    @property
    def shows_paper(self) -> bool:
        """Return whether our numbers stand beside the paper's, as they also do for released encoders."""
        return self.has_paper or bool(self.paper)

    def is_diagnostic(self, metric: str) -> bool:
        """Return whether a column only explains the scores beside it, and so has no ±, marks or published numbers."""
        return self.shows_collapse and metric == COLLAPSE_METRIC

    def shows_result(self, cell: str, metric: str) -> bool:
        """Return whether the table shows our result for a cell and one of its metrics."""
        return metric in self.cell_metrics.get(cell, [metric]) and not (
            cell in self.hidden_cells and is_test_metric(metric)
        )

    def metric_title(self, metric: str) -> str:
        return self.metric_titles[metric] if metric in self.metric_titles else METRICS[metric].title

    def group_metrics(self, group: str) -> tuple[str, ...]:
        own = self.groups[group].metrics if group in self.groups else ()
        return own or self.metrics

    def number_columns(self) -> list[NumberColumn]:
        """Return the columns of numbers.

        If all groups show the same metrics, the heading of a metric stands above the headings of the groups, as in the
        paper.
        """
        if not self.groups:
            return [NumberColumn(NO_GROUP, metric, (self.metric_title(metric),)) for metric in self.metrics]
        titles = {name: group.title for name, group in self.groups.items()}
        if not any(group.metrics for group in self.groups.values()):
            return [
                NumberColumn(name, metric, tuple(filter(None, (self.metric_title(metric), title))))
                for metric in self.metrics
                for name, title in titles.items()
            ]
        plain = self.metrics_in_footer
        return [
            NumberColumn(name, metric, (title,) if plain else (title, self.metric_title(metric)))
            for name, title in titles.items()
            for metric in self.group_metrics(name)
        ]

    def shown_settings(self, cell: str) -> dict[str, str]:
        """Return those entries of `settings` for whose column the row of a cell has a label."""
        if not self.settings:
            return {}
        row, _ = self.locate_cells().get(cell, (Row(), NO_GROUP))
        return {column: setting for column, setting in self.settings.items() if row.get(column) is not None}

    def locate_cells(self) -> dict[str, tuple[Row, str]]:
        """Return the row and the group of each cell."""
        places = {}
        for row in self.rows:
            for group, cell in cells_by_group(row).items():
                places[cell] = (row, group)
        return places

    def cell_names(self) -> dict[str, str]:
        """Return a readable name for each cell: the name of its row, followed by its group if the table has groups."""
        return {
            cell: f"{self.row_name(row)}, {self.groups[group].title}" if group in self.groups else self.row_name(row)
            for row in self.rows
            for group, cell in cells_by_group(row).items()
        }

    def short_names(self, cells: Collection[str]) -> list[str]:
        """Return readable names for the given cells; if all cells of a row are given, return the row's name once."""
        names = self.cell_names()
        short_names = []
        for row in self.rows:
            all_cells = list(cells_by_group(row).values())
            given_cells = [cell for cell in all_cells if cell in cells]
            short_names += [self.row_name(row)] if given_cells == all_cells else [names[cell] for cell in given_cells]
        return short_names

    def name_encoders(self, cells: Collection[str]) -> list[str]:
        """Return readable names for the encoders of the given cells; a custom one is named once for all its rows."""
        custom = dict.fromkeys(self.custom_rows[cell] for cell in cells if cell in self.custom_rows)
        return [*self.short_names([cell for cell in cells if cell not in self.custom_rows]), *custom]

    def row_name(self, row: Row) -> str:
        """Return a readable name for a row, such as `BYOL` or `no predictor, target network, β 1`.

        The name is the row's first label if no other row has this label, and otherwise all labels of the row. If a row
        has no labels, its name is the name of its cell.
        """
        if name := self.row_names.get(str(row.get("cell"))):
            return name
        first = next(iter(self.columns), "")
        label = row.get(first)
        if isinstance(label, str) and [other_row.get(first) for other_row in self.rows].count(label) == 1:
            return label
        labels = (_label_in_words(title, row.get(column)) for column, title in self.columns.items())
        return ", ".join(filter(None, labels)) or next(iter(cells_by_group(row).values()))

    @property
    def metrics_in_footer(self) -> bool:
        """Return whether the table has groups, and declares exactly one metric for each group.

        If each group declares one metric, the metrics are named in the legend below the table instead of its headings,
        as in the paper.
        """
        return bool(self.groups) and all(len(group.metrics) == 1 for group in self.groups.values())


def _label_in_words(title: str, value: LabelValue | dict[str, str]) -> str:
    """Return a label that can be understood alone: the heading of its column is added to numbers and check marks."""
    if value is None or isinstance(value, str):
        return value or ""
    return describe_values({title: value})


def cells_by_group(row: Row) -> dict[str, str]:
    """Return a dictionary from groups to the cells of a row; in a table without groups, its only key is NO_GROUP."""
    cells = row.get("cells")
    return cells if isinstance(cells, dict) else {NO_GROUP: str(row["cell"])}
