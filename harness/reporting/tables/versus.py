"""Gather BYOL against our SimCLR from all tables in which both have finished runs: `make tableversus`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from harness.config.expand import declared_cell_ids, expand_experiment
from harness.config.experiment import Experiment, read_table, table_ids
from harness.core.wording import join_words
from harness.reporting.layouts.table_layout import BoldRule, ColumnGroup, Row, TableLayout
from harness.reporting.layouts.table_yaml import read_table_layout
from harness.reporting.seed_results import collect_results
from harness.reporting.tables.build import build_table, is_byol_cell
from harness.reporting.tables.difference import Difference
from harness.reporting.tables.row_labels import REPLACED_MARK, format_row_labels
from harness.reporting.tables.table import Table
from harness.specs.metrics import METRICS
from harness.tracking.results import Results

SCORE = "score"  # stands for the metric of each row
FIRST_TABLE = "5b"  # its row shows what is to come, as long as no comparison has finished
VERSUS_LAYOUT = TableLayout(
    table="versus",
    name="tableversus",
    title="Table versus",
    paper_table="versus",
    caption="BYOL against our SimCLR, wherever both have finished runs",
    metrics=(SCORE,),
    metric_titles={SCORE: ""},
    columns={"table": "Table", "setting": "Setting"},
    merged=("table",),
    groups={"simclr": ColumnGroup(title="SimCLR"), "byol": ColumnGroup(title="BYOL")},
    bold=BoldRule(best=False),
    rows=(),
    paper={},
    source="Grill et al. 2020 (arXiv 2006.07733v3), the tables named",
)


def build_versus_table(experiment: Experiment, profile: str, results: Results) -> Table:
    """Return a row for the main metric of each comparison; its cells are named like `5b.byol`."""
    compared = list(_list_comparisons(experiment, profile, results))
    finished = [
        (table, one)
        for table, one in compared
        if all(side.values or side.diverged for side in (one.number, one.baseline))
    ]
    shown = finished or [(table, one) for table, one in compared if table.layout.table == FIRST_TABLE]
    rows, numbers, differences, replaced, caveats = list[Row](), {}, {}, {}, {}
    for table, difference in shown:
        layout, cells = table.layout, {}
        for group, number in (("simclr", difference.baseline), ("byol", difference.number)):
            cells[group] = cell = f"{layout.table}.{number.cell}"
            numbers[cell, SCORE] = replace(number, cell=cell)
            replaced[cell], caveats[cell] = table.replaced.get(number.cell, ()), table.caveats[number.cell]
        byol, simclr = (numbers[cells[group], SCORE] for group in ("byol", "simclr"))
        differences[byol.cell, SCORE] = replace(difference, number=byol, baseline=simclr)
        title = f"{layout.task} ({layout.table})" if layout.table[0].isdigit() else layout.task
        rows.append({"cells": cells, "table": title, "setting": _describe_setting(table, difference)})
    tables = {table.layout.table: table for table, _ in shown}
    kinds = dict.fromkeys(table.layout.simclr for table in tables.values())
    legend = [
        f"SimCLR in {join_words(name for name, table in tables.items() if table.layout.simclr == kind)}: {kind}."
        for kind in kinds
    ]
    scales = {name: table.scale_note for name, table in tables.items() if table.scale_note}
    notes = [f"Our runs for Table {name}: {scale}." for name, scale in scales.items()]
    notes += [f"The profile was tuned on Table {name}." for name, table in tables.items() if table.used_for_tuning]
    notes.append(f"{len(finished)} of {len(compared)} comparisons have results; their own tables execute the runs.")
    return Table(
        layout=replace(VERSUS_LAYOUT, rows=tuple(rows), legend=tuple(legend), notes=tuple(notes)),
        profile=profile,
        stand_in=any(number.stand_in for number in numbers.values()),
        numbers=numbers,
        untrained={},
        cells=tuple(cell for cell, _ in numbers),
        imported_cells=(),
        scale_note=f"scaled down by the profile {profile}"
        if len({*scales.values()}) > 1
        else "".join({*scales.values()}),
        replaced=replaced,
        caveats=caveats,
        in_float16=any(table.in_float16 for table in tables.values()),
        differences=differences,
        shows_differences=True,
    )


def _list_comparisons(versus: Experiment, profile: str, results: Results) -> Iterator[tuple[Table, Difference]]:
    """Yield the first difference of each of BYOL's cells that has a counterpart in SimCLR, in the paper's order."""
    for experiment in (one for one in map(read_table, table_ids()) if one.baseline):
        layout = read_table_layout(experiment.table, declared_cell_ids(experiment.table))
        if layout.task:
            asked = replace(experiment, seed_count=versus.seed_count, plus_minus=versus.plus_minus)
            expansion = expand_experiment(asked, profile)
            table = build_table(layout, expansion, collect_results(expansion, results))
            for cell in filter(is_byol_cell, table.cells):
                if first := next((one for one in table.differences.values() if one.number.cell == cell), None):
                    yield table, first


def _describe_setting(table: Table, difference: Difference) -> str:
    """Return the labels that the two cells share, and the metric: `Linear evaluation, DTD, Top-1`."""
    layout = table.layout
    places = layout.locate_cells()
    (row, group), (other, other_group) = places[difference.number.cell], places[difference.baseline.cell]
    labels, others = (
        [label.removeprefix(method).removesuffix(REPLACED_MARK).strip() for label in format_row_labels(table, one)]
        for one, method in ((row, "BYOL"), (other, "SimCLR"))
    )
    shared = [label for label in labels if label in others and label not in layout.task]
    shared += [layout.groups[group].title] if group and group == other_group else []
    return ", ".join(dict.fromkeys([*shared, METRICS[difference.number.metric].title]))
