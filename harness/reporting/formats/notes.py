"""Write the notes on a table, and the warnings and the collapse summary that are printed with it."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence

from harness.core.text import escape_controls, join_words
from harness.reporting.formats.text_table import format_our_number
from harness.reporting.layouts.protocol_tables import AUGMENTATION_TABLE, IMAGE_COUNT_TABLE
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.statistics import MAX_HIDDEN_HALF_RANGE, CellNumber
from harness.reporting.table import Table, TableCell
from harness.specs.kinds import get_metric
from harness.specs.metrics import CLASSIFIER_SCORES

MEANINGS = {
    "collapsed": "The projections collapsed",
    "diverged": "Diverged (counted as chance level for accuracies, and excluded from other means)",
    "degraded": "The kNN accuracy fell during pretraining",
    "near_collapse": "The projections are close to collapse",
    "not_finite": "NaN or infinite (counted as a failed seed)",
    "trivial": "No better than a prediction that ignores the image",
    "grid_edge": "The best evaluation hyperparameter is the smallest or largest value tried",
}
GRID_SETTINGS = {  # the setting that lists the values of each hyperparameter in a candidate's name
    "learning_rate": "evaluate.learning_rates",
    "weight_decay": "evaluate.weight_decays",
    "lambda": "evaluate.strengths",
    "neighbours": "evaluate.neighbours",
}
CHANGED_CODE = "Computed by code that has changed since"
TEST_LEAK = "The test scores may be too high"
VALIDATION_LEAK = "The evaluation's hyperparameters were selected on images whose labels the encoder has seen"
EXTEND_RANGE = "Consider extending the range."
PUBLISHED_COLLAPSE_BELOW = 6  # percent; the paper reports no output std, so collapse is inferred from accuracy
MOST_WARNED_ROWS = 3


def note_sections(table: Table) -> dict[str, list[str]]:
    """Return the notes grouped by heading, omitting empty sections.

    Notes on our numbers come first. Inconsistencies in the paper, which do not affect our numbers, come last.
    """
    published = "the paper" if table.layout.has_paper else "the published numbers"
    sections = {
        "Warnings": list(table.winner_warnings),
        "Experimental setup": [
            *_describe_setup(table),
            *_describe_replaced_settings(table),
            *_describe_equal_cells(table),
            *_describe_encoders(table),
            *_describe_seeds(table),
            *table.layout.notes,
        ],
        "Marks": list(_describe_marks(table)),
        "Missing results": list(_describe_missing(table)),
        "Comparison with the baseline": list(_describe_differences(table)),
        f"Comparison with {published}": list(_describe_verdicts(table)),
        "Doubts about the paper": list(table.layout.doubts),
    }
    return {heading: sentences for heading, sentences in sections.items() if sentences}


def describe_origin(*tables: Table) -> str:
    """Return one line on where the numbers in these tables come from, or "" if they come from HARNESS_HOME.

    For an exported file, the line names the commits that computed the runs, their versions if the file records them,
    and whether the code has changed since.
    """
    origin = tables[0].origin if tables else ""
    commits_by_version = defaultdict(set)
    for table in tables:
        for commit, version in table.exported_commits.items():
            commits_by_version[version].add(_name_commit(commit))
    if not (origin and commits_by_version):
        return origin
    sources = []
    for version, commits in sorted(commits_by_version.items()):
        names = sorted(commits)
        sources += [f"version {version} ({', '.join(names)})"] if version else names
    has_changed = any(cell.remarks.changed_seeds for table in tables for cell in table.cells.values())
    changed = "; the code has changed since" if has_changed else ""
    return escape_controls(f"{origin} They were produced by {join_words(sources)}{changed}.")


def _name_commit(commit: str) -> str:
    if commit in ("", "unknown"):
        return "an unknown commit"
    name = f"commit {commit[:7]}"
    if commit.endswith("+changes"):
        name += " with uncommitted changes"
    return name


def list_warnings(table: Table, of_cells: Collection[str] = (), *, with_advice: bool = True) -> list[str]:
    """Return problems that could change a conclusion but are not visible in the table, for `of_cells` or all cells.

    The marks and settings of a cell are not reported if all its seeds collapsed or diverged.
    """
    cells = [cell for cell in table.shown_cells if not of_cells or cell.id in of_cells]
    numbers = [number for cell in cells for number in cell.numbers.values()]
    numbers = [number for number in numbers if number.collapsed + number.diverged < number.seeds_known]
    name_cells = table.layout.short_names
    names_by_problem = {}
    if table.origin and not table.exported_commits:  # MLflow; for HARNESS_HOME, the command has already warned
        changed = [cell.id for cell in cells if cell.remarks.changed_seeds]
        names_by_problem[CHANGED_CODE] = name_cells(changed)
    scores = _name_numbers(table)
    for mark in ("not_finite", "trivial"):  # these marks apply to a single metric, not to the whole cell
        marked = {(number.cell_id, number.metric) for number in numbers if mark in number.marks}
        names_by_problem[MEANINGS[mark]] = [name for place, name in scores.items() if place in marked]
    with_edge_mark = {number.cell_id for number in numbers if "grid_edge" in number.marks}
    at_edge = [cell for cell in cells if cell.id in with_edge_mark and not cell.probes_untrained_encoder]
    names_by_problem[MEANINGS["grid_edge"]] = _name_edge_choices(table, at_edge)
    advice = {MEANINGS["grid_edge"]: _suggest_wider_grid(at_edge)} if with_advice else {}
    measured = {number.cell_id for number in numbers if number.values}
    replaced = [cell.id for cell in cells if cell.id in measured and table.find_hidden_replacements(cell)]
    names_by_problem["Settings differ from the paper's (see the notes)"] = name_cells(replaced)
    for leak, cell_ids in _find_leaks(cells).items():
        names_by_problem[leak] = name_cells(cell_ids)

    warnings = [] if of_cells else list(_describe_equal_cells(table))
    warnings += table.winner_warnings
    if table.shows_differences and not (table.differences or of_cells):
        warnings.append("No differences are shown, because the baseline has no results to compare with yet.")
    if any(".valid." in metric for metric in table.layout.metrics):  # otherwise only macros use the winners
        warnings += [f"{edge} {EXTEND_RANGE}" for edge in table.edges]
    for problem, names in names_by_problem.items():
        if len(names) > MOST_WARNED_ROWS:
            names[MOST_WARNED_ROWS:] = [f"{len(names) - MOST_WARNED_ROWS} more"]
        if names:
            warnings.append(f"{problem}: {'; '.join(names)}. {advice.get(problem, '')}".rstrip())
    return warnings


def _find_leaks(cells: Sequence[TableCell]) -> dict[str, list[str]]:
    """Return the ids of the cells that each leak of test images or validation labels affects."""
    cells_by_leak = defaultdict[str, list[str]](list)
    for cell in cells:
        for leak in dict.fromkeys(cell.remarks.leaks):
            cells_by_leak[f"{TEST_LEAK}, because {escape_controls(leak)}"].append(cell.id)
        if cell.remarks.is_tuned_on_seen_labels:
            cells_by_leak[VALIDATION_LEAK].append(cell.id)
    return cells_by_leak


def _name_edge_choices(table: Table, cells: Sequence[TableCell]) -> list[str]:
    """Name cells with their chosen hyperparameters, as in `BYOL (learning_rate=100.0)`."""
    cells_by_choice = defaultdict[str, list[str]](list)
    for cell in cells:
        choices = join_words(sorted(set(cell.remarks.edge_choices)))
        cells_by_choice[escape_controls(choices)].append(cell.id)
    names = []
    for choice, group in cells_by_choice.items():
        names += [f"{name} ({choice})" if choice else name for name in table.layout.short_names(group)]
    return names


def _suggest_wider_grid(cells: Sequence[TableCell]) -> str:
    choices = " ".join(choice for cell in cells for choice in cell.remarks.edge_choices)
    settings = [setting for name, setting in GRID_SETTINGS.items() if f"{name}=" in choices]
    return f"Consider extending {' or '.join(settings) or 'the grid'}."


def compare_collapses(table: Table) -> list[str]:
    """List the rows that collapsed in our runs and in the paper, if the table is about collapse."""
    numbers = [number for number in table.expected_numbers if number.paper]
    measured = [number for number in numbers if number.values]
    if not (table.layout.shows_collapse and measured):
        return []
    names = table.layout.cell_names()
    collapsed = [_count_seeds(names[number.cell_id], number, "collapsed") for number in measured if number.collapsed]
    here = "; ".join(collapsed) or "none"
    if len(measured) < len(numbers):
        here += f" ({len(measured)} of {len(numbers)} rows finished)"
    published = [
        names[number.cell_id] for number in numbers if number.paper and number.paper.mean < PUBLISHED_COLLAPSE_BELOW
    ]
    return [f"Collapsed in our runs:  {here}", f"Collapsed in the paper: {'; '.join(published) or 'none'}"]


def _count_seeds(name: str, number: CellNumber, mark: str) -> str:
    if number.marks[mark] == number.seeds_known:
        return name
    return f"{name} ({number.marks[mark]} of {number.seeds_known} seeds)"


def _name_numbers(table: Table) -> dict[tuple[str, str], str]:
    """Name each number after its cell, adding the metric if the cell has several scores."""
    cell_names = table.layout.cell_names()
    scores = [(cell_id, metric) for cell_id, metric in table.numbers if not table.layout.is_diagnostic(metric)]
    counts = Counter(cell_id for cell_id, _ in scores)
    names = {}
    for cell_id, metric in scores:
        names[cell_id, metric] = cell_names[cell_id]
        if counts[cell_id] > 1:
            names[cell_id, metric] += f", {table.layout.metric_title(metric)}"
    return names


def _describe_setup(table: Table) -> Iterator[str]:
    layout = table.layout
    if table.profile:
        precision = " in float16" if table.in_float16 else ""  # runs can diverge earlier in it
        yield f"Profile: {table.profile}{precision}."
    if table.origin:
        yield describe_origin(table)
    if layout.table == IMAGE_COUNT_TABLE:
        yield f"Our numbers describe {'the toy datasets' if table.is_toy else 'the datasets prepared here'}."
    elif table.is_toy and layout.shows_paper:
        yield "Our numbers come from small runs on toy data. Neither the values nor the ranking need match the paper."
    if layout.table == AUGMENTATION_TABLE:
        yield "Our values are the settings for BYOL pretraining with this profile."
    if any(number.status == "quoted" and number.paper for number in table.numbers.values()):
        yield "Our value is blank where the paper quotes other work or where there is no training to measure."
    if table.tuned_on == () and layout.has_paper:
        yield "This profile's hyperparameters have not been tuned."


def _describe_replaced_settings(table: Table) -> Iterator[str]:
    cells_by_settings = defaultdict[str, list[str]](list)
    for cell in table.shown_cells:
        if replaced := table.find_hidden_replacements(cell):
            settings = ", ".join(f"{setting} {value}" for setting, value in replaced.items())
            cells_by_settings[settings].append(cell.id)
    for settings, cell_ids in cells_by_settings.items():
        yield f"Settings differ from the paper's ({settings}): {'; '.join(table.layout.short_names(cell_ids))}."


def _describe_equal_cells(table: Table) -> Iterator[str]:
    """Yield notes on cells that share a run, or that differ only in settings that have no effect."""
    separate = [cell_ids for cell_ids in table.same_condition_cells if cell_ids not in table.same_run_cells]
    for equation in _write_equations(table.layout, table.same_run_cells):
        yield f"With this profile, these cells share one run: {equation}."
    for equation in _write_equations(table.layout, separate):
        yield f"With this profile, these cells are separate runs with equivalent settings: {equation}."


def _write_equations(layout: TableLayout, equal_cells: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield `A = B` for each set of equal cells; rows that are equal in several groups of columns are named once."""
    names = layout.cell_names()
    places = layout.locate_cells()
    titles_by_rows = defaultdict[str, list[str]](list)
    for cell_ids in equal_cells:
        shown = [cell_id for cell_id in cell_ids if cell_id in places]
        if len(shown) < 2:
            continue
        group, *other_groups = {places[cell_id][1] for cell_id in shown}
        if other_groups or group not in layout.groups:
            yield " = ".join(names[cell_id] for cell_id in shown)
        else:
            rows = " = ".join(layout.row_name(places[cell_id][0]) for cell_id in shown)
            titles_by_rows[rows].append(layout.groups[group].title)
    for rows, titles in titles_by_rows.items():
        yield f"{rows}, each for {', '.join(titles)}"


def _describe_encoders(table: Table) -> Iterator[str]:
    """Yield notes on imported encoders, the runs' caveats, and the untrained encoder's scores."""
    for name in table.name_imported_encoders():
        yield f"{name} is an imported encoder, not trained by this harness."
    cells_by_caveat = defaultdict[str, list[str]](list)
    for cell in table.cells.values():
        for caveat in cell.remarks.caveats:
            cells_by_caveat[caveat].append(cell.id)
    for caveat, cell_ids in cells_by_caveat.items():
        names = table.layout.short_names(cell_ids) or ["The untrained encoder"]  # the only cell that may have no row
        yield f"{'; '.join(names)}: {escape_controls(caveat)}."
    if known := [number for number in table.untrained.values() if number.ours is not None]:
        scores = ", ".join(f"{get_metric(number.metric).title} {format_our_number(number)}" for number in known)
        yield f"The untrained encoder scores {scores}."


def _describe_seeds(table: Table) -> Iterator[str]:
    """Yield notes on the cells that have fewer seeds than others."""
    cells_by_seeds = defaultdict[int, list[str]](list)
    for number in table.numbers.values():
        if number.values:
            cells_by_seeds[number.encoders].append(number.cell_id)
    for seeds in sorted(cells_by_seeds)[:-1]:
        count = "One seed" if seeds == 1 else f"{seeds} seeds"
        yield f"{count}: {'; '.join(table.layout.short_names(cells_by_seeds[seeds]))}."


def _describe_marks(table: Table) -> Iterator[str]:
    names = _name_numbers(table)
    for mark, meaning in MEANINGS.items():
        marked = []
        for place, name in names.items():
            if mark in table.numbers[place].marks:
                marked.append(_count_seeds(name, table.numbers[place], mark))
        if any(mark in number.marks for number in table.untrained.values()):
            marked.append("the untrained encoder")
        if marked:
            yield f"{meaning}: {'; '.join(marked)}."


def _describe_missing(table: Table) -> Iterator[str]:
    """Yield one line per reason for missing numbers. Metrics are named only if the reason affects part of a cell."""
    names = table.layout.cell_names()
    metric_counts = Counter(number.cell_id for number in table.expected_numbers)
    lacking: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for number in table.expected_numbers:
        if number.status != "complete":
            lacking[_describe_status(number)][number.cell_id].append(get_metric(number.metric).title)
    for status, cells in lacking.items():
        whole = [cell_id for cell_id, metrics in cells.items() if len(metrics) == metric_counts[cell_id]]
        partly = [
            f"{names[cell_id]} ({', '.join(metrics)})" for cell_id, metrics in cells.items() if cell_id not in whole
        ]
        if len(whole) == len(metric_counts) > 1:
            yield f"{status}: every cell."
        else:
            yield f"{status}: {'; '.join([*table.layout.short_names(whole), *partly])}."


def _describe_status(number: CellNumber) -> str:
    commands = f", run {' and '.join(number.commands)}" if number.commands else ""
    if not number.seeds_required:
        return f"Data not prepared here{commands}"
    if number.status == "not recorded":
        return f"Not recorded by {number.seeds_required - number.seeds} of {number.seeds_required} finished seeds"
    status = f"{number.status.capitalize()}, {number.seeds} of {number.seeds_required} seeds finished"
    if number.status == "outdated" and number.metric in CLASSIFIER_SCORES:
        status += "; results are omitted because their dataset has changed or their test split was not recorded"
        status += "; `harness run` updates them, but a run without a saved classifier must be retired first"
    elif number.status == "outdated":
        status += "; results are omitted because their encoder or dataset has changed or was deleted"
    if commands:
        status += f"; data not prepared here{commands}"
    return status


def _describe_differences(table: Table) -> Iterator[str]:
    """Yield the conclusions or, if there are none, the comparisons with a missing, diverged or unpaired seed."""
    yield from table.conclusions
    if table.conclusions and table.simclr_variant:
        yield f"SimCLR here is {table.simclr_variant}."
    if table.conclusions or not table.shows_differences:
        return
    names = table.layout.cell_names()
    by_cell = {difference.number.cell_id: difference for difference in table.differences if difference.ours is not None}
    for cell_id, difference in by_cell.items():
        if not (difference.is_complete and difference.is_paired):
            yield difference.describe(names[cell_id])


def _describe_verdicts(table: Table) -> Iterator[str]:
    """Yield how many numbers are close to the paper's, then the difference and interval for the rest."""
    if table.layout.shows_paper:
        yield f"{table.layout.published_heading.capitalize()}: {table.layout.source}."
    yield from _describe_unjudged(table)
    verdicts = {place: number.verdict for place, number in table.numbers.items() if number.verdict}
    if not verdicts:
        return
    close = sum(verdict.name == "close" for verdict in verdicts.values())
    yield f"Within one point of the published number: {close} of {len(verdicts)} compared."
    names = _name_numbers(table)
    for kind, title in (("different", "Different"), ("inconclusive", "Further away, but within seed noise")):
        listed = [f"{names[place]} ({verdict.detail})" for place, verdict in verdicts.items() if verdict.name == kind]
        if listed:
            yield f"{title}: {'; '.join(listed)}."
    for place in verdicts:
        if published := table.numbers[place].published_range:
            yield f"Judged against the range of the paper's tables for the same run, {published}: {names[place]}."
    if any(table.numbers[place].seeds == 1 for place in verdicts):
        yield f"Single runs are assumed to vary as much as the paper's (± {MAX_HIDDEN_HALF_RANGE} if not reported)."


def _describe_unjudged(table: Table) -> Iterator[str]:
    """Yield the differences from the published numbers whose noise is unknown."""
    names = _name_numbers(table)
    unjudged = []
    for place, number in table.numbers.items():
        if number.paper is None or number.paper.has_known_noise:
            continue
        if number.status == "complete" and not number.is_toy and get_metric(number.metric).unit == "percent":
            unjudged.append(f"{names[place]} ({number.delta:+.1f})")
    if unjudged:
        yield f"Ours minus the published number: {'; '.join(unjudged)}."
