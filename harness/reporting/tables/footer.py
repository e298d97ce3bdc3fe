"""Write the legend below a table: the marks that the table uses, in a few words each. notes.py says the rest."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.marks import used_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import (
    DIFFERENT_LEGEND,
    DIFFERENT_MARK,
    MISSING_TEXT,
    UNCERTAIN_LEGEND,
    UNCERTAIN_MARK,
    lacks_seeds,
)
from harness.reporting.tables.row_labels import REPLACED_MARK, replacements_without_column
from harness.reporting.tables.table import Side, Table, column_sides, visible_rows
from harness.reporting.tables.verdict import INTERVAL_NAME
from harness.specs.diagnosis import COLLAPSED_BELOW_SPREAD
from harness.specs.metrics import METRICS, is_test_metric

MOST_EQUATIONS = 2  # below a table


def legend_lines(table: Table) -> list[str]:
    """Return a short line for each mark that a reader sees in the table; a dash and an empty cell are marks too."""
    ours, of_paper = _shown_numbers(table, "ours"), _shown_numbers(table, "paper")
    uncertain = any(number.paper and number.paper.uncertain for number in of_paper)
    return [
        *_metric_lines(table),
        *_mark_lines(ours),
        *([f"{DIFFERENT_MARK} {DIFFERENT_LEGEND}."] if any(number.differs for number in ours) else []),
        *([f"{UNCERTAIN_MARK} {UNCERTAIN_LEGEND}."] if uncertain else []),
        *_difference_lines(table),
        *_label_lines(table),
        *_equal_run_lines(table),
        *table.layout.legend,
        *_absence_lines(table, ours, of_paper),
        *summarize_verdicts(table),
    ]


def summarize_verdicts(table: Table) -> Iterator[str]:
    """Yield a line that counts the numbers close to the paper's, which have no mark to show that they were compared."""
    if names := [number.verdict.name for number in table.numbers.values() if number.verdict]:
        yield f"Within a point of the published number: {names.count('close')} of {len(names)} compared."


def _shown_numbers(table: Table, side: Side) -> list[CellNumber]:
    places = (
        (cells_by_group(row).get(column.group, ""), column.metric)
        for column in table.layout.number_columns()
        if side in column_sides(table, column)
        for row in visible_rows(table)
    )
    return [table.numbers[place] for place in places if place in table.numbers]


def _metric_lines(table: Table) -> Iterator[str]:
    """Yield the metric of each column, if the headings do not name it."""
    if not table.layout.metrics_in_footer:
        return
    groups_by_metric: dict[str, list[str]] = defaultdict(list)
    for name, group in table.layout.groups.items():
        groups_by_metric[METRICS[table.layout.group_metrics(name)[0]].title].append(group.title)
    lines = [f"{metric}: {', '.join(titles)}" for metric, titles in groups_by_metric.items() if titles != [metric]]
    if lines:
        yield f"{'; '.join(lines)}."


def _mark_lines(ours: list[CellNumber]) -> Iterator[str]:
    in_some_seeds = False
    for mark in used_marks(number.marks for number in ours):
        printed = [one for one in ours if mark.name in one.marks and (one.ours is not None or mark.explains_absence)]
        if printed:
            in_some_seeds |= any(number.marks[mark.name] < number.seeds_known for number in printed)
            yield f"{mark.symbol} {mark.legend}."
    if in_some_seeds:
        yield "k/n after a mark: in k of n seeds."
    if any(lacks_seeds(number) for number in ours):
        yield "(k/n) mean of only k of n seeds."


def _difference_lines(table: Table) -> Iterator[str]:
    shown = list(table.differences.values()) if table.shows_differences else []
    if shown:
        interval = f" [{INTERVAL_NAME} of the paired t-test]" * any(one.interval for one in shown)
        bold = "; bold if significant" * any(one.verdict in ("better", "worse") for one in shown)
        yield f"vs: difference of the means{interval}{bold}."
    if any(one.ours is not None and not one.is_paired for one in shown):
        yield "(unpaired) the two have different seeds, so an interval is Welch's."
    if any(one.interval and not one.repeats_training for one in shown):
        yield "Seeds that repeat only the evaluation show no significance."


def _equal_run_lines(table: Table) -> Iterator[str]:
    """Yield which rows show one and the same run; the notes name every cell."""
    places = table.layout.locate_cells()
    equations = []
    for cells in table.same_run_cells:
        rows = [table.layout.row_name(places[cell][0]) for cell in cells if cell in places]
        if len(set(rows)) > 1:
            equations.append(" = ".join(dict.fromkeys(rows)))
    equations = list(dict.fromkeys(equations))
    if len(equations) > MOST_EQUATIONS:
        equations[MOST_EQUATIONS:] = [f"{len(equations) - MOST_EQUATIONS} more in the notes"]
    if equations:
        yield f"One and the same run: {'; '.join(equations)}."


def _label_lines(table: Table) -> Iterator[str]:
    if any(map(table.layout.is_diagnostic, table.layout.metrics)):
        yield f"Spread: of the projections, from 0 (all equal) to 1; below {COLLAPSED_BELOW_SPREAD} is a collapse."
    if table.used_values:
        yield "(here X) our runs use X instead."
    if any(replacements_without_column(table, cell) for cell in table.cells):
        yield f"{REPLACED_MARK} other settings than published."
    if table.layout.has_paper:  # the caption of a sweep says that its encoders are imported
        names = table.layout.name_encoders(table.imported_cells)
        yield from (f"{name}: an imported encoder, not trained here." for name in names)


def _absence_lines(table: Table, ours: list[CellNumber], of_paper: list[CellNumber]) -> Iterator[str]:
    """Yield what a dash and an empty cell mean in this table."""
    reasons = [_describe_absence(one) for one in ours if one.ours is None and one.status != "quoted"]
    if any(number.paper is None for number in of_paper):
        reasons.append("not published")
    if reasons:
        yield f"{MISSING_TEXT} {', or '.join(dict.fromkeys(reasons))}."
    if any(number.status == "quoted" and number.paper for number in ours):
        yield "Blank: not measured by us."
    if table.layout.hidden_cells and any(is_test_metric(number.metric) for number in ours):
        yield "Blank: only a method's best validation score shows its test result."


def _describe_absence(number: CellNumber) -> str:
    if number.status in ("failed", "outdated", "diverged"):
        return number.status
    if number.status == "stopped":
        return "stopped early"
    return "data not prepared" if number.commands or not number.seeds_required else "no result yet"
