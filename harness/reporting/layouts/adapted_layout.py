"""Adapt the layout of a paper's table to an experiment that changes it, or adds a user's encoders and methods."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.expand import declared_cell_ids
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.built_in import find_base
from harness.config.experiment.cells import UNTRAINED_CELL, CustomCell
from harness.config.experiment.custom_rows import CUSTOM_PREFIX, find_own_encoder
from harness.config.experiment.definition import Experiment
from harness.config.experiment.labels import UNTRAINED_TITLE, describe_values, title_settings, value_to_label
from harness.config.settings.profile import replace_bfloat16
from harness.core.text import escape_controls, join_words
from harness.reporting.layouts.table_layout import (
    COLLAPSE_METRIC,
    NO_GROUP,
    ColumnGroup,
    TableLayout,
    TableRow,
    cells_by_group,
    format_setting,
    read_table_layout,
)

_HASH_DIGITS = 16  # as in the name of the folder that holds the copy of a method's file


def adapt_papers_layout(table_spec: TableSpec) -> TableLayout | None:
    """Return the layout of the paper's table with what an experiment adds and changes; None if it does not fit."""
    experiment = table_spec.experiment
    base = find_base(experiment)
    if base is None or experiment.varied:
        return None
    layout = read_table_layout(base.table)
    placed = {*declared_cell_ids(base.table), UNTRAINED_CELL}
    added = [cell.id for cell in table_spec.cells if cell.id not in placed and not cell.declared.custom]
    if added and layout.groups:  # an added cell belongs to no column group
        return None

    rows = _label_rows(layout, table_spec, added)
    layout = replace(layout, rows=rows, citations=_relabel_citations(layout, rows))
    if layout.shows_collapse and UNTRAINED_CELL in table_spec.cell_ids:
        layout = _add_evidence_of_collapse(layout, table_spec)
    if table_spec.custom_cells:
        layout = _add_custom_rows(layout, table_spec)
    if changes := describe_changes(experiment):
        note = f"Changed from the paper's table: {changes}. The paper's numbers do not include this change."
        caption = f"{layout.caption.removesuffix('.')}, changed to {changes}"
        layout = replace(layout, title=f"{layout.title}, changed", caption=caption, notes=(note, *layout.notes))
    return layout


def add_paper_names(table_spec: TableSpec) -> TableSpec:
    """Attach the cell names of the paper's table that the experiment is based on."""
    table_id = table_spec.experiment.table
    if not table_id:
        return table_spec
    names = read_table_layout(table_id).cell_names()
    return table_spec.relabel({UNTRAINED_CELL: UNTRAINED_TITLE} | names)


def name_swept_rows(table_spec: TableSpec) -> TableSpec:
    """Name the rows as the paper's table does, and add the values that we train in place of those in the names.

    Only the paper's layout has columns for these values.
    """
    experiment = table_spec.experiment
    if not experiment.table:
        return table_spec
    layout = read_table_layout(experiment.table)
    places = layout.locate_cells()
    used = defaultdict[tuple[str, str], list[str]](list)
    for cell in table_spec.all_cells:
        row, _ = places.get(cell.row, ({}, NO_GROUP))
        for column, value in find_used_values(cell, row, layout).items():
            if layout.settings[column] not in experiment.varied:  # or a column shows it
                used[cell.row, layout.columns[column]].append(format_setting(value))
    names = layout.cell_names()
    for (row_id, title), texts in used.items():
        names[row_id] += f" (ours: {describe_values({title: ' or '.join(dict.fromkeys(texts))})})"
    return table_spec.relabel({UNTRAINED_CELL: UNTRAINED_TITLE} | names)


def find_used_values(cell: Cell, row: TableRow, layout: TableLayout) -> dict[str, Any]:
    """Return the values of a cell's runs where they differ from the labels of its row, by column.

    A setting whose value is None has no effect. Labels may be capitalised, as in `ImageNet`.
    """
    if cell.pretraining is None:
        return {}
    used = {}
    for column, setting in layout.settings.items():
        value = None if row.get(column) is None else _read_setting(cell, setting)
        if value is not None and value not in (row[column], str(row[column]).lower()):
            used[column] = value
    return used


def _read_setting(cell: Cell, setting: str) -> Any:
    """Return the value of a cell's setting, given a path such as `model.projector[-1]`."""
    path, _, index = setting.partition("[")
    value = cell.settings_with_defaults[path]
    return value[int(index.removesuffix("]"))] if index else value


def describe_changes(experiment: Experiment) -> str:
    """Describe the overrides that apply to all cells, such as `epochs 100`."""
    values: dict[str, object] = {}
    if experiment.data:
        values["dataset"] = experiment.data
    if experiment.evaluate_on:
        values["evaluation dataset"] = experiment.evaluate_on
    fixed = replace_bfloat16(experiment.set, experiment.precision)
    for setting, title in title_settings(experiment, fixed).items():
        values[title] = value_to_label(fixed[setting])
    return describe_values(values)


def _label_rows(layout: TableLayout, table_spec: TableSpec, added: Sequence[str]) -> tuple[TableRow, ...]:
    """Return the paper's rows and one for each added cell, with the user's labels in the first column."""
    labels = {cell_id: cell_id.replace("_", " ") for cell_id in added} | table_spec.experiment.display.labels
    for cell in table_spec.all_cells:
        if custom := cell.declared.custom:  # such a row may be named like one of the paper
            labels.pop(custom.row, None)

    rows = [*layout.rows, *(TableRow(cell=cell_id) for cell_id in added)]
    for place, row in enumerate(rows):
        cell_id = str(row.get("cell"))
        if cell_id in labels:
            rows[place] = {**row, layout.first_column: labels[cell_id]}
    return tuple(rows)


def _relabel_citations(layout: TableLayout, rows: Sequence[TableRow]) -> dict[str, tuple[str, ...]]:
    """Return the citations by the labels that `rows`, which begin with the paper's rows, have now."""
    column = layout.first_column
    citations: dict[str, tuple[str, ...]] = {}
    for label, keys in layout.citations.items():
        labels = [str(new[column]) for old, new in zip(layout.rows, rows, strict=False) if old.get(column) == label]
        citations |= dict.fromkeys(labels or [label], keys)
    return citations


def _add_evidence_of_collapse(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return a layout with a column for the output standard deviation, and a row for the untrained encoder."""
    label = table_spec.find_cell(UNTRAINED_CELL).labels.full
    untrained: TableRow = {"cell": UNTRAINED_CELL, layout.first_column: label}
    return replace(
        layout,
        rows=(*layout.rows, untrained),
        metrics=(*layout.metrics, COLLAPSE_METRIC),
        cell_metrics={UNTRAINED_CELL: layout.metrics},
    )


# The rows of custom methods and encoders


@dataclass(frozen=True)
class _CustomRow:
    """A method or an encoder that a user adds to a table.

    Attributes:
        name: the name that appears in the row's cell ids.
        recipe: the training settings that differ from BYOL's, except for networks that the method does not have.
        cells: maps each BYOL cell to the custom cell that repeats it.
        first_cell: represents the row's training.
        overruled: the recipe's settings that the table overrides.

    """

    name: str
    label: str
    recipe: Mapping[str, object]
    cells: Mapping[str, str]
    first_cell: Cell
    overruled: Sequence[str]

    @property
    def has_byols_encoder(self) -> bool:
        return self.first_cell.pretraining is not None and not find_own_encoder(self.recipe)


def _add_custom_rows(layout: TableLayout, table_spec: TableSpec) -> TableLayout:
    """Return the paper's layout with the experiment's methods and encoders.

    A custom row goes at the end of BYOL's block of rows. A custom column group follows the paper's groups.
    """
    customs = _list_custom_rows(layout, table_spec)
    rows = list(layout.rows)
    groups = dict(layout.groups)
    for custom in customs:
        if layout.custom_row.as_column:
            group = CUSTOM_PREFIX + custom.name
            groups[group] = ColumnGroup(title=custom.label)
            rows = [_add_cell(row, group, custom) for row in rows]
        else:
            for row in _repeat_byols_rows(layout, custom):
                rows.insert(_find_end_of_group(layout, rows, row), row)

    subjects = [f"{custom.label} with its own recipe" if custom.recipe else custom.label for custom in customs]
    same = "the same for" if table_spec.experiment.methods else "the same evaluation of"
    return replace(
        layout,
        title=f"{layout.title} with {join_words(custom.label for custom in customs)}",
        caption=f"{layout.caption.removesuffix('.')}, and {same} {join_words(subjects)}",
        rows=tuple(rows),
        groups=groups,
        notes=(*_describe_custom_rows(layout, customs), *layout.notes),
        custom_rows={cell_id: custom.label for custom in customs for cell_id in custom.cells.values()},
    )


def _list_custom_rows(layout: TableLayout, table_spec: TableSpec) -> list[_CustomRow]:
    by_row = defaultdict[str, list[tuple[Cell, CustomCell]]](list)
    for cell in table_spec.all_cells:
        if custom := cell.declared.custom:
            by_row[custom.row].append((cell, custom))
    all_labels = [
        *(group.title for group in layout.groups.values()),
        *(row.get(layout.custom_row.name_in) for row in layout.rows),
        *(custom.label for (_, custom), *_ in by_row.values()),
    ]
    rows = []
    for name, cells in by_row.items():
        first_cell, custom = cells[0]
        method = first_cell.declared.method
        row = _CustomRow(
            name=name,
            label=_label_custom_row(custom, is_method=bool(method), is_ambiguous=all_labels.count(custom.label) > 1),
            recipe={setting: value for setting, value in custom.recipe.items() if value is not None},
            cells={custom.byol_cell_id: cell.id for cell, custom in cells},
            first_cell=first_cell,
            overruled=custom.overruled,
        )
        rows.append(row)
    return rows


def _label_custom_row(cell: CustomCell, *, is_method: bool, is_ambiguous: bool) -> str:
    """Return the label of a custom row. A duplicate label gets a suffix, so that it does not inherit a citation.

    A method that brings its own encoder gets the name of this encoder, because the paper's captions name a ResNet.
    """
    remarks = []
    if encoder := find_own_encoder(cell.recipe):
        remarks.append(encoder)
    if is_ambiguous and cell.row != cell.label:
        remarks.append(cell.row)
    elif is_ambiguous:
        remarks.append("custom" if is_method else "imported")
    return f"{cell.label} ({', '.join(remarks)})" if remarks else cell.label


def _add_cell(row: TableRow, group: str, custom: _CustomRow) -> TableRow:
    """Return a row in which `group` has the cell that repeats BYOL's cell of this row."""
    cells = cells_by_group(row)
    (of_byol,) = custom.cells.keys() & cells.values()
    return {**row, "cells": cells | {group: custom.cells[of_byol]}}


def _repeat_byols_rows(layout: TableLayout, custom: _CustomRow) -> Iterator[TableRow]:
    """Yield a row for each row of BYOL.

    The labels that describe BYOL's encoder and its data also hold for a method that trains the same encoder.
    """
    name_in = layout.custom_row.name_in
    kept = layout.custom_row.keep
    if custom.has_byols_encoder:
        kept = tuple(column for column in layout.columns if column != "method")
    for row in layout.rows:
        cells = {
            group: custom.cells[cell_id] for group, cell_id in cells_by_group(row).items() if cell_id in custom.cells
        }
        if not cells:
            continue
        repeated: TableRow = {column: row.get(column) for column in kept}
        repeated[name_in] = f"{custom.label}, {row[name_in]}" if name_in in kept else custom.label
        if layout.groups:
            repeated["cells"] = cells
        else:
            repeated["cell"] = cells[NO_GROUP]
        yield repeated


def _find_end_of_group(layout: TableLayout, rows: Sequence[TableRow], new_row: TableRow) -> int:
    """Return the index after the last row with the same merged labels as `new_row`, or else the end of the table."""
    columns = [column for column in layout.merged if column != layout.custom_row.name_in]
    end = len(rows)
    for place, row in enumerate(rows):
        if all(row.get(column) == new_row.get(column) for column in columns):
            end = place + 1
    return end


def _describe_custom_rows(layout: TableLayout, customs: Sequence[_CustomRow]) -> Iterator[str]:
    for custom in customs:
        if method := custom.first_cell.declared.method:
            origin = f"{method.name} in {Path(method.file).name} (SHA-256 {method.sha256[:_HASH_DIGITS]})"
            yield escape_controls(f"{custom.label} is {origin}; the paper has no numbers for it.")
        if custom.overruled:
            yield escape_controls(
                f"The table overrides {join_words(custom.overruled)} in the recipe of {custom.label}."
            )
        if custom.first_cell.pretraining is None:
            yield (
                f"{custom.label} is evaluated like BYOL's encoder, but may differ from it in size and "
                "pretraining data; the paper has no numbers for it."
            )
    if layout.custom_row.method_note and any(custom.recipe for custom in customs):
        yield layout.custom_row.method_note
