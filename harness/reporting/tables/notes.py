"""Write the notes on a table: everything that is too long for its caption and for the legend below it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from harness.config.cells import is_before_training
from harness.core.redaction import escape_controls
from harness.reporting.layouts.protocol_tables import AUGMENTATION_TABLE, IMAGE_COUNT_TABLE
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.marks import explain_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.footer import summarize_verdicts
from harness.reporting.tables.number_text import format_our_number
from harness.reporting.tables.row_labels import REPLACED_MARK, replacements_without_column
from harness.reporting.tables.table import Table
from harness.reporting.tables.verdict import PAPER_MAX_HIDDEN_HALF_RANGE
from harness.specs.metrics import METRICS, is_test_metric

MISPRINTS_HEADING = "Inconsistencies within the paper"


def note_sections(table: Table) -> dict[str, list[str]]:
    """Return the sentences of the notes by their heading; headings without sentences are left out.

    What concerns our numbers comes first. The paper's own misprints, which change none of our numbers, come last.
    """
    sections = {
        "How our numbers were made": [
            f"Profile {table.profile_text}.",
            *([table.origin] if table.origin else []),
            *_choice_notes(table),
            *_data_and_settings_notes(table),
            *_caveat_notes(table),
            *_tuning_notes(table),
            *_seed_count_notes(table),
            *_untrained_notes(table),
            *table.layout.notes,
        ],
        "Marks": explain_marks([*table.numbers.values(), *table.untrained.values()]),
        "Missing results": [*_missing_notes(table)],
        "Comparison with the baseline": [*_baseline_notes(table)],
        "Comparison with the paper": [
            *([f"Paper: {table.layout.source}."] if table.layout.shows_paper else []),
            *summarize_verdicts(table),
            *_verdict_notes(table),
        ],
        MISPRINTS_HEADING: [*table.layout.doubts],
    }
    return {heading: sentences for heading, sentences in sections.items() if sentences}


def _baseline_notes(table: Table) -> Iterator[str]:
    """Yield the conclusions, or else the differences in which a seed is missing, has diverged or has no partner."""
    yield from table.conclusions
    names = table.layout.cell_names()
    by_cell = {cell: one for (cell, _), one in table.differences.items() if one.ours is not None}
    for cell, one in by_cell.items() if table.shows_differences and not table.conclusions else ():
        if not (one.is_complete and one.is_paired):
            yield one.describe(names[cell])


def _choice_notes(table: Table) -> Iterator[str]:
    """Yield a note on the test results that the table does not show."""
    if table.layout.hidden_cells and any(map(is_test_metric, table.layout.metrics)):
        yield "Each method shows only the test result of its best cell on the validation split, once all have a score."


def _data_and_settings_notes(table: Table) -> Iterator[str]:
    """Yield notes that say how our numbers were made: the data, the changed settings, and the imported encoders."""
    numbers = table.numbers.values()
    if table.layout.table == IMAGE_COUNT_TABLE:
        stand_ins = "small generated stand-ins in each dataset's original layout"
        yield f"Our numbers count {stand_ins if table.stand_in else 'the datasets prepared here'}."
    elif table.stand_in and table.layout.shows_paper:
        yield "Our numbers come from small runs on stand-in data; do not expect the paper's numbers or their order."
    if table.layout.table == AUGMENTATION_TABLE:
        yield "Our values are those of BYOL's pretraining at this profile."
    if any(number.status == "quoted" and number.paper for number in numbers):
        yield "Our value is blank where the paper quotes other work or where there is no training to measure."
    if replaced := describe_replaced_settings(
        table, {cell: replacements_without_column(table, cell) for cell in table.cells}
    ):
        yield f"{REPLACED_MARK} this profile uses other settings than the paper: {replaced}."
    yield from equal_cell_notes(table, table.cells)
    names = table.layout.name_encoders([cell for cell in table.imported_cells if not is_before_training(cell)])
    yield from (f"{name} is an imported encoder, not trained by this harness." for name in names)


def _caveat_notes(table: Table) -> Iterator[str]:
    """Yield each caveat of the runs once, after the names of the cells that have it in any seed."""
    cells_by_caveat = defaultdict[str, list[str]](list)
    for cell, caveats in table.caveats.items():
        for caveat in caveats:
            cells_by_caveat[caveat].append(cell)
    for caveat, cells in cells_by_caveat.items():
        names = table.layout.short_names(cells) or ["The untrained encoder"]  # the only cell that may have no row
        yield f"{'; '.join(names)}: {escape_controls(caveat)}."


def _tuning_notes(table: Table) -> Iterator[str]:
    if table.used_for_tuning:
        yield "The settings of this profile were tuned on this table."
    elif table.tuned_on == () and table.layout.has_paper:
        yield "The settings of this profile are untuned."


def describe_replaced_settings(
    table: Table, by_cell: Mapping[str, Sequence[tuple[str, str]]], most_names: int | None = None
) -> str:
    """List settings with their values, followed by the cells that have them; list equal settings only once."""
    cells: defaultdict[str, list[str]] = defaultdict(list)
    for cell, replaced in by_cell.items():
        if replaced:
            cells[", ".join(f"{setting} {value}" for setting, value in replaced)].append(cell)
    return "; ".join(
        f"{settings} ({_join_names(table.layout.short_names(sharing_cells), '; ', most_names)})"
        for settings, sharing_cells in cells.items()
    )


def equal_cell_notes(table: Table, cells: Collection[str], most_names: int | None = None) -> Iterator[str]:
    """Yield notes that name cells whose runs are equal at this profile, or differ only in settings without effect.

    Cells that need the same run and cells with separate runs are named in separate notes. Each set of equal cells has a
    note of its own, unless `most_names` asks for the short form that stands below a figure.
    """
    runs, conditions = (
        [group for whole in groups if len(group := [cell for cell in whole if cell in cells]) > 1]
        for groups in (table.same_run_cells, table.same_condition_cells)
    )
    others = [group for group in conditions if group not in runs]
    for what, groups in (("run at this profile", runs), ("condition at this profile, in separate runs", others)):
        equations = _write_equations(table.layout, groups, most_names)
        if equations and most_names is not None:
            equations = [_join_names(equations, "; ", most_names)]
        yield from (f"Same {what}: {equation}." for equation in equations)


def _write_equations(layout: TableLayout, equal_cells: Sequence[Sequence[str]], most_names: int | None) -> list[str]:
    """Return `A = B` for each set of equal cells; rows that are equal in several groups of columns are named once."""
    names = layout.cell_names()
    places = layout.locate_cells()
    titles_by_names: dict[tuple[str, ...], list[str]] = {}
    for cells in equal_cells:
        group, *other_groups = {places[cell][1] for cell in cells}
        if other_groups or group not in layout.groups:
            titles_by_names[tuple(names[cell] for cell in cells)] = []
        else:
            rows = tuple(layout.row_name(places[cell][0]) for cell in cells)
            titles_by_names.setdefault(rows, []).append(layout.groups[group].title)
    equations = []
    for equal_names, titles in titles_by_names.items():
        where = f", for {titles[0]}" if titles else ""
        likewise = f" and likewise for {_join_names(titles[1:], ', ', most_names)}" if titles[1:] else ""
        equations.append(f"{_join_names(equal_names, ' = ', most_names)}{where}{likewise}")
    return equations


def _join_names(names: Sequence[str], separator: str, most_names: int | None) -> str:
    """Return a text with the first `most_names` names and the number of the remaining ones; None lists all."""
    listed = names[:most_names]
    return separator.join([*listed, *([f"{len(names) - len(listed)} more"] if len(listed) < len(names) else [])])


def _untrained_notes(table: Table) -> Iterator[str]:
    known = {metric: number for metric, number in table.untrained.items() if number.ours is not None}
    untrained = [f"{METRICS[metric].title} {format_our_number(number)}" for metric, number in known.items()]
    if untrained:
        yield f"The untrained encoder has {', '.join(untrained)}."


def _seed_count_notes(table: Table) -> Iterator[str]:
    """Yield notes on fewer seeds than planned, and on the cells that have fewer seeds than others."""
    if table.fewer_seeds:
        yield f"Our numbers use {table.fewer_seeds[0]} of {table.fewer_seeds[1]} seeds."
    cells_by_seeds: dict[int, list[str]] = defaultdict(list)
    for number in table.numbers.values():
        if number.seeds_required:
            cells_by_seeds[number.seeds_required].append(number.cell)
    for seeds in sorted(cells_by_seeds)[:-1]:
        names = "; ".join(table.layout.short_names(cells_by_seeds[seeds]))
        yield f"{'One seed' if seeds == 1 else f'{seeds} seeds'}: {names}."


def _verdict_notes(table: Table) -> Iterator[str]:
    """Yield the difference and its interval for each number that is more than a point from the paper's."""
    names = table.layout.cell_names()
    several = len({number.metric for number in table.numbers.values()}) > 1
    for kind, title in (("different", "Different"), ("undecided", "Further away, but within the noise")):
        listed = []
        for number in table.numbers.values():
            if number.verdict and number.verdict.name == kind:
                name = f"{names[number.cell]} {METRICS[number.metric].title}" if several else names[number.cell]
                listed.append(f"{name} ({number.verdict.detail})")
        if listed:
            yield f"{title}: {'; '.join(listed)}."
    if any(number.verdict and number.seeds == 1 for number in table.numbers.values()):
        yield f"A single run is assumed to have the paper's spread, ± {PAPER_MAX_HIDDEN_HALF_RANGE} if it prints none."


def _missing_notes(table: Table) -> Iterator[str]:
    """Yield a line for each reason why numbers are missing or incomplete.

    A line names the missing metrics of a cell only if other metrics of this cell are complete.
    """
    names = table.layout.cell_names()
    lacking: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    ours = table.expected_numbers
    metrics = Counter(number.cell for number in ours)
    for number in ours:
        if number.status != "complete":
            lacking[_describe_status(number)][number.cell].append(METRICS[number.metric].title)
    for state, cells in lacking.items():
        whole = [cell for cell, missing_metrics in cells.items() if len(missing_metrics) == metrics[cell]]
        partly = [
            f"{names[cell]} ({', '.join(missing_metrics)})"
            for cell, missing_metrics in cells.items()
            if cell not in whole
        ]
        cell_names = [*table.layout.short_names(whole), *partly]
        yield f"{state}: {'every cell' if len(whole) == len(metrics) > 1 else '; '.join(cell_names)}."


def _describe_status(number: CellNumber) -> str:
    data = f"data not prepared here, run {' and '.join(number.commands)}" if number.commands else ""
    if not number.seeds_required:
        return f"D{data[1:]}" if data else "Data not prepared here"
    state = f"{number.status.capitalize()}, {number.seeds} of {number.seeds_required} seeds finished"
    if number.status == "outdated":
        state += "; results are left out, because their encoder or dataset has changed or is gone"
    return f"{state}; {data}" if data else state
