"""Format a table's numbers, marks, columns and legend as text, for Markdown, LaTeX and HTML."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Literal

from harness.config.expansion.cell import Benchmark
from harness.config.experiment.labels import lower_heading, title_dataset
from harness.reporting.captions import describe_table
from harness.reporting.frame import MarkCounts
from harness.reporting.layouts.table_layout import (
    GROUP_KEY,
    GROUP_LABEL,
    LabelValue,
    NumberColumn,
    TableRow,
    cells_by_group,
    format_setting,
)
from harness.reporting.statistics import INTERVAL_NAME, MAX_HIDDEN_HALF_RANGE, TOO_FEW_SEEDS, CellNumber, Difference
from harness.reporting.table import Table
from harness.specs.datasets import is_synthetic
from harness.specs.diagnosis import COLLAPSED_BELOW_SPREAD
from harness.specs.kinds import get_metric
from harness.specs.metrics import is_test_metric

MISSING_TEXT = "--"
# all other marks are only in the notes and in the details
SIGNS = {"collapsed": "†", "diverged": "‡", "degraded": "§", "near_collapse": "¶"}
SIGN_MEANINGS = {
    "collapsed": "the projections collapsed",
    "diverged": "diverged",
    "degraded": "the kNN accuracy fell during pretraining",
    "near_collapse": "the projections are close to collapse",
}
DIFFERENT_SIGN = "≠"
QUOTED_SIGN = "*"
# the sign of the exponent is required, because a run key or a commit may look like 12e45
POWER_OF_TEN = re.compile(r"(?<![\w.])(\d+(?:\.\d+)?)e([+-]\d+)(?!\w|\.\d)")
_PRINTED_NUMBER = re.compile(rf"([-+]?\d+)?((?:\.\d+)?(?:e[+-]\d+)?|{MISSING_TEXT})([ {QUOTED_SIGN}].*)?")

Side = Literal["ours", "paper", "ours difference", "paper difference"]


# Numbers


def format_our_number(number: CellNumber) -> str:
    """Return our mean with its ± value and marks, such as `70.5 ± 0.5 (2/3) †`."""
    parts = [format_our_mean(number)]
    if number.plus_minus and number.plus_minus > _find_largest_hidden_spread(number):
        parts.append(f"± {format_spread(number.plus_minus, number)}")
    parts.append(format_seed_signs(number))
    if number.differs:
        parts.append(DIFFERENT_SIGN)
    return " ".join(filter(None, parts))


def _find_largest_hidden_spread(number: CellNumber) -> float:
    unit = get_metric(number.metric).unit
    if unit == "1":  # it would be smaller than the last digit of the mean
        return 10.0 ** int(Decimal(format_our_mean(number)).as_tuple().exponent)
    return MAX_HIDDEN_HALF_RANGE if unit == "percent" and not number.shows_std else 0.0


def format_our_mean(number: CellNumber) -> str:
    if number.status == "quoted":
        return ""
    if number.ours is None:
        return MISSING_TEXT
    return get_metric(number.metric).format_value(number.ours)


def format_spread(spread: float | None, number: CellNumber) -> str:
    """Return what follows ±, with the decimals and the power of ten of the mean: `0.00785 ± 0.00005`.

    A value that would be rounded to zero keeps its first digit, unless the metric has a fixed number of decimals.
    """
    if spread is None:
        return ""
    metric = get_metric(number.metric)
    if metric.unit != "1" or not spread:
        return metric.format_value(spread)
    digits, letter, exponent = format_our_mean(number).partition("e")
    scaled = spread / 10 ** int(exponent or 0)
    decimals = max(len(digits.partition(".")[2]), -Decimal(f"{scaled:.0e}").adjusted())
    return f"{scaled:.{decimals}f}{letter}{exponent}"


def format_seed_signs(number: CellNumber) -> str:
    """Return the symbols for missing, collapsed and diverged seeds."""
    signs = format_signs(select_signed_marks(number), number.seeds_known)
    if number.lacks_seeds:
        signs = f"({number.seeds}/{number.seeds_required}){signs}"
    return signs.strip()


def select_signed_marks(number: CellNumber) -> MarkCounts:
    """Return the marks to print after a number. A missing number can only be marked as diverged."""
    names = ["diverged"] if number.ours is None else list(SIGNS)
    return {name: number.marks[name] for name in names if name in number.marks}


def format_signs(marks: MarkCounts, seeds: int) -> str:
    """Return a string such as ` † ‡ 1/3`. A symbol without a fraction applies to every seed."""
    text = ""
    for name, sign in SIGNS.items():
        if name in marks:
            text += f" {sign}" if marks[name] == seeds else f" {sign} {marks[name]}/{seeds}"
    return text


def format_paper_number(number: CellNumber) -> str:
    """Return the published number with its half range; empty if there is none."""
    if number.paper is None:
        return ""
    mean = format_published(number.paper.mean, number.metric)
    if number.paper.half_range is None:
        return mean
    return f"{mean} ± {format_published(number.paper.half_range, number.metric)}"


def format_published(value: float | None, metric: str) -> str:
    if value is None:
        return ""
    text = get_metric(metric).format_value(value)
    if value and not float(text):  # such as 0.01 in Table 21
        return f"{value:g}"
    # the papers print two decimals of a loss, and further zeros would claim digits that they do not give
    return re.sub(r"(\.\d\d\d*?)0+$", r"\1", text)


def format_difference(difference: Difference) -> str:
    if difference.ours is None:
        return MISSING_TEXT
    text = difference.format_value(difference.ours)
    if difference.interval:
        text += f" [{difference.format_interval(', ')}]"
    if not difference.is_paired:
        text += " (unpaired)"
    return text


def split_at_point(text: str) -> tuple[str, str, str]:
    """Split a printed number for alignment: `70.5 ± 0.3` into `70`, `.5` and ` ± 0.3`.

    An exponent and the dash for a missing number belong to the second part, and any other text to the third.
    """
    number = _PRINTED_NUMBER.fullmatch(text)
    if number is None:
        return "", "", text
    whole, decimals, rest = number.groups("")
    return whole, decimals, rest


# Columns


@dataclass(frozen=True)
class Entry:
    """The text of one row in one column, and the number that it shows, if any.

    A label is `repeated` if it is merged with the same label in the row above.
    """

    text: str
    bold: bool = False
    repeated: bool = False
    number: CellNumber | None = None


@dataclass(frozen=True)
class Column:
    """A column with its headings (top to bottom) and one entry per row. Label columns have no metric.

    `wrap_at` is the width in points at which LaTeX breaks the entries into lines; 0 if it does not.
    """

    headings: tuple[str, ...]
    entries: list[Entry]
    group: str = ""
    metric: str = ""
    side: Side = "ours"
    wrap_at: int = 0

    @property
    def title(self) -> str:
        """Return the headings joined in one line, for formats with a single header row."""
        return ", ".join(self.headings)


def list_columns(table: Table) -> tuple[list[Column], list[Column]]:
    """Return the label columns and the number columns."""
    if table.pivot:
        return _pivot_columns(table)
    return list_label_columns(table), list_number_columns(table)


def list_label_columns(table: Table) -> list[Column]:
    """Return the label columns, with an extra column wherever our runs use different values from the labels."""
    layout = table.layout
    columns = []
    for name, column in _fill_labels(layout.columns, table.rows, layout.merged).items():
        columns.append(column)
        if _has_used_values(table, name):
            entries = [_show_used_values(table, row, name) for row in table.rows]
            columns.append(Column((f"{column.title}, ours",), entries))
    return columns


def _fill_labels(titles: Mapping[str, str], rows: Sequence[TableRow], merged: Sequence[str]) -> dict[str, Column]:
    """Return the label columns by name. Empty columns are omitted, except for the first column."""
    columns = {}
    for place, (name, title) in enumerate(titles.items()):
        entries = []
        above = None
        for row in rows:
            texts = [_format_label(row.get(column)) for column in list(titles)[: place + 1]]
            entries.append(Entry(texts[-1], repeated=name in merged and texts == above))
            above = texts
        if place == 0 or any(entry.text for entry in entries):
            columns[name] = Column((title,), entries)
    return columns


def _format_label(value: LabelValue | dict[str, str]) -> str:
    if isinstance(value, bool):
        return "✓" if value else ""
    return "" if value is None else str(value)


def _has_used_values(table: Table, column: str) -> bool:
    return any(column in cell.used_values for cell in table.cells.values())


def _show_used_values(table: Table, row: TableRow, column: str) -> Entry:
    texts = []
    for cell in filter(None, map(table.cells.get, cells_by_group(row).values())):
        if column in cell.used_values:
            texts.append(format_setting(cell.used_values[column]))
        elif cell.numbers and cell.id not in table.layout.quoted:
            texts.append(_format_label(row.get(column)))
    return Entry(", ".join(dict.fromkeys(texts)))


def list_number_columns(table: Table) -> list[Column]:
    """Return the columns for our numbers, the published numbers and the differences, where applicable."""
    best = find_best_numbers(table)
    columns = []
    for column in table.layout.number_columns():
        numbers = _list_numbers(table, column)
        for side in _list_sides(table, list(filter(None, numbers))):
            entries = []
            for number in numbers:
                if number is None:
                    entries.append(Entry(""))
                else:
                    is_best = (number.cell_id, number.metric, side) in best
                    entries.append(Entry(_format_entry(table, number, side), bold=is_best, number=number))
            headings = _head_column(table, column.headings, side, _name_dataset(table, column, side))
            columns.append(Column(headings, entries, column.group, column.metric, side))
    return columns


def _pivot_columns(table: Table) -> tuple[list[Column], list[Column]]:
    """Return a row for each combination of the labels in a table's `pivot`; the other labels become headings."""
    pivot = table.pivot
    rows: dict[tuple[object, ...], TableRow] = {}
    heads: dict[tuple[str, ...], Column] = {}
    entries: dict[object, Entry] = {}  # by the labels of their rows and the headings of their columns
    columns = list_number_columns(table)
    for place, row in enumerate(table.rows):
        for column in columns:
            entry = column.entries[place]
            if entry.number is None:
                continue
            labels = {**row, GROUP_LABEL: table.layout.group_title(column.group)}
            key = tuple(labels.get(name) for name in pivot)
            rows.setdefault(key, labels)
            if replaced := table.cells[entry.number.cell_id].replaced_dataset:
                rows[key]["our dataset"] = _title_dataset(str(replaced.here))
            headings = _head_pivoted_column(table, row, column)
            heads.setdefault(headings, column)
            entries[key, headings] = entry

    numbers = []
    for headings, column in heads.items():
        own = [entries.get((key, headings), Entry("")) for key in rows]
        if any(entry.text for entry in own):
            numbers.append(replace(column, headings=headings, entries=own))
    titles = {**pivot, "our dataset": "Dataset, ours"}
    return list(_fill_labels(titles, list(rows.values()), list(pivot)[:-1]).values()), numbers


def _head_pivoted_column(table: Table, row: TableRow, column: Column) -> tuple[str, ...]:
    """Return headings such as `BYOL, Places365` and `ours (digits)`, where our runs replace a label's value."""
    layout = table.layout
    names = [name for name in layout.columns if name not in table.pivot and row.get(name)]
    headings = [] if layout.metrics_in_legend else [layout.metric_title(column.metric)]
    if names:
        headings.append(", ".join(_format_label(row[name]) for name in names))
    used = []
    if column.side.startswith("ours"):
        used = [_show_used_values(table, row, name).text for name in names if _has_used_values(table, name)]
    return _head_column(table, headings, column.side, ", ".join(used))


def _list_numbers(table: Table, column: NumberColumn) -> list[CellNumber | None]:
    cell_ids = [cells_by_group(row).get(column.group, "") for row in table.rows]
    return [table.numbers.get((cell_id, column.metric)) for cell_id in cell_ids]


def _list_sides(table: Table, numbers: Sequence[CellNumber]) -> Iterator[Side]:
    if any(number.status != "quoted" or table.quotes(number) for number in numbers):
        yield "ours"
    if any(number.paper for number in numbers) and not table.in_papers_shape:
        yield "paper"
    if table.shows_differences:
        differences = [table.find_difference(number) for number in numbers]
        if any(differences):
            yield "ours difference"
        if any(difference and difference.paper is not None for difference in differences) and not table.in_papers_shape:
            yield "paper difference"


def _format_entry(table: Table, number: CellNumber, side: Side) -> str:
    if number.ours is not None and table.layout.is_diagnostic(number.metric):
        return f"{number.ours:.2f}"
    if side == "ours" and table.quotes(number):
        return format_paper_number(number) + QUOTED_SIGN
    if side == "ours":
        return format_our_number(number)
    if side == "paper":
        return format_paper_number(number)
    difference = table.find_difference(number)
    if difference is None:
        return ""
    return format_difference(difference) if side == "ours difference" else difference.format_paper()


def _head_column(table: Table, subject: Sequence[str], side: Side, dataset: str) -> tuple[str, ...]:
    """Return a column's headings. The last heading says whose numbers it has, and on which dataset."""
    headings = list(subject)
    if side.endswith(" difference"):
        names = {difference.baseline_name for difference in table.differences}
        baseline = names.pop() if len(names) == 1 else "baseline"
        headings[-1] += f" vs {baseline}"
    has_published = any(number.paper for number in table.numbers.values())
    if (table.replaces_datasets or has_published) and not table.in_papers_shape:
        headings.append("ours" if side.startswith("ours") else table.layout.published_heading)
    if dataset:
        headings[-1] += f" ({dataset})"
    return tuple(headings)


def _name_dataset(table: Table, column: NumberColumn, side: Side) -> str:
    """Return the dataset of a column if the profile has replaced it, and the heading above does not name it."""
    names = set()
    for number in filter(None, _list_numbers(table, column)):
        if replaced := table.cells[number.cell_id].replaced_dataset:
            names.add(str(replaced.here if side.startswith("ours") else replaced.paper))
    if len(names) != 1 or column.group in names or table.layout.is_diagnostic(column.metric):
        return ""
    return _title_dataset(names.pop())


def _title_dataset(name: str) -> str:
    return "synthetic" if is_synthetic(name) else title_dataset(name)


def find_best_numbers(table: Table) -> set[tuple[str, str, Side]]:
    """Return the numbers to print in bold: the best of two or more, including ties after rounding.

    Our best number is bold only when the whole group has all its seeds. A difference is bold if it is significant.
    """
    best: set[tuple[str, str, Side]] = set()
    if table.shows_differences:
        for difference in table.differences:
            if difference.is_significant:
                best.add((difference.number.cell_id, difference.number.metric, "ours difference"))
    for metric, compared in _group_compared_numbers(table):
        published = {number.cell_id: number.paper.mean for number in compared if number.paper}
        measured = [number for number in compared if number.status != "quoted"]
        ours = {
            number.cell_id: number.ours for number in measured if number.ours is not None and not number.lacks_seeds
        }
        winners = []
        if all(number.cell_id in ours for number in measured):
            winners = _find_best_cells(ours | published if table.in_papers_shape else ours, metric)
        if table.bold_needs_seeds and _rests_on_one_run(table, measured, winners):
            continue
        best.update((cell_id, metric, "paper") for cell_id in _find_best_cells(published, metric))
        best.update((cell_id, metric, "ours") for cell_id in winners)
    return best


def _rests_on_one_run(table: Table, numbers: Sequence[CellNumber], winners: Sequence[str]) -> bool:
    """Return whether a winner, or any row that is trained here, has a single encoder."""
    for number in numbers:
        spec = table.cells[number.cell_id].spec
        has_one_encoder = number.seeds_required == 1 or number.shares_encoder
        if has_one_encoder and (number.cell_id in winners or (spec and spec.pretraining)):
            return True
    return False


def _group_compared_numbers(table: Table) -> list[tuple[str, list[CellNumber]]]:
    """Return the groups of numbers within which the best is bold, skipping columns that only quote other work."""
    rule = table.layout.bold
    if not rule.best:
        return []
    groups = defaultdict[tuple[str, str, object], list[CellNumber]](list)
    for column in table.layout.number_columns():
        numbers = _list_numbers(table, column)
        only_quotes = all(number.status == "quoted" for number in numbers if number)
        if only_quotes or table.layout.is_diagnostic(column.metric) or not get_metric(column.metric).is_ranked:
            continue
        group = "" if rule.across_groups else column.group
        for row, number in zip(table.rows, numbers, strict=True):
            if number:
                groups[column.metric, group, row.get(rule.within or "")].append(number)
    return [(metric, part) for (metric, _, _), numbers in groups.items() for part in _split_comparable(table, numbers)]


def _split_comparable(table: Table, numbers: Sequence[CellNumber]) -> list[list[CellNumber]]:
    """Divide numbers by their benchmark. A number without runs, such as a quoted one, belongs to every part."""
    parts = defaultdict[Benchmark, list[CellNumber]](list)
    without_runs = []
    for number in numbers:
        if spec := table.cells[number.cell_id].spec:
            parts[spec.benchmark(number.metric)].append(number)
        else:
            without_runs.append(number)
    return [part + without_runs for part in parts.values()] or [without_runs]


def _find_best_cells(values: dict[str, float], metric_name: str) -> list[str]:
    if len(values) < 2:
        return []
    metric = get_metric(metric_name)
    best = max(values.values()) if metric.higher_is_better else min(values.values())
    return [cell_id for cell_id, value in values.items() if metric.format_value(value) == metric.format_value(best)]


# The legend


def legend_lines(table: Table) -> list[str]:
    """Return one line for each symbol in the table, plus the layout's legend."""
    layout = table.layout
    lines = [describe_table(table)] if layout.custom_caption else []  # a custom caption may omit the setup
    key = [*_name_metrics(table), *_explain_signs(table), *_explain_bold(table), *_explain_differences(table)]
    lines += [" ".join(key)] if key and layout.tuning else key  # a table of winners goes into a paper as it is
    for metric in filter(layout.is_diagnostic, layout.metrics):
        scale = f"1 is healthy, < {COLLAPSED_BELOW_SPREAD} collapsed"
        lines.append(f"{layout.metric_title(metric)}: normalised standard deviation of the projections ({scale}).")
    if layout.has_paper:  # the caption of a sweep says that its encoders are imported
        names = table.name_imported_encoders()
        lines += [f"{name}: an imported encoder, not trained here." for name in names]
    lines += filter(None, (layout.tuning, *layout.legend))
    if reasons := [_explain_absence(number) for number in table.expected_numbers if number.ours is None]:
        lines.append(f"{MISSING_TEXT} {', or '.join(dict.fromkeys(reasons))}.")
    if table.hidden_cells and any(is_test_metric(number.metric) for number in table.expected_numbers):
        scope = " per dataset" if _mixes_datasets(table) else ""
        lines.append(f"Test results are shown only for each method's best validation score{scope}.")
    return lines


def _mixes_datasets(table: Table) -> bool:
    """Return whether the first evaluation of a user's experiment has several datasets."""
    specs = [cell.spec for cell in table.shown_cells if cell.spec and not cell.spec.declared.is_extra_evaluation]
    return not table.layout.has_paper and len({spec.dataset for spec in specs}) > 1


def _name_metrics(table: Table) -> Iterator[str]:
    """Yield the metric of each column, if the headings do not name it."""
    if not table.layout.metrics_in_legend:
        return
    groups_by_metric = defaultdict[str, list[str]](list)
    for group in table.layout.groups.values():
        groups_by_metric[table.layout.metric_title(group.metrics[0])].append(group.title)
    parts = [f"{metric}: {', '.join(titles)}" for metric, titles in groups_by_metric.items() if titles != [metric]]
    if parts:
        yield f"{'; '.join(parts)}."


def _explain_signs(table: Table) -> Iterator[str]:
    numbers = table.expected_numbers
    for name, sign in SIGNS.items():
        signed = [number for number in numbers if name in select_signed_marks(number)]
        if not signed:
            continue
        line = f"{sign} {SIGN_MEANINGS[name]}"
        if any(number.marks[name] < number.seeds_known for number in signed):
            line += " (k/n: in k of n seeds)"
        if name == "collapsed":
            line += "; the encoder before the projector may still score well"
        if name == "diverged":
            line += "; accuracy is counted as chance level"
        yield f"{line}."
    if any(number.lacks_seeds for number in numbers):
        yield "(k/n) mean of only k of n seeds."
    if any(number.differs for number in numbers):
        yield f"{DIFFERENT_SIGN} differs from the published number by more than one point and more than seed noise."
    if any(map(table.quotes, table.numbers.values())):
        yield f"{QUOTED_SIGN} published result, not reproduced here."


def _explain_bold(table: Table) -> Iterator[str]:
    """Yield which numbers compete for bold, if any is bold. Bold differences are explained with their column."""
    _, columns = list_columns(table)
    scores = [column for column in columns if not column.side.endswith(" difference")]
    if not any(entry.bold for column in scores for entry in column.entries):
        return
    rule = table.layout.bold
    scope = "evaluation" if table.pivot else "column"
    if rule.across_groups:
        scope = "metric"
    if rule.within and any(row.get(rule.within) for row in table.rows):
        scope += (
            " and method" if rule.within == GROUP_KEY else f" and {lower_heading(table.layout.columns[rule.within])}"
        )
    if _mixes_datasets(table):
        scope += " and dataset"
    yield f"Bold: the best value per {scope}."


def _explain_differences(table: Table) -> Iterator[str]:
    differences = table.differences
    if not (table.shows_differences and differences):
        return
    line = "vs: difference of the means"
    if any(difference.interval for difference in differences):
        line += f" [{INTERVAL_NAME} of the paired t-test]"
    if any(difference.is_significant for difference in differences):
        line += "; bold if significant"
    if any(difference.ours is not None and difference.has_too_few_seeds for difference in differences):
        line += f"; {TOO_FEW_SEEDS}"
    yield f"{line}."
    if any(difference.ours is not None and not difference.is_paired for difference in differences):
        yield "(unpaired) the seeds differ, so any interval is from Welch's t-test."
    if any(difference.interval and difference.number.shares_encoder for difference in differences):
        yield "Significance is not assessed where the seeds repeat only the evaluation."


def _explain_absence(number: CellNumber) -> str:
    if number.status in ("failed", "outdated", "diverged", "not recorded"):
        return number.status
    if number.status == "stopped":
        return "stopped early"
    return "data not prepared" if number.commands or not number.seeds_required else "no result yet"
