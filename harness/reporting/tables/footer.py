"""Write the notes below a table: how to read its numbers and marks, and which results are missing."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, get_args

from harness.config.expand import UNTRAINED
from harness.reporting.layouts.protocol_tables import CONFIGURED, COUNTED
from harness.reporting.layouts.sweep_layout import SweepLayout
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.equivalence import VerdictName
from harness.reporting.tables.number_text import (
    COLLAPSED,
    DIVERGED,
    HALF_RANGE_SHOWN,
    NOT_FINITE,
    UNRECORDED,
    ours_text,
)
from harness.reporting.tables.row_labels import REPLACED, marked_for
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS

if TYPE_CHECKING:  # importing agreement.py would load numpy, which takes long
    from harness.reporting.tables.agreement import Correlation

MOST_NAMED = 4  # the largest number of names in a list; all further names are only counted


def footer(table: Table) -> list[str]:
    return [
        f"Profile {table.profile}." + f" Paper: {table.layout.source}." * table.layout.shows_paper,
        *_of_sweep(table),
        *([table.origin] if table.origin else []),
        *_changed(table),
        *_kinds(table),
        *_tuning(table),
        *([f"Our numbers use {table.seeds[0]} of {table.seeds[1]} seeds."] if table.seeds else []),
        *_marks(table),
        *_spread(table),
        *_verdicts(table),
        *_agreement(table),
        *(f"Note: {doubt}" for doubt in (*table.layout.notes, *table.layout.doubts)),
        *_missing(table),
    ]


def _of_sweep(table: Table) -> Iterator[str]:
    """Yield a note on the order of a sweep's rows, and on the numbers that its table does not show."""
    if table.layout.has_paper:
        return
    if isinstance(table.layout, SweepLayout) and table.layout.search is not None:
        yield (
            "Sorted by the score on held-out training images. The test result of the best combination, trained with "
            f"other seeds, is in the table {table.layout.name}-best."
        )
        return
    hidden = [cell for cell in table.cells if not table.layout.shows(cell, "")]
    if hidden:
        when = "" if len(hidden) < len(table.cells) else ", as soon as every cell has its held-out score"
        yield f"Sorted by the score on held-out training images; only the best cell shows its test result{when}."


def _changed(table: Table) -> Iterator[str]:
    """Yield a note that names the cells whose results might be different with the current code."""
    if table.changed:
        untrained = ["the untrained encoder"] if UNTRAINED in table.changed else []
        every = set(table.changed) >= set(table.cells)
        cells = "every cell" if every else _some([*table.layout.names_of(table.changed), *untrained], "; ")
        yield f"Computed, at least in part, by code that has changed since then: {cells}."


def _kinds(table: Table) -> Iterator[str]:
    """Yield notes that say how our numbers were made: the data, the changed settings, and the imported encoders."""
    numbers = table.numbers.values()
    if table.layout.table == COUNTED:
        twins = "small generated stand-ins in each dataset's original layout"
        yield f"Our numbers count {twins if table.stand_in else 'the datasets prepared here'}."
    elif table.stand_in and table.layout.shows_paper:
        yield "Our numbers come from small runs on stand-in data; do not expect the paper's numbers or their order."
    if table.layout.table == CONFIGURED:
        yield "Our values are those of BYOL's pretraining at this profile."
    if any(number.status == "quoted" and number.paper for number in numbers):
        yield "Our value is blank where the paper quotes other work or where there is no training to measure."
    if table.used:
        yield "(here X): this profile uses X instead of the paper's value."
    if replaced := replaced_settings(table, {cell: marked_for(table, cell) for cell in table.cells}):
        yield f"{REPLACED} this profile uses other settings than the paper: {replaced}."
    yield from equal_here(table, table.cells)
    names = table.layout.names()
    yield from (f"{names[cell]} is an imported encoder, not trained by this harness." for cell in table.imported)


def _tuning(table: Table) -> Iterator[str]:
    if table.used_for_tuning:
        yield "The settings of this profile were tuned on this table."
    elif table.tuned_on == () and table.layout.has_paper:
        yield "The settings of this profile are untuned."


def replaced_settings(table: Table, by_cell: Mapping[str, Sequence[tuple[str, str]]]) -> str:
    """List settings with their values, followed by the cells that have them; list equal settings only once."""
    cells: defaultdict[str, list[str]] = defaultdict(list)
    for cell, replaced in by_cell.items():
        if replaced:
            cells[", ".join(f"{setting} {value}" for setting, value in replaced)].append(cell)
    return "; ".join(f"{settings} ({_some(table.layout.names_of(own), '; ')})" for settings, own in cells.items())


def equal_here(table: Table, cells: Collection[str]) -> Iterator[str]:
    """Yield notes that name cells whose runs are equal at this profile, or differ only in settings without effect.

    Cells that need the same run and cells with separate runs are named in separate notes.
    """
    names = table.layout.names()
    runs, conditions = (
        [group for whole in groups if len(group := [names[cell] for cell in whole if cell in cells]) > 1]
        for groups in (table.one_run, table.one_condition)
    )
    others = [group for group in conditions if group not in runs]
    for what, groups in (("run at this profile", runs), ("condition at this profile, in separate runs", others)):
        if groups:
            yield f"Same {what}: {_some([_some(group, ' = ') for group in groups], '; ')}."


def _some(names: Sequence[str], between: str) -> str:
    """Return a text with the first MOST_NAMED names and the number of the remaining ones."""
    left = len(names) - MOST_NAMED
    return between.join([*names[:MOST_NAMED], *([f"{left} more"] if left > 0 else [])])


def _marks(table: Table) -> Iterator[str]:
    numbers = table.numbers.values()
    if any(number.collapsed for number in numbers):
        yield f"{COLLAPSED} collapsed in every seed, or in the fraction of seeds shown."
    if any(number.diverged for number in numbers):
        yield (
            f"{DIVERGED} diverged in every seed, or in the fraction of seeds shown; such a seed counts as chance level."
        )
    if any(number.not_finite for number in numbers):
        yield (
            f"{NOT_FINITE} NaN or infinite in every seed, or in the fraction of seeds shown; "
            "such a seed counts as failed."
        )
    if any(number.unrecorded for number in numbers):
        yield (
            f"{UNRECORDED} found in MLflow, but nothing shows that a run recorded it: it was edited there, "
            "logged by hand, or sent by an earlier version."
        )


def _spread(table: Table) -> Iterator[str]:
    untrained = [f"{METRICS[metric].title} {ours_text(number)}" for metric, number in table.untrained.items()]
    if untrained:
        yield f"The untrained encoder has {', '.join(untrained)}."
    yield from _means(table)
    if table.layout.metrics_stand_below:
        measured: dict[str, list[str]] = defaultdict(list)
        for name, group in table.layout.groups.items():
            measured[METRICS[table.layout.metrics_of(name)[0]].title].append(group.title)
        told = [f"{metric}: {', '.join(titles)}" for metric, titles in measured.items() if titles != [metric]]
        if told:
            yield f"{'; '.join(told)}."


def _means(table: Table) -> Iterator[str]:
    """Yield a note on the number of seeds; metrics are named only if they have different numbers of seeds."""
    of: dict[int, list[str]] = defaultdict(list)
    for number in table.numbers.values():
        if number.seeds_required:
            of[number.seeds_required].append(METRICS[number.metric].title)
    for seeds, metrics in sorted(of.items()):
        if seeds > 1:
            what = f" ({', '.join(dict.fromkeys(metrics))})" if len(of) > 1 else ""
            yield f"Mean of {seeds} seeds{what}, ± half the range where that is above {HALF_RANGE_SHOWN}."


def _verdicts(table: Table) -> Iterator[str]:
    """Yield a line for each verdict, such as `equivalent`, with the cells to which the verdict applies.

    If the table has several metrics, the line names the metrics too.
    """
    judged: dict[str, list[str]] = defaultdict(list)
    names = table.layout.names()
    several = len({number.metric for number in table.numbers.values()}) > 1
    for number in table.numbers.values():
        if number.verdict is not None:
            name = f"{names[number.cell]} {METRICS[number.metric].title}" if several else names[number.cell]
            told = f" ({number.verdict.detail})" if number.verdict.detail else ""
            judged[number.verdict.name].append(f"{name}{told}")
    for kind in get_args(VerdictName):
        if judged[kind]:
            yield f"{kind.capitalize()}, compared with the paper: {'; '.join(judged[kind])}."


def _agreement(table: Table) -> Iterator[str]:
    """Yield the rank correlation with the paper for each metric, and how many claims about the table hold."""
    for one in table.agreements:
        of = f" by {METRICS[one.metric].title}" if len(table.agreements) > 1 else ""
        kendall, spearman = (_correlation(found) for found in (one.kendall, one.spearman))
        found = f"Kendall's tau-b {kendall}, Spearman's rho {spearman}"
        yield f"Rank correlation with the paper, {one.rows} rows{of}: {found}."
    holding, failing, untold = table.claims
    if any(table.claims):
        yield f"The papers' claims about this table: {holding} hold, {failing} fail, {untold} undecided."


def _correlation(found: Correlation) -> str:
    between = "" if found.low is None else f" (90 % bootstrap interval {found.low:.2f} to {found.high:.2f})"
    return f"{found.value:.2f}{between}"


def _missing(table: Table) -> Iterator[str]:
    """Yield a line for each reason why numbers are missing or incomplete.

    A line names the missing metrics of a cell only if other metrics of this cell are complete.
    """
    names = table.layout.names()
    lacking: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    numbers = table.numbers.values()
    ours = [number for number in numbers if number.status != "quoted" and table.layout.expects(number.cell)]
    metrics = Counter(number.cell for number in ours)
    for number in ours:
        if number.status != "complete":
            lacking[_state(number)][number.cell].append(METRICS[number.metric].title)
    for state, cells in lacking.items():
        whole = [cell for cell, of in cells.items() if len(of) == metrics[cell]]
        partly = [f"{names[cell]} ({', '.join(of)})" for cell, of in cells.items() if cell not in whole]
        told = [*table.layout.names_of(whole), *partly]
        yield f"{state}: {'every cell' if len(whole) == len(metrics) > 1 else _some(told, '; ')}."


def _state(number: CellNumber) -> str:
    data = f"data not prepared here, run {' and '.join(number.commands)}" if number.commands else ""
    if not number.seeds_required:
        return f"D{data[1:]}" if data else "Data not prepared here"
    state = f"{number.status.capitalize()}, {number.seeds} of {number.seeds_required} seeds finished"
    return f"{state}; {data}" if data else state
