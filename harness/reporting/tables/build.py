"""Build a table from its layout and the results of its runs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from typing import Any

from harness.config.cells import UNTRAINED_CELL
from harness.config.expanded_table import (
    CellReplicate,
    ExpandedTable,
    describe_conversions,
    describe_methods,
    describe_size_differences,
)
from harness.config.labels import METHOD_COLUMN
from harness.core.redaction import escape_controls
from harness.core.wording import join_words
from harness.reporting.frame import tabulate_results
from harness.reporting.layouts.experiment_layout import rank_rows
from harness.reporting.layouts.protocol_tables import IMAGE_COUNT_TABLE, PreparedDatasets, protocol_numbers
from harness.reporting.layouts.table_layout import PaperNumber, TableLayout, cells_by_group
from harness.reporting.seed_results import PRETRAIN_METRIC_PREFIX, SeedResult
from harness.reporting.tables.aggregate import CellNumber, NumberStatus, aggregate_seeds
from harness.reporting.tables.difference import Difference, compare_with_baseline
from harness.reporting.tables.replacements import (
    describe_evaluation_scale,
    describe_scale,
    group_equal_cells,
    notable_replacements_by_method,
)
from harness.reporting.tables.small_sets import describe_small_sets
from harness.reporting.tables.table import Table
from harness.reporting.tables.verdict import Verdict, judge_number
from harness.specs.metrics import METRICS
from harness.specs.pretraining import PretrainSpec
from harness.tracking.code_digest import name_files

MAX_CONCLUSIONS = 4  # more comparisons than these are better read in a column


def _number_without_runs(
    cell: str, metric: str, paper: PaperNumber | None, status: NumberStatus, ours: float | None
) -> CellNumber:
    """Return a number that does not come from a run, such as a number that the paper quotes from other work."""
    return CellNumber(cell, metric, ours, None, 0, 0, paper, status, run_keys=())


def build_table(
    layout: TableLayout,
    expansion: ExpandedTable | None,
    collected: Mapping[str, list[SeedResult]],
    profile: str = "",
    prepared: PreparedDatasets = PreparedDatasets(),  # noqa: B008  # frozen
) -> Table:
    """Build a table from its layout and the results of its runs.

    If a table has no runs, `expansion` is None, and `profile` is the profile for which the table is printed.
    """
    replicates = expansion.replicates if expansion else ()
    profile = expansion.profile if expansion else profile
    protocol_values = protocol_numbers(layout.table, profile, prepared)
    seeds = defaultdict[tuple[object, object], list[Any]](list)
    if expansion:
        shown = {
            cell: layout.group_metrics(group) for row in layout.rows for group, cell in cells_by_group(row).items()
        }
        frame = tabulate_results(expansion, collected, {UNTRAINED_CELL: layout.metrics, **shown})
        for seed in frame.itertuples():
            seeds[seed.cell, seed.metric].append(seed)
        layout = replace(rank_rows(layout, expansion, frame), notes=_collect_notes(layout, expansion, collected))
        layout = replace(layout, legend=(*layout.legend, *describe_methods(expansion)))
    conditions: dict[str, tuple[object, ...]] = {}
    for replicate in replicates:
        conditions[replicate.cell] = (*conditions.get(replicate.cell, ()), replicate.condition)
    numbers, shows_std = {}, expansion is not None and expansion.experiment.plus_minus == "std"
    for cell, metric in _printed_numbers(layout, collected):
        paper = layout.paper.get(cell, {}).get(metric)
        if cell in collected:
            cell_replicates = [replicate for replicate in replicates if replicate.cell == cell]
            number = _number_from_runs(cell, metric, seeds[cell, metric], cell_replicates, paper)
            numbers[cell, metric] = replace(number, shows_std=shows_std)
        elif (cell, metric) in protocol_values:
            protocol_number = _number_without_runs(cell, metric, paper, "complete", protocol_values[cell, metric])
            numbers[cell, metric] = replace(
                protocol_number, stand_in=layout.table == IMAGE_COUNT_TABLE and prepared.stand_ins
            )
        else:
            status: NumberStatus = "quoted" if cell in layout.quoted else "pending"
            numbers[cell, metric] = _number_without_runs(cell, metric, paper, status, None)
        if numbers[cell, metric].status not in ("complete", "quoted"):
            commands = prepared.commands.get((layout.table, cell), ())
            numbers[cell, metric] = replace(numbers[cell, metric], commands=commands)
    # a sweep has a row for the untrained encoder, and the papers' tables have a note
    apart = None if any(row.get("cell") == UNTRAINED_CELL for row in layout.rows) else UNTRAINED_CELL
    table = Table(
        layout=replace(layout, legend=(*layout.legend, *describe_small_sets(replicates, numbers))),
        profile=profile,
        stand_in=any(number.stand_in for number in numbers.values()),
        numbers={key: number for key, number in numbers.items() if key[0] != apart},
        untrained={metric: number for (cell, metric), number in numbers.items() if cell == apart},
        cells=tuple(dict.fromkeys(cell for cell, _ in numbers if cell != apart)),
        imported_cells=tuple(
            dict.fromkeys(replicate.cell for replicate in replicates if replicate.encoder.is_imported)
        ),
        used_values=_used_values(layout, replicates),
        scale_note=describe_scale(replicates) or (describe_evaluation_scale(replicates) if layout.has_paper else ""),
        replaced=notable_replacements_by_method(replicates, expansion.custom_cells if expansion else {}),
        same_run_cells=group_equal_cells(
            {cell: tuple(result.evaluation_key for result in seed_results) for cell, seed_results in collected.items()}
        ),
        same_condition_cells=group_equal_cells(conditions),
        caveats={cell: [text for seed in of_cell for text in seed.caveats] for cell, of_cell in collected.items()},
        fewer_seeds=_fewer_seeds(expansion),
        tuned_on=expansion.tuned_on if expansion else None,
        in_float16=any(
            getattr(spec, "precision", None) == "float16"
            for replicate in replicates
            for spec in (replicate.encoder, *replicate.candidates, replicate.evaluation)
        ),
    )
    return _add_differences(table, expansion) if expansion and expansion.experiment.baseline else table


def _add_differences(table: Table, expansion: ExpandedTable) -> Table:
    """Return a table with its differences from the baseline, and with a sentence on each if the main ones are few."""
    experiment, layout, cells = expansion.experiment, table.layout, expansion.declared
    names = layout.cell_names() | {UNTRAINED_CELL: "the untrained encoder"}
    # a method's name is enough where it says which cell is meant
    rows = expansion.row_values if layout.row_names else {}
    methods = names | {cell: str(row[METHOD_COLUMN]) for cell, row in rows.items()}
    of_baseline = names if experiment.baseline in cells else methods
    which = layout.simclr if experiment.baseline == "simclr" else ""
    numbers = table.numbers | {(one.cell, one.metric): one for one in table.untrained.values()}
    differences, main = {}, dict[str, Difference]()
    for found in compare_with_baseline(expansion, numbers):
        cell, name = found.number.cell, "SimCLR" if which else of_baseline[found.baseline.cell]
        differences[cell, found.number.metric] = difference = replace(found, baseline_name=name)
        if not which or is_byol_cell(cell) or cell in layout.custom_rows:
            main.setdefault(cell, difference)
    compared = {*main, *(one.baseline.cell for one in main.values())}
    subjects = methods if len({methods[cell] for cell in compared}) == len(compared) else names
    sentences = (one.describe(subjects[cell], which) for cell, one in main.items() if len(main) <= MAX_CONCLUSIONS)
    conclusions = tuple(filter(None, sentences))
    return replace(table, differences=differences, shows_differences=experiment.differences, conclusions=conclusions)


def is_byol_cell(cell: str) -> bool:
    """Return whether a cell of the paper's tables is BYOL itself, and not a variant or another method."""
    return "byol" in cell.split("_")


def _fewer_seeds(expansion: ExpandedTable | None) -> tuple[int, int] | None:
    if expansion is None or len(expansion.seeds) >= expansion.seeds_declared:
        return None
    return len(expansion.seeds), expansion.seeds_declared


def _collect_notes(
    layout: TableLayout, expansion: ExpandedTable, collected: Mapping[str, list[SeedResult]]
) -> tuple[str, ...]:
    """Return the notes of a layout, with those that follow from the profile and from the runs."""
    notes = (
        expansion.note,
        *describe_size_differences(expansion),
        *layout.notes,
        *_describe_mixed_versions(layout, collected),
        *describe_conversions(expansion),
        _describe_changed_code(collected),
    )
    return tuple(filter(None, notes))


def _describe_changed_code(collected: Mapping[str, list[SeedResult]]) -> str:
    """Return a note that names the files that have changed since they computed runs, and the cells of these runs."""
    files: list[str] = []
    seeds_by_cell = defaultdict[str, list[str]](list)
    for cell, results in collected.items():
        for result in results:
            if changed := [file for run in result.runs for file in run.changed_files]:
                files += changed
                seeds_by_cell[cell].append(str(result.seed))
    if not files:
        return ""
    cells = "; ".join(f"{cell} seed {', '.join(seeds)}" for cell, seeds in seeds_by_cell.items())
    return f"Computed by code that has changed since ({name_files(files)}): {cells}."


def _describe_mixed_versions(layout: TableLayout, collected: Mapping[str, list[SeedResult]]) -> Iterable[str]:
    """Yield a note for each package of which the runs of one cell have imported several versions."""
    cells = defaultdict[str, list[str]](list)
    for cell, results in collected.items():
        runs = (run for one in results for run in one.runs)
        versions = defaultdict[str, list[str]](list)
        for pin in sorted({pin for run in runs if run.state == "done" for pin in run.packages.split()}):
            name, _, version = escape_controls(pin).partition("==")
            versions[name].append(version)
        for name in (name for name in versions if len(versions[name]) > 1 and cell in layout.cell_names()):
            cells[f"{name} ({join_words(versions[name])})"].append(cell)
    for package, mixed in cells.items():
        yield f"Made with different versions of {package}: {'; '.join(layout.short_names(mixed))}."


def _printed_numbers(layout: TableLayout, collected: Mapping[str, list[SeedResult]]) -> Iterable[tuple[str, str]]:
    """Yield the cells and metrics of a table in the order of the rows; cells that were not requested are left out."""
    cells = {cell: group for row in layout.rows for group, cell in cells_by_group(row).items()}
    restricted = bool(collected) and any(cell not in collected and cell not in layout.quoted for cell in cells)
    for cell, group in cells.items():
        if cell in collected or not restricted:
            yield from ((cell, metric) for metric in layout.group_metrics(group) if layout.shows_result(cell, metric))
    if UNTRAINED_CELL in collected:
        shown = (metric for metric in layout.metrics if layout.shows_result(UNTRAINED_CELL, metric))
        yield from ((UNTRAINED_CELL, metric) for metric in shown if not metric.startswith(PRETRAIN_METRIC_PREFIX))


def _number_from_runs(
    cell: str, metric: str, seeds: Sequence[Any], replicates: list[CellReplicate], paper: PaperNumber | None
) -> CellNumber:
    """Combine the results of all seeds for one cell and metric, and compare the result with the paper's number.

    If this project did not pretrain the encoder, only the paper's numbers are shown for the metrics of the pretraining.
    """
    if metric.startswith(PRETRAIN_METRIC_PREFIX) and not any(replicate.pretraining for replicate in replicates):
        return _number_without_runs(cell, metric, paper, "quoted", None)
    number = replace(
        aggregate_seeds(seeds, paper),
        at_paper_scale=all(replicate.at_paper_scale for replicate in replicates),
        stand_in=any(replicate.evaluation.data.stand_in for replicate in replicates),
    )
    return replace(number, verdict=_verdict(number))


def _verdict(number: CellNumber) -> Verdict | None:
    if number.paper is None or number.seeds < number.seeds_required or METRICS[number.metric].unit != "percent":
        return None
    if number.stand_in or not number.at_paper_scale:
        return None
    return judge_number(list(number.values.values()), number.paper)


def _used_values(layout: TableLayout, replicates: Iterable[CellReplicate]) -> dict[tuple[str, str], Any]:
    """Return the values that our runs used for settings, where they differ from the values in the row's labels.

    The keys of the returned dictionary are pairs of a cell and a column. Settings whose value is None have no effect,
    and are left out. A label may have capitals where the setting has none, as in `ImageNet`.
    """
    pretrainings = {replicate.cell: replicate.pretraining for replicate in replicates if replicate.pretraining}
    return {
        (cell, column): value
        for row in layout.rows
        for cell in cells_by_group(row).values()
        if cell in pretrainings
        for column, setting in layout.shown_settings(cell).items()
        if (value := _setting_value(pretrainings[cell], setting)) not in (None, row[column], str(row[column]).lower())
    }


def _setting_value(spec: PretrainSpec, setting: str) -> Any:
    """Return the value of a setting in a spec, given a path such as `model.projector[-1]`."""
    path, _, index = setting.partition("[")
    value = reduce(getattr, path.split("."), spec)
    return value[int(index.removesuffix("]"))] if index else value  # type: ignore[index]
