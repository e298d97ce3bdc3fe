"""Render a table and its details as CSV. The columns depend neither on the profile nor on the results."""

import csv
import io
import json
from collections import Counter
from collections.abc import Iterable, Sequence

from harness.config.expansion.seen_labels import has_seen_labels
from harness.config.experiment.cells import is_before_training
from harness.core.text import escape_controls
from harness.reporting.formats.text_table import SIGNS
from harness.reporting.frame import MARK_COLUMNS, name_columns
from harness.reporting.layouts.table_layout import NO_GROUP, TableLayout, cells_by_group
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table, TableCell
from harness.specs.metric_names import shown_name

Fields = dict[str, object]

CELL_COLUMNS = ("seeds", "status", *SIGNS, "evaluated_on", "profile")
NUMBER_ENDINGS = ("", "_half_range", "_std", "_paper", "_paper_half_range")
DIFFERENCE_ENDINGS = ("_difference", "_difference_low", "_difference_high", "_paper_difference")
DETAIL_COLUMNS = (
    *("table", "cell", "name", "metric", "ours", "ours_half_range", "ours_std", "seeds", "status"),
    *("paper", "paper_half_range", "paper_uncertain", "delta", "delta_low", "delta_high", "verdict"),
    *("baseline", "difference", "difference_low", "difference_high", "paper_difference", "difference_verdict"),
    *MARK_COLUMNS,
    *("changed_code", "equal_to", "run_keys", "by_seed", "settings"),
)
_FORMULA_STARTS = ("=", "+", "-", "@")


def render_csv(table: Table) -> str:
    """Return one row for each cell, with its labels and its unrounded numbers."""
    layout = table.layout
    metrics = _name_metrics(layout)
    endings = NUMBER_ENDINGS + (DIFFERENCE_ENDINGS if table.shows_differences else ())
    scores = [name for metric, name in metrics.items() if not layout.is_diagnostic(metric)]
    last = [name + ending for name in scores for ending in endings]
    last += ["output_std"] if layout.shows_collapse else []
    last += ["baseline", "paired"] if table.shows_differences else []
    last += CELL_COLUMNS
    with_labels = {cell.id for cell in table.shown_cells if cell.spec and has_seen_labels(cell.spec)}
    last += ["pretrained_with_labels"] if with_labels else []
    first = ["cell", "name", "group"] if layout.groups else ["cell", "name"]
    label_columns = next(iter(layout.matrix_labels.values()), layout.columns)
    labels = name_columns(label_columns, taken=[*first, *last])
    columns = list(
        dict.fromkeys([*first, *labels.values(), *(f"{setting}_ours" for setting in layout.settings), *last])
    )

    names = layout.cell_names()
    numeric: set[str] = set()
    for row in layout.matrix_labels.values() or layout.rows:
        numeric.update(label for label in labels if isinstance(row.get(label), int | float))
    rows: list[Sequence[object]] = [columns]
    places = layout.locate_cells()
    for cell in table.shown_cells:
        shown_row, group = places[cell.id]
        row = layout.matrix_labels.get(cell.id, shown_row)
        fields: Fields = {"cell": cell.id, "name": names[cell.id], "pretrained_with_labels": cell.id in with_labels}
        if list(cells_by_group(shown_row).values()).count(cell.id) == 1:  # a matrix may repeat a cell in several groups
            fields["group"] = layout.group_title(group)
        for label, name in labels.items():
            if not (label in numeric and is_before_training(cell.id)):  # its label is a word
                fields[name] = row.get(label)
        if cell.spec:
            fields |= {f"{label}_ours": cell.used_values.get(label, row.get(label)) for label in layout.settings}
        fields |= _list_numbers(table, cell, metrics)
        rows.append([fields.get(column) for column in columns])
    return join_rows(rows)


def _name_metrics(layout: TableLayout) -> dict[str, str]:
    """Return a column name such as `valid_top1` for each metric, or `knn_top1` if a cell has two such scores."""
    short = {column.metric: shown_name(column.metric).partition(".")[2] for column in layout.number_columns()}
    ambiguous = set()
    for group in layout.groups or [NO_GROUP]:
        counts = Counter(short[metric] for metric in layout.group_metrics(group))
        ambiguous |= {name for name, count in counts.items() if count > 1}
    ambiguous |= {"cell", "name", "group", "baseline", "paired", *CELL_COLUMNS}  # custom metrics can have any name
    names = {metric: shown_name(metric) if name in ambiguous else name for metric, name in short.items()}
    return {metric: name.replace(".", "_") for metric, name in names.items()}


def _list_numbers(table: Table, cell: TableCell, metrics: dict[str, str]) -> Fields:
    """Return the fields for the numbers of one cell. `seeds` and `status` describe the number with the fewest seeds."""
    numbers = list(cell.numbers.values())
    fields: Fields = {}
    for number in numbers:
        name = metrics[number.metric]
        paper = (number.paper.mean, number.paper.half_range) if number.paper else (None, None)
        values = dict(zip(NUMBER_ENDINGS, (number.ours, number.half_range, number.std, *paper), strict=True))
        if difference := table.find_difference(number):
            amounts = (difference.ours, *(difference.interval or (None, None)), difference.paper)
            values |= zip(DIFFERENCE_ENDINGS, amounts, strict=True)
            fields |= {"baseline": difference.baseline.cell_id, "paired": difference.is_paired}
        fields |= {name + ending: value for ending, value in values.items()}

    scores = [
        number for number in numbers if number.status != "quoted" and not table.layout.is_diagnostic(number.metric)
    ]
    weakest = min(scores or numbers, key=lambda number: number.seeds)
    return fields | {
        "seeds": weakest.seeds,
        "status": weakest.status,
        **{mark: cell.marks[mark] for mark in SIGNS},
        "evaluated_on": cell.spec.dataset if cell.spec else None,
        "profile": table.profile,
    }


def render_details(table: Table) -> str:
    """Return one row per number. The values by seed and the settings that vary between cells are JSON objects."""
    names = table.layout.cell_names()
    rows: list[Sequence[object]] = [DETAIL_COLUMNS]
    for cell in table.shown_cells:
        for number in cell.numbers.values():
            fields = _list_details(table, cell, number) | {"name": names[cell.id]}
            rows.append([fields.get(column) for column in DETAIL_COLUMNS])
    return join_rows(rows)


def _list_details(table: Table, cell: TableCell, number: CellNumber) -> Fields:
    fields: Fields = {
        "table": table.layout.table,
        "cell": cell.id,
        "metric": shown_name(number.metric),
        "ours": None if number.ours is None else float(number.ours),
        "ours_half_range": number.half_range,
        "ours_std": number.std,
        "seeds": number.seeds,
        "status": number.status,
        "run_keys": " ".join(number.run_keys),
        "changed_code": len(cell.remarks.changed_seeds) or None,
        "by_seed": json.dumps({seed: _format_field(value) for seed, value in number.values.items()}),
        "settings": json.dumps(cell.varied_settings, ensure_ascii=False),
        **number.marks,
    }
    for group in table.same_condition_cells:
        if cell.id in group:
            fields["equal_to"] = " ".join(other for other in group if other != cell.id)
    if paper := number.paper:
        fields["paper"] = float(paper.mean)
        fields["paper_half_range"] = paper.half_range
        fields["paper_uncertain"] = 1 if paper.uncertain else None
        fields["delta"] = None if number.is_toy else number.delta
    if verdict := number.verdict:
        fields["verdict"] = verdict.name
        if number.published_range:
            fields["verdict"] = f"{verdict.name} (published range {number.published_range})"
        fields["delta_low"] = round(verdict.low, 3)
        fields["delta_high"] = round(verdict.high, 3)
    if difference := table.find_difference(number):
        fields["baseline"] = difference.baseline.cell_id
        fields["difference"] = difference.ours
        fields["difference_low"], fields["difference_high"] = difference.interval or (None, None)
        fields["paper_difference"] = difference.paper
        fields["difference_verdict"] = difference.verdict
    return fields


def join_rows(rows: Iterable[Sequence[object]]) -> str:
    """Return rows as the text of a CSV file that is safe to open in a spreadsheet. None gives an empty field."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    for row in rows:
        writer.writerow(map(_format_field, row))
    return out.getvalue()


def _format_field(value: object) -> object:
    """Round floats to twelve significant digits, and escape strings that a spreadsheet would treat as formulas."""
    if isinstance(value, float):
        return float(f"{round(value, 12):.12g}") + 0.0  # adding 0.0 turns -0.0 into 0.0
    if isinstance(value, str):
        text = escape_controls(value)
        return f"'{text}" if text.lstrip().startswith(_FORMULA_STARTS) else text
    return value
