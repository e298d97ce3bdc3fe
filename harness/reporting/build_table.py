"""Build a `Table` from a layout, the cells of a table spec, and the results of their runs."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from harness.config.expansion.cell import Cell, ReplacedSetting
from harness.config.expansion.descriptions import (
    describe_conversions,
    describe_evaluation_notes,
    describe_label_use,
    describe_methods,
    describe_partial_batches,
    describe_size_differences,
    describe_unapplied_settings,
    describe_untrained_network,
)
from harness.config.expansion.scale_notices import describe_unequal_lengths
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.cells import BEST_CELL, UNTRAINED_CELL
from harness.config.experiment.encoders import read_description
from harness.config.experiment.labels import title_dataset
from harness.reporting.baseline import compare_with_baseline
from harness.reporting.frame import choose_best_cell, list_hidden_cells, score_cells, tabulate_results
from harness.reporting.layouts.adapted_layout import find_used_values, name_swept_rows
from harness.reporting.layouts.experiment_layout import sort_trials
from harness.reporting.layouts.protocol_tables import (
    IMAGE_COUNT_TABLE,
    PreparedDatasets,
    protocol_numbers,
)
from harness.reporting.layouts.sweep_figure import lay_out_figure
from harness.reporting.layouts.sweep_layout import has_candidates
from harness.reporting.layouts.table_layout import TableLayout
from harness.reporting.replacements import (
    describe_evaluation_scale,
    describe_scale,
    find_notable_replacements,
)
from harness.reporting.run_remarks import (
    collect_remarks,
    describe_accepted_code,
    describe_changed_code,
    describe_mixed_versions,
)
from harness.reporting.statistics import (
    INTERVAL_NAME,
    CellNumber,
    Difference,
    Place,
    summarize_seeds,
    wilson_interval,
)
from harness.reporting.table import Table, TableCell
from harness.reporting.winner_warnings import list_winner_warnings
from harness.reporting.winners import describe_edges, find_winners, list_rival_rows
from harness.specs.datasets import dataset_facts, is_synthetic
from harness.specs.kinds import get_metric
from harness.specs.metrics import PRETRAIN_METRIC_PREFIX, is_test_metric
from harness.tracking.results import Results
from harness.tracking.results_file import ResultsFile

MAX_CONCLUSIONS = 4  # more comparisons are easier to read in a column
FEW_TEST_IMAGES = 1000  # with fewer, an accuracy can be off by three points or more


def build_table(
    layout: TableLayout,
    table_spec: TableSpec | None,
    results: Results,
    profile: str = "",
    prepared: PreparedDatasets = PreparedDatasets(),  # noqa: B008  # frozen
) -> Table:
    """Build a table. If it has no runs, `table_spec` is None, and `profile` is the profile for which it is printed.

    >>> from harness.config.expansion.expand import expand_table
    >>> from harness.reporting.layouts.table_layout import read_table_layout
    >>> table = build_table(read_table_layout("5b"), expand_table("5b", "imagenet"), Results())
    >>> number = table.cells["byol"].numbers["linear_imagenet.top1"]
    >>> number.status, number.ours, number.paper.mean
    ('pending', None, 72.5)
    """
    if layout.table == IMAGE_COUNT_TABLE:
        layout = replace(layout, legend=(*layout.legend, *prepared.legend))
    if table_spec is None:
        numbers = _place_numbers(layout, {}, (), profile, prepared)
        return Table(layout, profile, {name: TableCell(id=name, numbers=own) for name, own in numbers.items()})

    metrics = {cell_id: layout.group_metrics(group) for cell_id, (_, group) in layout.locate_cells().items()}
    frame = tabulate_results(table_spec, results, {UNTRAINED_CELL: layout.metrics, **metrics})
    hidden_cells = list_hidden_cells(table_spec, frame)
    rival_rows = () if table_spec.experiment.is_packaged else list_rival_rows(table_spec)
    scores = score_cells(table_spec, frame) if not layout.has_paper and has_candidates(table_spec) else {}
    winners = {name: cell.id for name, cell in find_winners(table_spec, scores).items()}
    leader = choose_best_cell([cell for cell in table_spec.compared_cells if cell.id in scores], scores)
    if rival_rows:
        winners.pop(BEST_CELL, None)
    if table_spec.experiment.display.shows_trials:
        layout = sort_trials(layout, scores)
    measured = _add_scale(summarize_seeds(frame), table_spec)
    numbers = _place_numbers(layout, measured, hidden_cells, table_spec.profile, prepared)
    if UNTRAINED_CELL not in metrics:  # a sweep has a row for it, and most of the papers' tables have a note
        numbers[UNTRAINED_CELL] = _list_untrained_scores(layout, measured)

    cells = {cell.id: cell for cell in _describe_cells(layout, table_spec, results)}
    for cell_id, own in numbers.items():
        cells[cell_id] = replace(cells.get(cell_id, TableCell(id=cell_id)), numbers=own)
    table = Table(
        layout,
        "" if table_spec.ignores_profile else table_spec.profile,
        cells,
        hidden_cells=hidden_cells,
        winners=winners,
        best_so_far=numbers[leader.id].get(leader.validation_metric) if leader else None,
        edges=describe_edges(name_swept_rows(table_spec), scores) if scores else (),
        figure=lay_out_figure(layout, table_spec),
        rival_rows=rival_rows,
        scale_note=_describe_scale(layout, table_spec),
        declared_seeds=table_spec.seeds_declared if len(table_spec.seeds) < table_spec.seeds_declared else None,
        exported_commits=_list_exported_commits(cells.values(), results),
        tuned_on=table_spec.tuned_on,
        in_float16=any(getattr(spec, "precision", None) == "float16" for spec in table_spec.runs().values()),
        bold_needs_seeds=not table_spec.experiment.is_packaged,
    )
    table = replace(table, winner_warnings=tuple(list_winner_warnings(table, table_spec)))
    table = _add_notes(table, table_spec)
    if table_spec.experiment.display.baseline:
        table = _add_differences(table, table_spec)
    return table


# Numbers


def _add_scale(numbers: Mapping[Place, CellNumber], table_spec: TableSpec) -> dict[Place, CellNumber]:
    """Annotate each number with whether it is comparable with the paper's."""
    shows_std = table_spec.experiment.display.plus_minus == "std"
    annotated = {}
    for (cell_id, metric), number in numbers.items():
        cell = table_spec.find_cell(cell_id)
        if metric.startswith(PRETRAIN_METRIC_PREFIX) and not cell.pretraining:
            annotated[cell_id, metric] = CellNumber(cell_id, metric, "quoted")  # there is no training to measure
        else:
            annotated[cell_id, metric] = replace(
                number, at_paper_scale=cell.at_paper_scale, is_toy=cell.evaluation.data.is_toy, shows_std=shows_std
            )
    return annotated


def _place_numbers(
    layout: TableLayout,
    measured: Mapping[Place, CellNumber],
    hidden_cells: Collection[str],
    profile: str,
    prepared: PreparedDatasets,
) -> dict[str, dict[str, CellNumber]]:
    """Return our result and the published result for each cell and metric of a layout, in row order."""
    facts = protocol_numbers(layout.table, profile, prepared)
    numbers = defaultdict[str, dict[str, CellNumber]](dict)
    for cell_id, metric in _list_places(layout, {cell_id for cell_id, _ in measured}):
        if cell_id in hidden_cells and is_test_metric(metric):
            continue
        if (cell_id, metric) in measured:
            number = measured[cell_id, metric]
        elif (cell_id, metric) in facts:
            is_toy = layout.table == IMAGE_COUNT_TABLE and prepared.synthetic
            number = CellNumber(cell_id, metric, "complete", ours=facts[cell_id, metric], is_toy=is_toy)
        else:
            number = CellNumber(cell_id, metric, "quoted" if cell_id in layout.quoted else "pending")
        if number.status not in ("complete", "quoted"):
            number = replace(number, commands=prepared.commands.get((layout.table, cell_id), ()))
        numbers[cell_id][metric] = replace(number, paper=layout.paper.get(cell_id, {}).get(metric))
    return numbers


def _list_places(layout: TableLayout, requested: set[str]) -> Iterator[Place]:
    """Yield the (cell, metric) pairs of a layout, restricted to the requested cells if only some are requested."""
    cells = layout.locate_cells()
    shows_all = not requested or cells.keys() <= {*requested, *layout.quoted}
    for cell_id, (_, group) in cells.items():
        if shows_all or cell_id in requested:
            for metric in layout.group_metrics(group):
                if layout.has_metric(cell_id, metric):
                    yield cell_id, metric


def _list_untrained_scores(layout: TableLayout, measured: Mapping[Place, CellNumber]) -> dict[str, CellNumber]:
    scores = [metric for metric in layout.metrics if not metric.startswith(PRETRAIN_METRIC_PREFIX)]
    return {metric: measured[UNTRAINED_CELL, metric] for metric in scores if (UNTRAINED_CELL, metric) in measured}


# Settings and runs


def _describe_cells(layout: TableLayout, table_spec: TableSpec, results: Results) -> Iterator[TableCell]:
    """Yield the record of each cell that has runs, still without numbers."""
    places = layout.locate_cells()
    varied = _list_varied_settings(table_spec.cells)
    replaced = find_notable_replacements(table_spec.cells)
    for cell in table_spec.cells:
        imported = cell.declared.imported
        row, _ = places.get(cell.id, ({}, ""))
        yield TableCell(
            id=cell.id,
            spec=cell,
            is_imported=imported is not None and not read_description(imported).run_key,
            replaced_dataset=_find_replaced_dataset(cell) if layout.has_paper else None,
            replaced=replaced.get(cell.id, ()),
            used_values=find_used_values(cell, row, layout) if row else {},
            varied_settings={name: cell.settings[name] for name in varied if cell.settings.get(name) is not None},
            remarks=collect_remarks(cell, results),
        )


def _list_varied_settings(cells: Sequence[Cell]) -> list[str]:
    """Return the settings that have several values among the cells in which they have an effect."""
    values = defaultdict[str, set[str]](set)
    for cell in cells:
        for setting, value in cell.settings.items():
            if value is not None and not setting.endswith("seed"):
                values[setting].add(repr(value))
    return [setting for setting, distinct in values.items() if len(distinct) > 1]


def _find_replaced_dataset(cell: Cell) -> ReplacedSetting | None:
    scored_on = "evaluate.data.dataset" if cell.evaluation_config else "data.dataset"
    return next((change for change in cell.deviations.from_paper if change.setting == scored_on), None)


def _describe_scale(layout: TableLayout, table_spec: TableSpec) -> str:
    if not layout.has_paper:
        return describe_scale(table_spec.cells, names_evaluation=False)  # a sweep's caption names the evaluation
    return describe_scale(table_spec.cells) or describe_evaluation_scale(table_spec.cells)


def _list_exported_commits(cells: Iterable[TableCell], results: Results) -> dict[str, str]:
    if not isinstance(results, ResultsFile):
        return {}
    return {commit: results.versions.get(commit, "") for cell in cells for commit in cell.remarks.commits}


# Notes


def _add_notes(table: Table, table_spec: TableSpec) -> Table:
    """Add the notes and legend lines that follow from the settings and the runs to the table's layout."""
    layout = table.layout
    remarks = {cell.id: cell.remarks for cell in table.cells.values()}
    notes = [
        *describe_unequal_lengths(table_spec),
        *describe_partial_batches(table_spec),
        *describe_untrained_network(table_spec),
        *describe_size_differences(table_spec),
        *layout.notes,
        *table.edges,
        *describe_mixed_versions(remarks, layout),
    ]
    conversions = {repr(cell.deviations.from_files) for cell in table_spec.compared_cells}
    if len(conversions) == 1 or not layout.differing_settings:  # otherwise one line would mix the rows
        notes += describe_conversions(table_spec)
    if not table.exported_commits:  # for an exported file, `describe_origin` reports the change
        notes += describe_changed_code(remarks)
    notes += describe_accepted_code(remarks)
    methods = [*describe_methods(table_spec), *describe_unapplied_settings(table_spec)]
    test_sets = list(_describe_small_test_sets(table))
    evaluations = list(describe_evaluation_notes(table_spec))
    if table_spec.experiment.is_final_table:  # it goes into a paper, which describes its methods in the text
        legend = [*layout.legend, *test_sets]
        notes += [*methods, *evaluations, table_spec.note]
    else:
        legend = [*layout.legend, *methods, *test_sets, *evaluations, table_spec.note]
    legend += describe_label_use(table_spec)
    return replace(table, layout=replace(layout, notes=tuple(filter(None, notes)), legend=tuple(filter(None, legend))))


def _describe_small_test_sets(table: Table) -> Iterator[str]:
    """Yield the size of each small test split with the interval of its best accuracy."""
    accuracies = defaultdict[str, list[tuple[float, float]]](list)
    for cell in table.shown_cells:
        if cell.spec is None:
            continue
        facts = dataset_facts(cell.spec.dataset)
        number = cell.numbers.get(cell.spec.test_metric)
        if facts.is_custom and facts.test_images < FEW_TEST_IMAGES and number and number.ours is not None:
            metric = get_metric(number.metric)
            if metric.guesses:  # the interval holds only for proportions: an accuracy or an error rate
                accuracies[cell.spec.dataset].append((metric.merit(number.ours), number.ours))
    for name, ranked in accuracies.items():
        _, accuracy = max(ranked)
        facts = dataset_facts(name)
        images = facts.test_images - facts.broken_test_images
        low, high = wilson_interval(accuracy, images)
        yield f"Only {images} test images in {name}: {accuracy:.1f} has a {INTERVAL_NAME} of {low:.1f} to {high:.1f}."


# Differences from the baseline


def _add_differences(table: Table, table_spec: TableSpec) -> Table:
    """Add the differences from the baseline, and summarise the main differences if there are only a few."""
    display = table_spec.experiment.display
    layout = table.layout
    names = layout.cell_names() | {UNTRAINED_CELL: display.labels.get(UNTRAINED_CELL, "the untrained encoder")}
    simclr_variant = layout.simclr if display.baseline == "simclr" else ""
    differences = compare_with_baseline(table_spec, [*table.numbers.values(), *table.untrained.values()])
    baselines = {difference.baseline.cell_id for difference in differences}
    baseline_label = layout.find_label(baselines, unlike={difference.number.cell_id for difference in differences})

    cells = dict(table.cells)
    main: dict[str, Difference] = {}
    for found in differences:
        cell = cells[found.number.cell_id]
        difference = replace(found, baseline_name=baseline_label or names[found.baseline.cell_id])
        cells[cell.id] = replace(cell, differences={**cell.differences, found.number.metric: difference})
        if not simclr_variant or "byol" in cell.id.split("_") or cell.id in layout.custom_rows:
            main.setdefault(cell.id, difference)

    if len(main) <= MAX_CONCLUSIONS:
        for cell_id, difference in main.items():
            subject = layout.find_label([cell_id], unlike={*main, *baselines} - {cell_id}) or names[cell_id]
            conclusion = difference.describe(subject, *_name_datasets(cells[cell_id]))
            cells[cell_id] = replace(cells[cell_id], conclusion=conclusion)
    has_columns = display.differences and not display.shows_trials
    return replace(table, cells=cells, shows_differences=has_columns, simclr_variant=simclr_variant)


def _name_datasets(cell: TableCell) -> tuple[str, str]:
    """Return our dataset and the paper's dataset for a cell, or empty names if they are the same."""
    replaced = cell.replaced_dataset
    if replaced is None:
        return "", ""
    ours = str(replaced.here)
    our_title = "synthetic data" if is_synthetic(ours) else title_dataset(ours)
    return our_title, title_dataset(str(replaced.paper))
