"""Add the rows of the user's encoders and methods to the layout of a table of the paper."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path

from harness.config.expanded_table import CellReplicate, ExpandedTable
from harness.config.method_cells import RowMethod
from harness.config.own_rows import OWN_PREFIX, OwnCell, OwnRows
from harness.core.redaction import escape_controls
from harness.core.wording import join_words
from harness.reporting.layouts.table_layout import ColumnGroup, Row, TableLayout, cells_by_group
from harness.specs.own_method import METHOD_SETTINGS_KEY

_HASH_DIGITS = 16  # as in the name of the folder that holds the copy of a method's file


@dataclass(frozen=True, kw_only=True)
class OwnRowsLayout(TableLayout):
    """The layout of a table of the paper with own rows; `table` is its own id, so no claim of the paper refers to it.

    Attributes:
        paper_table: the id of the paper's table.
        own_cells: the cells of the own rows, for which the paper has no numbers.
        own_labels: the label of each encoder and method, by its name.

    """

    paper_table: str
    own_cells: Mapping[str, OwnCell]
    own_labels: Mapping[str, str]

    @property
    def title(self) -> str:
        return f"Table {self.paper_table} with {join_words(self.own_labels.values())}"

    def is_version_of(self, tables: Collection[str]) -> bool:
        return self.paper_table in tables

    def compares_group(self, group: str) -> bool:
        return not group.startswith(OWN_PREFIX)

    def name_encoders(self, cells: Collection[str]) -> list[str]:
        """Name each own encoder once, although it may have several rows."""
        others = [cell for cell in cells if cell not in self.own_cells]
        rows = dict.fromkeys(self.own_cells[cell].row for cell in cells if cell in self.own_cells)
        return [*super().name_encoders(others), *(self.own_labels[row] for row in rows)]

    def quoting_all_but(self, cells: Collection[str]) -> OwnRowsLayout:
        """Return the layout in which the paper's rows show only the paper's numbers, except in these cells."""
        shown = (cell for row in self.rows for cell in cells_by_group(row).values())
        return replace(self, quoted=tuple(cell for cell in shown if cell not in cells and cell not in self.own_cells))


def add_own_rows(layout: TableLayout, table: str, own: OwnRows, expansion: ExpandedTable | None) -> OwnRowsLayout:
    """Return the layout of the table `table`.

    An own row ends the group of rows in which BYOL's stands, and an own group of columns follows the paper's groups.
    """
    own_cells = expansion.own_cells if expansion else {}
    replicates = [one for one in expansion.replicates if one.cell in own_cells] if expansion else []
    rows, groups = list(layout.rows), dict(layout.groups)
    notes: list[str] = []
    titles = [group.title for group in groups.values()]
    labels = label_distinctly(own_cells, [*titles, *(row.get(layout.own_row.name_in) for row in rows)])
    grouping = [column for column in layout.merged if column != layout.own_row.name_in]
    methods = {cell.row: cell.method for cell in own_cells.values()}
    for name, label in labels.items():
        new_cells, method = map_repeated_cells(own_cells, name), methods[name]
        first = next((one for one in replicates if own_cells[one.cell].row == name), None)
        notes += map(escape_controls, _describe_method(label, method, first)) if method else [_describe_encoder(label)]
        if layout.own_row.as_column:
            groups[OWN_PREFIX + name] = ColumnGroup(title=label)
            rows = [_add_cell(row, OWN_PREFIX + name, new_cells) for row in rows]
            continue
        has_byols_encoder = method is not None and not method.encoder
        for row in _repeat_rows(layout, new_cells, label, has_byols_encoder):
            alike = (n for n, other in enumerate(rows) if all(other.get(key) == row.get(key) for key in grouping))
            rows.insert(max(alike, default=len(rows)) + 1, row)
    with_recipe = [name for name, method in methods.items() if method and method.has_recipe]
    notes += [layout.own_row.method_note] if with_recipe and layout.own_row.method_note else []
    subjects = (f"{label} with its own recipe" if name in with_recipe else label for name, label in labels.items())
    same = "the same for" if own.methods else "the same evaluation of"
    settings = {field.name: getattr(layout, field.name) for field in fields(layout)} | {
        "table": table,
        "caption": f"{layout.caption.removesuffix('.')}, and {same} {join_words(subjects)}",
        "rows": tuple(rows),
        "groups": groups,
        "notes": (*notes, *layout.notes),
    }
    return OwnRowsLayout(**settings, paper_table=own.table, own_cells=own_cells, own_labels=labels)


def label_distinctly(own_cells: Mapping[str, OwnCell], others: Iterable[object]) -> dict[str, str]:
    """Return the label of each own row by its name.

    A label that is among `others`, or that two rows have, gets the row's name, and so no citation. A method that brings
    its own encoder gets the name of this encoder, because the paper's captions name a ResNet.
    """
    cells = {cell.row: cell for cell in own_cells.values()}
    taken, labels = [*others, *(cell.label for cell in cells.values())], {}
    for name, cell in cells.items():
        remarks = [cell.method.encoder] if cell.method and cell.method.encoder else []
        if taken.count(cell.label) > 1:
            remarks.append(name if name != cell.label else "own" if cell.method else "imported")
        labels[name] = f"{cell.label} ({', '.join(remarks)})" if remarks else cell.label
    return labels


def map_repeated_cells(own_cells: Mapping[str, OwnCell], row: str) -> dict[str, str]:
    """Map the cells of BYOL to those that repeat them in one own row."""
    return {cell.repeats: name for name, cell in own_cells.items() if cell.row == row}


def _describe_encoder(label: str) -> str:
    return (
        f"{label} is evaluated like BYOL's encoder, but may differ from it in size and in the data of its pretraining; "
        "the paper has no numbers for it."
    )


def _describe_method(label: str, method: RowMethod, replicate: CellReplicate | None) -> Iterator[str]:
    """Yield which code has run, and how its training differs from BYOL's, in its file and at this profile."""
    code, settings = method.changes["objective.method"], method.changes[METHOD_SETTINGS_KEY]
    values = f", with {', '.join(f'{name} {value}' for name, value in settings.items())}" if settings else ""
    origin = f"{code['name']} in {Path(method.file).name} (SHA-256 {code['sha256'][:_HASH_DIGITS]})"
    yield f"{label} is {origin}{values}; the paper has no numbers for it."
    if method.has_recipe:
        here = {one.setting: one.here for one in replicate.replaced} if replicate else {}
        recipe = (_describe_setting(name, value, here) for name, value in method.recipe.items() if value is not None)
        yield f"{label} is evaluated like BYOL, but pretrained with its own recipe: {', '.join(recipe)}."
    else:
        yield f"{label} is pretrained and evaluated like BYOL."
    if method.overruled:
        yield f"The table decides {join_words(method.overruled)}, not the recipe of {label}."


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
    name_in = layout.own_row.name_in
    kept = [column for column in layout.columns if column != "method"] if has_byols_encoder else layout.own_row.keep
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
