"""Add the rows of the user's encoders to the layout of a table of the paper."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, fields, replace

from harness.config.own_rows import OwnCell, OwnRows
from harness.core.wording import join_words
from harness.reporting.layouts.table_layout import Row, TableLayout, cells_by_group


@dataclass(frozen=True, kw_only=True)
class OwnRowsLayout(TableLayout):
    """The layout of a table of the paper with own rows; `table` is its own id, so no claim of the paper refers to it.

    Attributes:
        paper_table: the id of the paper's table.
        own_cells: the cells of the own rows, for which the paper has no numbers.
        own_labels: the label of each encoder.

    """

    paper_table: str
    own_cells: Mapping[str, OwnCell]
    own_labels: tuple[str, ...]

    @property
    def title(self) -> str:
        return f"Table {self.paper_table} with {join_words(self.own_labels)}"

    def is_version_of(self, tables: Collection[str]) -> bool:
        return self.paper_table in tables

    def name_encoders(self, cells: Collection[str]) -> list[str]:
        """Name each own encoder once, although it may have several rows."""
        others = [cell for cell in cells if cell not in self.own_cells]
        return [*super().name_encoders(others), *(self.own_labels if len(others) < len(cells) else ())]

    def quoting_all_but(self, cells: Collection[str]) -> OwnRowsLayout:
        """Return the layout in which the paper's rows show only the paper's numbers, except in these cells."""
        shown = (cell for row in self.rows for cell in cells_by_group(row).values())
        return replace(self, quoted=tuple(cell for cell in shown if cell not in cells and cell not in self.own_cells))


def add_own_rows(layout: TableLayout, table: str, own: OwnRows, own_cells: Mapping[str, OwnCell]) -> OwnRowsLayout:
    """Return the layout of the table `table`; an own row ends the group of rows in which BYOL's stands."""
    rows, labels = list(layout.rows), _distinct_labels(layout, own)
    grouping = [column for column in layout.merged if column != layout.own_row.name_in]
    for encoder, label in labels.items():
        new_cells = {cell.repeats: name for name, cell in own_cells.items() if cell.encoder == encoder}
        for row in _repeat_rows(layout, new_cells, label):
            alike = (n for n, other in enumerate(rows) if all(other.get(key) == row.get(key) for key in grouping))
            rows.insert(max(alike, default=len(rows)) + 1, row)
    notes = (
        f"{label} is evaluated like BYOL's encoder, but may differ from it in size and in the data of its pretraining; "
        "the paper has no numbers for it."
        for label in labels.values()
    )
    settings = {field.name: getattr(layout, field.name) for field in fields(layout)} | {
        "table": table,
        "caption": f"{layout.caption.removesuffix('.')}, and the same evaluation of {join_words(labels.values())}",
        "rows": tuple(rows),
        "notes": (*notes, *layout.notes),
    }
    return OwnRowsLayout(**settings, paper_table=own.table, own_cells=own_cells, own_labels=tuple(labels.values()))


def _distinct_labels(layout: TableLayout, own: OwnRows) -> dict[str, str]:
    """Return the label of each encoder; one that another row has gets the encoder's name, and so no citation."""
    taken = [*(row.get(layout.own_row.name_in) for row in layout.rows), *own.encoders.values()]
    return {
        name: label if taken.count(label) == 1 else f"{label} ({'imported' if name == label else name})"
        for name, label in own.encoders.items()
    }


def _repeat_rows(layout: TableLayout, new_cells: Mapping[str, str], label: str) -> Iterator[Row]:
    """Yield a row for each row of BYOL; `new_cells` maps the cells of BYOL to those that repeat them."""
    name_in = layout.own_row.name_in
    for row in layout.rows:
        cells = {group: new_cells[cell] for group, cell in cells_by_group(row).items() if cell in new_cells}
        if cells:
            repeated: Row = {column: row.get(column) for column in layout.own_row.keep}
            repeated[name_in] = f"{label}, {row[name_in]}" if name_in in repeated else label
            if layout.groups:
                repeated["cells"] = cells
            else:
                (repeated["cell"],) = cells.values()
            yield repeated
