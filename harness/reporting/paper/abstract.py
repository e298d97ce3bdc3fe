"""Put the main results into sentences for the abstract of the PDF report."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from harness.config.cells import is_before_training
from harness.config.labels import lower_heading
from harness.core.wording import join_words
from harness.reporting.marks import used_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.number_text import format_our_number, format_paper_number, lacks_seeds
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS, is_test_metric

MAIN_CELLS = ("byol", "simclr", "simclr_repro", "raft")
MAX_TABLES, MAX_NAMED_CELLS = 3, 4


def state_results(tables: Sequence[Table]) -> list[str]:
    """Return the result of each of the first tables, with its conclusions; a user's own precede the papers'."""
    ordered = sorted(tables, key=lambda table: table.layout.table == table.layout.paper_table)
    stated = [(table, sentence) for table in ordered if (sentence := _state_result(table))][:MAX_TABLES]
    return [" ".join((sentence, *table.conclusions)) for table, sentence in stated]


def _state_result(table: Table) -> str:
    """Name the main methods with the table's first test accuracy, or else give its range; empty if it has none."""
    layout = table.layout
    scores = [
        one
        for one in table.numbers.values()
        if one.values and METRICS[one.metric].unit == "percent" and is_test_metric(one.metric)
        if not is_before_training(one.cell)
    ]
    if not (scores := [one for one in scores if one.metric == scores[0].metric]):
        return ""
    named = [one for one in scores if one.cell in (*MAIN_CELLS, *layout.custom_rows) or not layout.has_paper]
    names = layout.cell_names()
    if not 0 < len(named) <= MAX_NAMED_CELLS and len(scores) > 1:
        low, *_, high = sorted(scores, key=lambda one: one.ours or 0.0)
        result = "ranges from " + " to ".join(f'{_state_number(one)} for "{names[one.cell]}"' for one in (low, high))
    else:
        result = "is " + join_words(f"{_state_number(one)} for {names[one.cell]}" for one in named or scores)
    collapsed = sum(one.collapsed == one.seeds for one in scores)
    result += f"; {collapsed} of {len(scores)} variants collapsed" if collapsed else ""
    metric = lower_heading(METRICS[scores[0].metric].title)
    subject = layout.caption.partition(" (")[0].partition(". ")[0]
    scale = f"; here {table.scale_note}" if table.scale_note else ""  # the subject may name the paper's data
    return f"{subject} (Table\u00a0{layout.table}{scale}): {metric} {result}."


def _state_number(number: CellNumber) -> str:
    """Return our number with its marks in words, and with the published one if they can be compared."""
    remarks = [mark.legend for mark in used_marks([number.marks])]
    if lacks_seeds(number):
        remarks.append(f"{number.seeds} of {number.seeds_required} seeds")
    if number.paper and number.at_paper_scale and not number.stand_in:
        remarks.append(f"published: {format_paper_number(number)}")
    bare = format_our_number(replace(number, marks={}, verdict=None, seeds_required=number.seeds))
    return f"{bare} %".replace(" ", "\u00a0") + (f" ({'; '.join(remarks)})" if remarks else "")
