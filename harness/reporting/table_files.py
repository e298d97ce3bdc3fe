"""Write the files of a table; its CSV has more digits than the other formats, all marks, and the keys of the runs."""

from __future__ import annotations

import csv
import io
from collections.abc import Callable
from pathlib import Path

from harness.core.files import write_atomically
from harness.reporting.frame import MARK_COLUMNS
from harness.reporting.latex import (
    BIBLIOGRAPHY_FILE,
    read_bibliography,
    render_latex,
    render_number_macros,
    render_our_latex,
)
from harness.reporting.markdown import render_markdown, render_notes
from harness.reporting.statistics import CellNumber
from harness.reporting.table import Table, format_setting

NOTES_SUFFIX = "notes.md"
CSV_COLUMNS = (
    *("table", "cell", "metric", "ours", "ours_half_range", "seeds", "paper", "paper_half_range", "delta", "status"),
    *("verdict", "run_keys", "replaced", "equal_to", "delta_low", "delta_high", "ours_std"),
    *("baseline", "difference", "difference_low", "difference_high", "paper_difference", "difference_verdict"),
    *MARK_COLUMNS,
    *("changed_code", "paper_uncertain"),
)


def render_csv(table: Table) -> str:
    """Return a table as CSV with a row for each number."""
    out = io.StringIO()
    writer = csv.DictWriter(out, CSV_COLUMNS, lineterminator="\n")
    writer.writeheader()
    for number in table.numbers.values():
        fields = _list_fields(table, number)
        writer.writerow({column: _round_float(value) for column, value in fields.items()})
    return out.getvalue()


def _list_fields(table: Table, number: CellNumber) -> dict[str, object]:
    cell = number.cell
    fields: dict[str, object] = {
        "table": table.layout.table,
        "cell": cell,
        "metric": number.metric,
        "ours": None if number.ours is None else float(number.ours),
        "ours_half_range": number.half_range,
        "ours_std": number.std,
        "seeds": number.seeds,
        "status": number.status,
        "run_keys": " ".join(number.run_keys),
        "replaced": _list_replacements(table, cell),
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
        fields["delta"] = None if number.stand_in else number.delta
    if verdict := number.verdict:
        fields["verdict"] = verdict.name
        fields["delta_low"] = round(verdict.low, 3)
        fields["delta_high"] = round(verdict.high, 3)
    if difference := table.differences.get((cell, number.metric)):
        fields["baseline"] = difference.baseline.cell
        fields["difference"] = difference.ours
        fields["difference_low"], fields["difference_high"] = difference.interval or (None, None)
        fields["paper_difference"] = difference.paper
        fields["difference_verdict"] = difference.verdict
    return fields


def _list_replacements(table: Table, cell: str) -> str:
    replaced = {}
    for column, setting in table.layout.settings.items():
        if (cell, column) in table.used_values:
            replaced[setting] = format_setting(table.used_values[cell, column])
    replaced |= table.find_hidden_replacements(cell)
    return "; ".join(f"{setting}={value}" for setting, value in replaced.items())


def _round_float(value: object) -> object:
    """Keep twelve significant digits, because further ones are noise."""
    if not isinstance(value, float):
        return value
    return float(f"{round(value, 12):.12g}") + 0.0  # adding 0.0 turns -0.0 into 0.0


RENDERERS: dict[str, Callable[[Table], str]] = {
    "csv": render_csv,
    "md": render_markdown,
    "tex": render_latex,
    "numbers.tex": render_number_macros,
    NOTES_SUFFIX: render_notes,
}


def write_table(table: Table, folder: Path) -> list[Path]:
    """Write a table in all formats, each atomically, with the bibliography if it cites any; return the paths."""
    name = table.layout.name
    texts = {folder / f"{name}.{suffix}": render(table) for suffix, render in RENDERERS.items()}
    if table.layout.has_paper:
        texts[folder / f"{name}.ours.tex"] = render_our_latex(table)
    if table.layout.source:
        texts[folder / BIBLIOGRAPHY_FILE] = read_bibliography()
    for path, text in texts.items():
        write_atomically(path, text.encode())
    return list(texts)
