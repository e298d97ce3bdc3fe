"""Define a table with all its numbers, from which every format is rendered."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from harness.config.cells import is_before_training
from harness.config.expanded_table import ReplacedSetting
from harness.reporting.layouts.protocol_tables import AUGMENTATION_TABLE
from harness.reporting.layouts.table_layout import NumberColumn, Row, TableLayout, cells_by_group
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.difference import Difference
from harness.reporting.tables.number_text import (
    MAX_HIDDEN_HALF_RANGE,
    MISSING_TEXT,
    format_our_number,
    format_paper_number,
)
from harness.specs.metrics import METRICS


@dataclass(frozen=True)
class Table:
    """A table with all its numbers and notes, which can be written to files.

    Attributes:
        numbers: our number and the paper's, by cell and metric.
        untrained: the results of the untrained encoder by metric, if the profile evaluates it.
        imported_cells: the cells whose encoder was imported, and not trained by this project.
        used_values: the settings that our runs used instead of those in the row's labels, by cell and column.
        scale_note: a text that says how data, epochs or other settings differ from the paper's; empty if they do not
            differ.
        replaced: for each cell, the settings that the profile changed and that the notes must mention.
        same_run_cells: groups of cells that need the same run at this profile.
        same_condition_cells: groups of cells whose runs have the same settings at this profile, except for settings
            without effect.
        fewer_seeds: the number of requested seeds and the number of declared seeds; None if all declared seeds were
            requested.
        origin: a sentence that says where our numbers come from, if they do not come from the runs in HARNESS_HOME.
        tuned_on: the tables by whose results the profile's settings were chosen; None if the profile does not say.
        in_float16: whether any of the runs uses float16, which only HARNESS_PRECISION or a user's sweep selects.
        differences, shows_differences: each number minus that of the baseline, and whether they have columns.
        conclusions: a sentence on each of the main differences.

    """

    layout: TableLayout
    profile: str
    stand_in: bool
    numbers: dict[tuple[str, str], CellNumber]
    untrained: dict[str, CellNumber]
    cells: tuple[str, ...]
    imported_cells: tuple[str, ...]
    used_values: Mapping[tuple[str, str], Any] = field(default_factory=dict)
    scale_note: str = ""
    replaced: Mapping[str, tuple[ReplacedSetting, ...]] = field(default_factory=dict)
    same_run_cells: Sequence[tuple[str, ...]] = ()
    same_condition_cells: Sequence[tuple[str, ...]] = ()
    fewer_seeds: tuple[int, int] | None = None
    caveats: Mapping[str, list[str]] = field(default_factory=dict)  # those of the runs of each cell
    origin: str = ""
    tuned_on: tuple[str, ...] | None = None
    in_float16: bool = False
    differences: Mapping[tuple[str, str], Difference] = field(default_factory=dict)
    shows_differences: bool = False
    conclusions: tuple[str, ...] = ()

    @property
    def expected_numbers(self) -> list[CellNumber]:
        """Return the numbers that have a result of ours once the table is finished."""
        return [number for number in self.numbers.values() if number.status != "quoted"]

    @property
    def has_results(self) -> bool:
        """Return whether any cell has a result, other than an encoder before its training."""
        return any(number.values and not is_before_training(number.cell) for number in self.numbers.values())

    @property
    def profile_text(self) -> str:
        """Return the name of the profile, and the precision if it is float16, in which cells can diverge earlier."""
        return f"{self.profile} in float16" if self.in_float16 else self.profile

    @property
    def used_for_tuning(self) -> bool:
        """Return whether the profile was tuned on this table, so that agreement with the paper says less."""
        return self.layout.paper_table in (self.tuned_on or ())

    @property
    def caption(self) -> str:
        """Return what the table shows, and a second sentence on the scale, data and seeds of our numbers."""
        subject = self.layout.caption.removesuffix(".")
        facts = "; ".join(filter(None, (*_describe_conditions(self), _describe_seeds(self))))
        planned = [number for number in self.numbers.values() if number.seeds_required]
        if planned and all(number.ours is None and not number.diverged for number in planned):
            facts = "no results yet"
        if not facts:
            return f"{subject}."
        return f"{subject}. Ours: {facts}." if self.layout.shows_paper else f"{subject}. {facts[0].upper()}{facts[1:]}."


def drop_published_numbers(table: Table) -> Table:
    """Return a table with our numbers alone, and so without the rows that only quote other work."""
    numbers = {}
    for place, number in table.numbers.items():
        if number.status != "quoted":
            numbers[place] = replace(number, paper=None, verdict=None)
    differences = {}
    for place, difference in table.differences.items():
        differences[place] = replace(difference, number=replace(difference.number, paper=None))
    cells = tuple(dict.fromkeys(cell for cell, _ in numbers))
    layout = replace(table.layout, paper={}, source="", citations={})
    return replace(table, layout=layout, numbers=numbers, differences=differences, cells=cells)


def _describe_conditions(table: Table) -> Iterator[str]:
    """Yield what a reader must know before comparing our numbers with any others."""
    if table.layout.table == AUGMENTATION_TABLE:
        yield f"as set by the profile {table.profile}"
    scale = "" if table.scale_note in table.layout.caption else table.scale_note
    if table.stand_in and table.layout.shows_paper:
        warning = "stand-in data, not comparable with the published numbers"
        yield f"{scale} ({warning})" if scale else warning
    else:
        yield scale
    if table.in_float16:
        yield "in float16"
    if table.used_for_tuning:
        yield "settings tuned on this table"


def _describe_seeds(table: Table) -> str:
    """Say how many seeds our numbers have, and what ± means; metrics are named if they decide the number of seeds."""
    metrics_by_seeds: dict[int, dict[str, None]] = {}
    for number in table.numbers.values():
        if number.seeds_required:
            metrics_by_seeds.setdefault(number.seeds_required, {})[METRICS[number.metric].title] = None
    if not metrics_by_seeds:
        return ""
    *fewer, most = sorted(metrics_by_seeds)
    if most == 1:
        return f"one seed instead of {table.fewer_seeds[1]}" if table.fewer_seeds else "one seed"
    seeds = f"{most} seeds"
    if fewer:
        shared = any(metrics_by_seeds[count].keys() & metrics_by_seeds[most].keys() for count in fewer)
        where = "in some rows" if shared else f"for {', '.join(m for count in fewer for m in metrics_by_seeds[count])}"
        seeds += f" ({' or '.join(map(str, fewer))} {where})"
    elif table.fewer_seeds:
        seeds += f" instead of {table.fewer_seeds[1]}"
    if any(number.shows_std for number in table.numbers.values()):
        has_ranges = any(number.paper and number.paper.half_range for number in table.numbers.values())
        return f"mean of {seeds} ± standard deviation" + " (published: half the range)" * has_ranges
    scores = (number.metric for number in table.numbers.values() if not table.layout.is_diagnostic(number.metric))
    in_percent = [METRICS[metric].unit == "percent" for metric in scores]
    limit = f"if above {MAX_HIDDEN_HALF_RANGE}"
    hidden = f" {limit}" if all(in_percent) else f" (of a percentage only {limit})" if any(in_percent) else ""
    return f"mean of {seeds}, ± half the range{hidden}"


Side = Literal["ours", "paper", "ours difference", "paper difference"]


def column_headings(table: Table, column: NumberColumn, side: Side) -> tuple[str, ...]:
    """Return the headings of a column from top to bottom; the last one says whose numbers the column shows."""
    (*above, last), (whose, *is_difference) = column.headings, side.split()
    if is_difference:
        names = {difference.baseline_name for difference in table.differences.values()}
        last += f" vs {names.pop() if len(names) == 1 else 'baseline'}"
    has_paper = any(number.paper for number in table.numbers.values())
    return (*above, last, whose) if has_paper else (*above, last)


def visible_rows(table: Table) -> list[Row]:
    return [row for row in table.layout.rows if any(cell in table.cells for cell in cells_by_group(row).values())]


def column_sides(table: Table, column: NumberColumn) -> tuple[Side, ...]:
    """Return whose numbers a column shows: ours and the paper's, or only those of the side that can have any."""
    cells = [cells_by_group(row).get(column.group, "") for row in visible_rows(table)]
    numbers = [table.numbers[cell, column.metric] for cell in cells if (cell, column.metric) in table.numbers]
    if not numbers:
        return ()
    has_paper = any(number.paper for number in numbers)
    compared = [table.differences.get((cell, column.metric)) for cell in cells if table.shows_differences]
    sides: dict[Side, bool] = {
        "ours": any(number.status != "quoted" for number in numbers),
        "paper": has_paper,
        "ours difference": any(compared),
        "paper difference": any(one and one.paper is not None for one in compared),
    }
    return tuple(side for side, is_shown in sides.items() if is_shown)


def format_entry(table: Table, cell: str, metric: str, side: Side) -> str:
    """Return the text that a table has for a cell in one column; empty if it has none."""
    number, difference = table.numbers.get((cell, metric)), table.differences.get((cell, metric))
    if number and number.ours is not None and table.layout.is_diagnostic(metric):
        return f"{number.ours:.2f}"
    if side in ("ours", "paper"):
        return "" if number is None else format_our_number(number) if side == "ours" else format_paper_number(number)
    if difference is None:
        return ""
    if side == "paper difference":
        return difference.format_paper() or MISSING_TEXT
    if difference.ours is None:
        return MISSING_TEXT
    interval = f" [{difference.format_interval(', ')}]" if difference.interval else ""
    return difference.format_value(difference.ours) + interval + " (unpaired)" * (not difference.is_paired)
