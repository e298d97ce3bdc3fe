"""Format a number of a table, with its range and marks such as † for a collapse."""

from __future__ import annotations

from harness.reporting.tables.aggregate import CellNumber
from harness.specs.metrics import METRICS

HALF_RANGE_SHOWN = 0.25  # half-ranges up to 0.25 points are not printed, as in the paper
COLLAPSED = "†"
DIVERGED = "‡"
NOT_FINITE = "§"
UNRECORDED = "¶"
MISSING = "--"


def ours_text(number: CellNumber) -> str:
    if number.status == "quoted":
        return ""
    metric = METRICS[number.metric]
    text = MISSING if number.ours is None else metric.text(number.ours)
    shown = HALF_RANGE_SHOWN if metric.unit == "percent" else 0.0
    if number.half_range is not None and number.half_range > shown:
        text += f" ± {metric.text(number.half_range)}"
    collapsed = number.collapsed if number.ours is not None else 0
    for mark, seeds in (
        (COLLAPSED, collapsed),
        (DIVERGED, number.diverged),
        (NOT_FINITE, number.not_finite),
        (UNRECORDED, number.unrecorded),
    ):
        if seeds:
            text += f" {mark}" if seeds == number.seeds_required else f" {mark} {seeds}/{number.seeds_required}"
    return text


def paper_text(number: CellNumber) -> str:
    if number.paper is None:
        return MISSING
    metric = METRICS[number.metric]
    text = metric.text(number.paper.mean)
    return text if number.paper.half_range is None else f"{text} ± {metric.text(number.paper.half_range)}"
