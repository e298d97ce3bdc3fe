"""Write the caption of a table: its subject, and the setup that produced our numbers."""

import re
from collections.abc import Collection, Iterator, Sequence

from harness.reporting.layouts.protocol_tables import (
    AUGMENTATION_TABLE,
)
from harness.reporting.statistics import (
    MAX_HIDDEN_HALF_RANGE,
    CellNumber,
)
from harness.reporting.table import Table
from harness.specs.kinds import get_metric

_PAPER_SETUP = re.compile(r" \([^()]*\d epochs[^()]*\)")  # in a built-in caption
_PAPER_DATASET = re.compile("ImageNet|CIFAR|Places|VOC|NYU")


def write_caption(table: Table) -> str:
    return table.layout.custom_caption or describe_table(table)


def describe_table(table: Table) -> str:
    """Return the table's subject, the setup that produced our numbers, and how the rows differ."""
    return f"{_describe_setup(table)} {table.layout.differences}".rstrip()


def _describe_setup(table: Table) -> str:
    subject = table.layout.caption.removesuffix(".")
    facts = "; ".join(filter(None, (*list_conditions(table), _describe_seeds(table))))
    planned = [number for number in table.numbers.values() if number.seeds_required]
    if planned and not any(number.values or number.diverged for number in planned):
        facts = "no results yet"
        if table.layout.has_paper and table.scale_note and not table.is_toy:
            return _describe_changed_setup(table, f"{table.scale_note}; {facts}")
    elif table.layout.shows_paper and (table.is_toy or (table.layout.has_paper and table.scale_note)):
        return _describe_changed_setup(table, facts)
    if not facts:
        return f"{subject}."
    if table.layout.shows_paper:
        return f"{subject}. Our runs: {facts}."
    return f"{subject}. {facts[0].upper()}{facts[1:]}."


def _describe_changed_setup(table: Table, facts: str) -> str:
    """Return a caption in which the paper's dataset and epochs cannot be mistaken for ours."""
    layout = table.layout
    subject = layout.caption.removesuffix(".")
    paper_setup = ""
    found = _PAPER_SETUP.search(subject)
    if layout.has_paper and found and not any(found[0] in label for label in layout.custom_rows.values()):
        paper_setup = found[0]
        subject = subject.replace(paper_setup, "", 1)
    if layout.has_paper and _PAPER_DATASET.search(subject) and (table.is_toy or table.replaces_datasets):
        subject += ", adapted to toy data" if table.is_toy else ", adapted to other data"
    our_setup = f" ({facts})" if facts else ""
    if table.is_toy:
        return (
            f"{subject}. Our results use a toy setup{our_setup} and are not comparable with the paper's{paper_setup}."
        )
    return f"{subject}. Our setup{our_setup} differs from the paper's{paper_setup}."


def list_conditions(table: Table) -> Iterator[str]:
    """Yield what a reader must know before comparing our numbers with any others."""
    if table.layout.table == AUGMENTATION_TABLE:
        yield f"as set by the {table.profile} profile"
    if table.layout.has_paper or table.scale_note not in table.layout.caption:
        yield table.scale_note
    if table.in_float16:
        yield "in float16"
    if table.used_for_tuning:
        yield "hyperparameters tuned on this table"


def describe_seeds(counts: Collection[int]) -> str:
    """Say how many seeds the numbers of a table or the points of a figure have."""
    if max(counts) == 1:
        return "1 seed"
    if min(counts) == max(counts):
        return f"mean of {max(counts)} seeds"
    return f"mean of {min(counts)} to {max(counts)} seeds"


def _describe_seeds(table: Table) -> str:
    """Say how many finished seeds our numbers have, and what ± means; the notes name the cells that have fewer."""
    numbers = [number for number in table.numbers.values() if number.values]
    if not numbers:
        return ""
    seeds = describe_seeds([number.encoders for number in numbers])
    most = max(number.seeds for number in numbers)
    if most > 1 and all(number.encoders == 1 for number in numbers):
        seeds += f", evaluated up to {most} times"
    if table.declared_seeds:
        seeds += f" instead of {table.declared_seeds}"
    if most == 1:
        return seeds
    return f"{seeds}, ± {_explain_spread(table, numbers)}"


def _explain_spread(table: Table, numbers: Sequence[CellNumber]) -> str:
    if numbers[0].shows_std:
        if any(number.paper and number.paper.half_range for number in table.numbers.values()):
            return "standard deviation (published: half the min-max range)"
        return "standard deviation"
    units = {get_metric(number.metric).unit for number in numbers if not table.layout.is_diagnostic(number.metric)}
    if units == {"percent"}:
        return f"half the min-max range, shown if over {MAX_HIDDEN_HALF_RANGE}"
    if "percent" in units:
        return f"half the min-max range (for percentages, shown if over {MAX_HIDDEN_HALF_RANGE})"
    return "half the min-max range"
