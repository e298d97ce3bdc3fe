"""Adapt the layout of a paper's table to an experiment that changes it, or adds a user's encoders and methods."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from harness.config.cells import UNTRAINED_CELL
from harness.config.custom_rows import CUSTOM_PREFIX, CustomCell, find_own_encoder
from harness.config.expand import declared_cell_ids
from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.experiment import Experiment, find_base
from harness.config.labels import (
    describe_values,
    title_settings,
    value_to_label,
)
from harness.config.method_file import MethodFile
from harness.core.text import escape_controls, join_words
from harness.reporting.layouts.table_layout import (
    COLLAPSE_METRIC,
    ColumnGroup,
    Row,
    TableLayout,
    cells_by_group,
    read_table_layout,
)

_HASH_DIGITS = 16  # as in the name of the folder that holds the copy of a method's file


def add_custom_rows(layout: TableLayout, expansion: ExpandedTable) -> TableLayout:
    """Return the paper's layout with the experiment's methods and encoders.

    A custom row ends the group of rows in which BYOL's stands, and a custom group of columns follows the paper's.
    """
    custom_cells = expansion.custom_cells
    replicates = [one for one in expansion.replicates if one.cell in custom_cells]
    rows, groups = list(layout.rows), dict(layout.groups)
    notes: list[str] = []
    titles = [group.title for group in groups.values()]
    labels = _label_distinctly(custom_cells, [*titles, *(row.get(layout.custom_row.name_in) for row in rows)])
    grouping = [column for column in layout.merged if column != layout.custom_row.name_in]
    methods = {cell.row: cell.method for cell in custom_cells.values()}
    for name, label in labels.items():
        new_cells, method = _map_repeated_cells(custom_cells, name), methods[name]
        first = next(one for one in replicates if custom_cells[one.cell].row == name)
        notes += (
            map(escape_controls, _describe_method(label, method, custom_cells[first.cell].overruled, first))
            if method
            else []
        )
        notes += [_describe_encoder(label)] if first.encoder.is_imported else []
        if layout.custom_row.as_column:
            groups[CUSTOM_PREFIX + name] = ColumnGroup(title=label)
            rows = [_add_cell(row, CUSTOM_PREFIX + name, new_cells) for row in rows]
            continue
        has_byols_encoder = not (first.encoder.is_imported or (method and find_own_encoder(method)))
        for row in _repeat_rows(layout, new_cells, label, has_byols_encoder):
            alike = (n for n, other in enumerate(rows) if all(other.get(key) == row.get(key) for key in grouping))
            rows.insert(max(alike, default=len(rows)) + 1, row)
    with_recipe = [name for name, method in methods.items() if method and _has_recipe(method)]
    notes += [layout.custom_row.method_note] if with_recipe and layout.custom_row.method_note else []
    subjects = (f"{label} with its own recipe" if name in with_recipe else label for name, label in labels.items())
    same = "the same for" if expansion.experiment.methods else "the same evaluation of"
    return replace(
        layout,
        title=f"{layout.title} with {join_words(labels.values())}",
        caption=f"{layout.caption.removesuffix('.')}, and {same} {join_words(subjects)}",
        rows=tuple(rows),
        groups=groups,
        notes=(*notes, *layout.notes),
        custom_rows={name: labels[cell.row] for name, cell in custom_cells.items()},
    )


def _label_distinctly(custom_cells: Mapping[str, CustomCell], others: Iterable[object]) -> dict[str, str]:
    """Return the label of each custom row by its name.

    A label that is among `others`, or that two rows have, gets the row's name, and so no citation. A method that brings
    its own encoder gets the name of this encoder, because the paper's captions name a ResNet.
    """
    cells = {cell.row: cell for cell in custom_cells.values()}
    taken, labels = [*others, *(cell.label for cell in cells.values())], {}
    for name, cell in cells.items():
        remarks = [encoder] if cell.method and (encoder := find_own_encoder(cell.method)) else []
        if taken.count(cell.label) > 1:
            remarks.append(name if name != cell.label else "custom" if cell.method else "imported")
        labels[name] = f"{cell.label} ({', '.join(remarks)})" if remarks else cell.label
    return labels


def _map_repeated_cells(custom_cells: Mapping[str, CustomCell], row: str) -> dict[str, str]:
    """Map the cells of BYOL to those that repeat them in one custom row."""
    return {cell.repeats: name for name, cell in custom_cells.items() if cell.row == row}


def _describe_encoder(label: str) -> str:
    return (
        f"{label} is evaluated like BYOL's encoder, but may differ from it in size and in the data of its pretraining; "
        "the paper has no numbers for it."
    )


def _has_recipe(method: MethodFile) -> bool:
    """Return whether a training differs from BYOL's in more than the objective and the networks that it needs."""
    return any(value is not None for value in method.recipe.values())


def _describe_method(
    label: str, method: MethodFile, overruled: Sequence[str], replicate: CellReplicate
) -> Iterator[str]:
    """Yield which code has run, and how its training differs from BYOL's, in its file and at this profile."""
    settings = method.settings
    values = f", with {', '.join(f'{name} {value}' for name, value in settings.items())}" if settings else ""
    origin = f"{method.name} in {Path(method.file).name} (SHA-256 {method.sha256[:_HASH_DIGITS]})"
    yield f"{label} is {origin}{values}; the paper has no numbers for it."
    if _has_recipe(method):
        here = {one.setting: one.here for one in replicate.replaced}
        recipe = (_describe_setting(name, value, here) for name, value in method.recipe.items() if value is not None)
        evaluated = "" if replicate.custom_probe else "evaluated like BYOL, but "
        yield f"{label} is {evaluated}pretrained with its own recipe: {', '.join(recipe)}."
    else:
        yield f"{label} is pretrained {'' if replicate.custom_probe else 'and evaluated '}like BYOL."
    if overruled:
        yield f"The table decides {join_words(overruled)}, not the recipe of {label}."


def _describe_setting(name: str, value: object, here: Mapping[str, object]) -> str:
    """Return a setting of a recipe with what a profile has made of it: `schedule.update_batch 256 (here 128)`."""
    if name in here:
        used = here[name]
        return f"{name} {value} (here {f'{used:g}' if isinstance(used, float) else used})"
    parts = dict.fromkeys(setting.rpartition(".")[2] for setting in here if setting.startswith(f"{name}."))
    return f"{name} {value} (here with other {join_words(parts)})" if parts else f"{name} {value}"


def _add_cell(row: Row, group: str, new_cells: Mapping[str, str]) -> Row:
    """Return a row in which `group` has the cell that repeats BYOL's cell of this row."""
    cells = cells_by_group(row)
    (of_byol,) = new_cells.keys() & cells.values()
    return {**row, "cells": cells | {group: new_cells[of_byol]}}


def _repeat_rows(
    layout: TableLayout, new_cells: Mapping[str, str], label: str, has_byols_encoder: bool
) -> Iterator[Row]:
    """Yield a row for each row of BYOL; `new_cells` maps the cells of BYOL to those that repeat them.

    The labels that describe BYOL's encoder and its data also hold for a method that trains the same encoder.
    """
    name_in = layout.custom_row.name_in
    kept = [column for column in layout.columns if column != "method"] if has_byols_encoder else layout.custom_row.keep
    for row in layout.rows:
        cells = {group: new_cells[cell] for group, cell in cells_by_group(row).items() if cell in new_cells}
        if cells:
            repeated: Row = {column: row.get(column) for column in kept}
            repeated[name_in] = f"{label}, {row[name_in]}" if name_in in repeated else label
            if layout.groups:
                repeated["cells"] = cells
            else:
                (repeated["cell"],) = cells.values()
            yield repeated


def adapt_papers_layout(expansion: ExpandedTable) -> TableLayout | None:
    """Return the layout of the paper's table with what an experiment adds and changes; None if it does not fit."""
    experiment, base = expansion.experiment, find_base(expansion.experiment)
    if base is None or experiment.varied:
        return None
    cells = declared_cell_ids(base.table)
    layout = read_table_layout(base.table, cells)
    added = [cell for cell in expansion.cells if cell not in {*cells, *expansion.custom_cells, UNTRAINED_CELL}]
    if added and layout.groups:
        return None
    first, labels = next(iter(layout.columns)), {cell: cell.replace("_", " ") for cell in added} | experiment.labels
    rows = [*layout.rows, *(Row(cell=cell) for cell in added)]
    custom = {cell.row for cell in expansion.custom_cells.values()}  # such a row may be named like one of the paper
    rows = [
        {**row, first: labels[cell]} if (cell := str(row.get("cell"))) in labels.keys() - custom else row
        for row in rows
    ]
    layout = replace(layout, rows=tuple(rows), caption=experiment.caption or layout.caption)
    if layout.shows_collapse and UNTRAINED_CELL in expansion.cells:
        untrained = Row({"cell": UNTRAINED_CELL, first: expansion.name_all_cells()[UNTRAINED_CELL]})
        metrics, of_untrained = (*layout.metrics, COLLAPSE_METRIC), {UNTRAINED_CELL: layout.metrics}
        layout = replace(layout, rows=(*layout.rows, untrained), metrics=metrics, cell_metrics=of_untrained)
    layout = add_custom_rows(layout, expansion) if expansion.custom_cells else layout
    if changes := describe_changes(experiment):
        note = f"Changed from the paper's table: {changes}. The paper's numbers are those without this change."
        caption = f"{layout.caption.removesuffix('.')}, changed to {changes}"
        layout = replace(layout, title=f"{layout.title}, changed", caption=caption, notes=(note, *layout.notes))
    return layout


def describe_changes(experiment: Experiment) -> str:
    """Return what an experiment sets in all its cells, such as `epochs 100`."""
    titles = title_settings(experiment, experiment.set)
    datasets = {"dataset": experiment.data, "evaluation dataset": experiment.evaluate_on}
    values = {title: value_to_label(experiment.set[name]) for name, title in titles.items()}
    return describe_values({title: name for title, name in datasets.items() if name} | values)
