"""Render a table as CSV, which has more digits than the other formats, and the keys of the runs."""

from __future__ import annotations

import csv
import io

from harness.reporting.marks import MARK_COLUMNS, mark_fields
from harness.reporting.tables.difference import Difference
from harness.reporting.tables.row_labels import all_replacements
from harness.reporting.tables.table import Table

DIFFERENCE_COLUMNS = (
    "baseline",
    "difference",
    "difference_low",
    "difference_high",
    "paper_difference",
    "difference_verdict",
)
CSV_COLUMNS = (
    "table",
    "cell",
    "metric",
    "ours",
    "ours_half_range",
    "seeds",
    "paper",
    "paper_half_range",
    "delta",
    "status",
    "verdict",
    "run_keys",
    "replaced",
    "equal_to",
    "delta_low",
    "delta_high",
    "ours_std",
    *DIFFERENCE_COLUMNS,
    *MARK_COLUMNS,
)


def render_csv(table: Table) -> str:
    """Return a table as CSV with a row for each number; an empty field means that there is no value.

    Values have twelve significant digits, because further digits are noise. The column `replaced` lists the settings
    that the profile changed. `equal_to` lists the other cells whose runs have the same settings as this cell's runs,
    except for settings without effect. The last columns count the seeds with each mark.
    """
    equal = {
        cell: [other for other in cells if other != cell] for cells in table.same_condition_cells for cell in cells
    }
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CSV_COLUMNS)
    for place, number in table.numbers.items():
        paper, verdict = number.paper, number.verdict
        writer.writerow(
            [
                table.layout.table,
                number.cell,
                number.metric,
                _format_number(number.ours),
                _format_number(number.half_range),
                number.seeds,
                _format_number(paper.mean if paper else None),
                _format_number(paper.half_range if paper else None),
                _format_number(None if number.stand_in else number.delta),
                number.status,
                verdict.name if verdict else "",
                " ".join(number.run_keys),
                "; ".join(f"{setting}={value}" for setting, value in all_replacements(table, number.cell)),
                " ".join(equal.get(number.cell, ())),
                _format_number(round(verdict.low, 3) if verdict else None),
                _format_number(round(verdict.high, 3) if verdict else None),
                _format_number(number.std),
                *_format_difference(table.differences.get(place)),
                *mark_fields(number.marks),
            ]
        )
    return out.getvalue()


def _format_difference(difference: Difference | None) -> list[str]:
    if difference is None:
        return [""] * len(DIFFERENCE_COLUMNS)
    numbers = (difference.ours, *(difference.interval or (None, None)), difference.paper)
    return [difference.baseline.cell, *map(_format_number, numbers), difference.verdict]


def _format_number(number: float | None) -> str:
    return "" if number is None else repr(float(f"{round(number, 12):.12g}") + 0.0)  # adding 0.0 turns -0.0 into 0.0
