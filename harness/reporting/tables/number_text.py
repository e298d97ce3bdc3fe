"""Format a number of a table, with its range and marks such as † for a collapse."""

from __future__ import annotations

from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.marks import format_marks
from harness.specs.metrics import METRICS

MAX_HIDDEN_HALF_RANGE = 0.25  # half-ranges up to 0.25 points are not printed, as in the paper
MISSING_TEXT = "--"


def format_our_number(number: CellNumber) -> str:
    if number.status == "quoted":
        return ""
    metric = METRICS[number.metric]
    text = MISSING_TEXT if number.ours is None else metric.format_value(number.ours)
    largest_hidden = MAX_HIDDEN_HALF_RANGE if metric.unit == "percent" else 0.0
    if number.half_range is not None and number.half_range > largest_hidden:
        text += f" ± {metric.format_value(number.half_range)}"
    return text + format_marks(number.marks, number.seeds_required, has_value=number.ours is not None)


def format_paper_number(number: CellNumber) -> str:
    if number.paper is None:
        return MISSING_TEXT
    metric = METRICS[number.metric]
    text = metric.format_value(number.paper.mean)
    return text if number.paper.half_range is None else f"{text} ± {metric.format_value(number.paper.half_range)}"
