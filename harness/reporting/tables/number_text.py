"""Format a number of a table, with its range and marks such as † for a collapse."""

from __future__ import annotations

import re
from dataclasses import dataclass
from decimal import Decimal

from harness.reporting.marks import format_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.specs.metrics import METRICS

MAX_HIDDEN_HALF_RANGE = 0.25  # half-ranges up to 0.25 points are not printed, as in the paper
MISSING_TEXT = "--"
# the sign of the exponent is required, because a run key or a commit may look like 12e45
POWER_OF_TEN = re.compile(r"(?<![\w.])(\d+(?:\.\d+)?)e([+-]\d+)(?!\w|\.\d)")
_PRINTED_NUMBER = re.compile(rf"([-+]?\d+)?((?:\.\d+)?(?:e[+-]\d+)?|{MISSING_TEXT})( .*)?")
UNCERTAIN_MARK, UNCERTAIN_LEGEND = "°", "uncertain transcription"
DIFFERENT_MARK, DIFFERENT_LEGEND = "≠", "over a point from the published number, beyond the noise of seeds"


@dataclass(frozen=True)
class NumberText:
    """The parts of a printed number, such as `70.5`, `0.5` and `(2/3) † 1/3`; a part that is not printed is empty."""

    value: str
    half_range: str = ""
    marks: str = ""

    def join(self) -> str:
        return " ".join(filter(None, (self.value, self.half_range and f"± {self.half_range}", self.marks)))


def split_at_point(text: str) -> tuple[str, str, str]:
    """Split a printed number for alignment: `70.5 ± 0.3` into `70`, `.5` and ` ± 0.3`.

    An exponent and the dash for a missing number belong to the second part, and any other text to the third.
    """
    number = _PRINTED_NUMBER.fullmatch(text)
    whole, decimals, rest = number.groups("") if number else ("", "", text)
    return whole, decimals, rest


def lacks_seeds(number: CellNumber) -> bool:
    """Return whether a number is the mean of fewer seeds than it should have."""
    return number.ours is not None and number.seeds < number.seeds_required


def format_spread(spread: float | None, number: CellNumber) -> str:
    """Return what follows ±, with the decimals and the power of ten of the mean: `0.00785 ± 0.00005`.

    A spread that would be rounded to zero keeps its first digit, unless the metric has a fixed number of decimals.
    """
    if spread is None or number.ours is None:
        return ""
    metric = METRICS[number.metric]
    if metric.unit != "1" or not spread:
        return metric.format_value(spread)
    digits, letter, exponent = metric.format_value(number.ours).partition("e")
    scaled = spread / 10 ** int(exponent or 0)
    decimals = max(len(digits.partition(".")[2]), -Decimal(f"{scaled:.0e}").adjusted())
    return f"{scaled:.{decimals}f}{letter}{exponent}"


def split_our_number(number: CellNumber) -> NumberText:
    if number.status == "quoted":
        return NumberText("")
    metric = METRICS[number.metric]
    largest_hidden = MAX_HIDDEN_HALF_RANGE if metric.unit == "percent" and not number.shows_std else 0.0
    half_range = number.plus_minus or 0.0
    marks = (
        f"({number.seeds}/{number.seeds_required})" if lacks_seeds(number) else "",
        format_marks(number.marks, number.seeds_known, has_value=number.ours is not None).strip(),
        DIFFERENT_MARK if number.differs else "",
    )
    return NumberText(
        MISSING_TEXT if number.ours is None else metric.format_value(number.ours),
        format_spread(half_range, number) if half_range > largest_hidden else "",
        " ".join(filter(None, marks)),
    )


def split_paper_number(number: CellNumber) -> NumberText:
    if number.paper is None:
        return NumberText(MISSING_TEXT)
    metric, half_range = METRICS[number.metric], number.paper.half_range
    mean = metric.format_value(number.paper.mean)
    if metric.unit == "1":  # the papers print two decimals, and further zeros would claim digits that they do not give
        mean = re.sub(r"(\.\d\d\d*?)0+$", r"\1", mean)
    return NumberText(
        mean,
        "" if half_range is None else metric.format_value(half_range),
        UNCERTAIN_MARK if number.paper.uncertain else "",
    )


def format_our_number(number: CellNumber) -> str:
    return split_our_number(number).join()


def format_marked_mean(number: CellNumber) -> str:
    """Return our mean with its marks alone, for places that have no legend for ranges, seeds and verdicts."""
    marks = format_marks(number.marks, number.seeds_known, has_value=number.ours is not None)
    return (MISSING_TEXT if number.ours is None else METRICS[number.metric].format_value(number.ours)) + marks


def format_paper_number(number: CellNumber) -> str:
    return split_paper_number(number).join()
