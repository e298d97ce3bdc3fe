"""Render a table as CSV, and its per-seed details as a second CSV file."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Sequence

from harness.core.text import escape_controls
from harness.reporting.formats.text_table import QUOTED_SIGN, Column, Side, format_our_signs, list_columns
from harness.reporting.frame import MARK_COLUMNS
from harness.reporting.statistics import CellNumber, Difference
from harness.reporting.table import Table
from harness.specs.metric_names import shown_name

Fields = dict[str, object]

DETAIL_COLUMNS = (
    *("table", "cell", "name", "metric", "ours", "ours_half_range", "ours_std", "seeds", "status"),
    *("paper", "paper_half_range", "paper_uncertain", "delta", "delta_low", "delta_high", "verdict"),
    *("baseline", "difference", "difference_low", "difference_high", "paper_difference", "difference_verdict"),
    *MARK_COLUMNS,
    *("changed_code", "equal_to", "run_keys"),
)
_FORMULA_STARTS = ("=", "+", "-", "@")


def render_csv(table: Table) -> str:
    """Return the table as CSV. The ± values, intervals and marks get separate columns, so numbers need no parsing."""
    labels, numbers = list_columns(table)
    columns = []
    for column in labels:
        columns += _spread_fields(column, _split_labels(column))
    for column in numbers:
        fields = [_split_number(table, entry.number, column.side) if entry.number else {} for entry in column.entries]
        columns += _spread_fields(column, fields)
    return join_rows(zip(*columns, strict=True))


def _spread_fields(column: Column, rows: Sequence[Fields]) -> list[list[object]]:
    """Return one CSV column (heading and values) per field. The unnamed field holds the main value."""
    columns = []
    for name in ("", "±", "low", "high", "signs", "text"):
        values = [fields.get(name) for fields in rows]
        if not name or any(value not in (None, "") for value in values):
            columns.append([f"{column.title} {name}".strip(), *values])
    return columns


def _split_labels(column: Column) -> list[Fields]:
    """Keep words, such as `Untrained encoder`, out of a column of numbers."""
    labels = [entry.label for entry in column.entries]
    has_numbers = any(isinstance(label, int | float) for label in labels)
    return [{"text" if has_numbers and isinstance(label, str) else "": label} for label in labels]


def _split_number(table: Table, number: CellNumber, side: Side) -> Fields:
    if side.endswith(" difference"):
        return _split_difference(table.differences.get((number.cell, number.metric)), side)
    if side == "paper":
        return _split_published(number)
    if table.quotes(number):
        return _split_published(number) | {"signs": QUOTED_SIGN}
    if table.layout.is_diagnostic(number.metric):
        return {"": number.ours}
    return {"": number.ours, "±": number.plus_minus, "signs": format_our_signs(number)}


def _split_difference(difference: Difference | None, side: Side) -> Fields:
    if difference and side == "paper difference":
        return {"": difference.paper}
    if difference is None or difference.ours is None:
        return {}
    low, high = difference.interval or (None, None)
    return {"": difference.ours, "low": low, "high": high, "signs": "" if difference.is_paired else "(unpaired)"}


def _split_published(number: CellNumber) -> Fields:
    return {"": number.paper.mean, "±": number.paper.half_range} if number.paper else {}


def render_details(table: Table) -> str:
    """Return one row per number, including the per-seed values and the settings that vary between cells."""
    names = table.layout.cell_names()
    seeds = sorted({seed for number in table.numbers.values() for seed in number.values})
    settings = table.varied_settings
    rows: list[Sequence[object]] = [[*DETAIL_COLUMNS, *(f"seed_{seed}" for seed in seeds), *settings]]
    for number in table.numbers.values():
        fields = _list_details(table, number) | {"name": names[number.cell]}
        row = [fields.get(column) for column in DETAIL_COLUMNS]
        row += [number.values.get(seed) for seed in seeds]
        row += [values.get(number.cell) for values in settings.values()]
        rows.append(row)
    return join_rows(rows)


def _list_details(table: Table, number: CellNumber) -> Fields:
    cell = number.cell
    fields: Fields = {
        "table": table.layout.table,
        "cell": cell,
        "metric": shown_name(number.metric),
        "ours": None if number.ours is None else float(number.ours),
        "ours_half_range": number.half_range,
        "ours_std": number.std,
        "seeds": number.seeds,
        "status": number.status,
        "run_keys": " ".join(number.run_keys),
        "changed_code": len(table.changed_code.get(cell, ())) or None,
        **number.marks,
    }
    for cells in table.same_condition_cells:
        if cell in cells:
            fields["equal_to"] = " ".join(other for other in cells if other != cell)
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
    if difference := table.differences.get((cell, number.metric)):
        fields["baseline"] = difference.baseline.cell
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
