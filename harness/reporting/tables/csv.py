"""Render a table as CSV, which has more digits than the other formats, and the keys of the runs."""

from __future__ import annotations

import csv
import io

from harness.reporting.tables.row_labels import settings_here
from harness.reporting.tables.table import Table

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
    "unrecorded",
)


def render_csv(table: Table) -> str:
    """Return a table as CSV with a row for each number; an empty field means that there is no value.

    Values have twelve significant digits, because further digits are noise. The column `replaced` lists the settings
    that the profile changed. `equal_to` lists the other cells whose runs have the same settings as this cell's runs,
    except for settings without effect. `unrecorded` is the number of seeds whose value may have been changed in MLflow
    by hand.
    """
    equal = {cell: [other for other in cells if other != cell] for cells in table.one_condition for cell in cells}
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CSV_COLUMNS)
    for number in table.numbers.values():
        paper = number.paper
        writer.writerow(
            [
                table.layout.table,
                number.cell,
                number.metric,
                _full(number.ours),
                _full(number.half_range),
                number.seeds,
                _full(paper.mean if paper else None),
                _full(paper.half_range if paper else None),
                _full(None if number.stand_in else number.delta),
                number.status,
                number.verdict.text if number.verdict else "",
                " ".join(number.run_keys),
                "; ".join(f"{setting}={value}" for setting, value in settings_here(table, number.cell)),
                " ".join(equal.get(number.cell, ())),
                number.unrecorded or "",
            ]
        )
    return out.getvalue()


AGREEMENT_COLUMNS = ("table", "metric", "rows", "measure", "value", "low", "high")
CLAIMS = ("claims_hold", "claims_fail", "claims_undecided")


def render_agreement(table: Table) -> str:
    """Return as CSV how similar our order of the rows is to the paper's, and how many of the papers' claims hold.

    Claims that also refer to other tables are not counted. `low` and `high` are the ends of the 90 % interval of a
    correlation.
    """
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(AGREEMENT_COLUMNS)
    for one in table.agreements:
        for name, found in (("kendall_tau_b", one.kendall), ("spearman_rho", one.spearman)):
            numbers = map(_full, (found.value, found.low, found.high))
            writer.writerow([table.layout.table, one.metric, one.rows, name, *numbers])
    writer.writerows(
        [table.layout.table, "", "", name, n, "", ""] for name, n in zip(CLAIMS, table.claims, strict=True)
    )
    return out.getvalue()


def _full(number: float | None) -> str:
    return "" if number is None else repr(float(f"{round(number, 12):.12g}") + 0.0)  # adding 0.0 turns -0.0 into 0.0
