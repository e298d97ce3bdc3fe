"""Declare a table of the paper with own rows: BYOL's row, repeated for each of the user's encoders.

Such a table has an id of its own, such as `3-with-dinov2-small`, and a folder beside the user's sweeps. All commands
take this id like that of any other table.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import yaml

from harness.config.cells import DeclaredCell
from harness.config.site_settings import experiments_folder
from harness.config.sweep_file import is_plain_line, sweep_file_path
from harness.config.table_file import TableFile
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.atomic_write import write_user_file
from harness.core.errors import ConfigError

ROWS_FILE_NAME = "rows.yaml"
OWN_PREFIX = "own."  # stands before an encoder's name in the id of a cell, because the name may be `byol` or `simclr`
_NAMES_LENGTH = 40  # if the names of several encoders are longer, the id of their table only counts them


@dataclass(frozen=True, kw_only=True)
class OwnRows:
    """The rows that a user has added to a table of the paper.

    Attributes:
        table: the id of the paper's table.
        encoders: the label of each row, by the name of its imported encoder.

    """

    table: str
    encoders: dict[str, str]


@dataclass(frozen=True)
class OwnCell:
    """A cell of an own row.

    Attributes:
        repeats: the id of BYOL's cell.
        encoder, label: the name of the imported encoder, and what the user calls it.
        column: what tells the cell from others of the same evaluation, such as `dtd`; may be empty.
        is_cheapest: whether no other evaluation of the table is cheaper.

    """

    repeats: str
    encoder: str
    label: str
    column: str
    is_cheapest: bool

    @property
    def title(self) -> str:
        return f"{self.label}, {self.column}" if self.column else self.label


def own_table_folder(table: str) -> Path:
    """Return the folder that contains the declaration and the reports of a table with own rows."""
    return experiments_folder() / f"table{table}"


def own_table_ids() -> list[str]:
    """Return the ids of all tables with own rows."""
    paths = experiments_folder().glob(f"table*/{ROWS_FILE_NAME}")
    return sorted(path.parent.name.removeprefix("table") for path in paths)


def read_own_rows(table: str) -> OwnRows | None:
    """Return the own rows of the table with this id; None for a table of the paper and for a sweep."""
    path = own_table_folder(table) / ROWS_FILE_NAME
    if not path.is_file():
        return None
    document = read_yaml(path)
    rows = document_to_dataclass(OwnRows, document)
    if not rows.encoders or not all(label and is_plain_line(label) for label in rows.encoders.values()):
        raise document.error("encoders", "must give one or more encoders a label of one line each")
    return rows


def save_own_rows(rows: OwnRows, labels: Mapping[str, str]) -> str:
    """Save a declaration and return the id of its table, which is always the same for the same table and encoders.

    `labels` are those that the user has just given. Other encoders keep the labels that they were saved with.
    """
    names = "-and-".join(re.sub(r"[^A-Za-z0-9]+", "-", name) for name in sorted(rows.encoders))
    if len(names) > _NAMES_LENGTH and len(rows.encoders) > 1:
        names = f"{len(rows.encoders)}-encoders"
    stem = f"{rows.table}-with-{names[:_NAMES_LENGTH].strip('-')}"
    for table in itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2))):
        saved = read_own_rows(table)
        if saved.encoders.keys() == rows.encoders.keys() if saved else not sweep_file_path(table).exists():
            break
    labelled = replace(rows, encoders={name: labels.get(name, text) for name, text in (saved or rows).encoders.items()})
    if labelled != saved:
        text = yaml.safe_dump(asdict(labelled), sort_keys=False, allow_unicode=True)
        remedy = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"
        write_user_file(own_table_folder(table) / ROWS_FILE_NAME, text.encode(), remedy)
    return table


def list_own_cells(rows: OwnRows, table: TableFile, cell_ids: Sequence[str]) -> dict[str, OwnCell]:
    """Return the cells of the own rows by their ids, in the order of the table's `own_cells`, the cheapest first."""
    own_cells: dict[str, OwnCell] = {}
    for rank, (pattern, own_id) in enumerate(table.own_cells.items()):
        for encoder, label in rows.encoders.items():
            for repeated, rest in _match_cells(pattern, cell_ids):
                name = own_id.replace("*", rest).replace("{own}", OWN_PREFIX + encoder)
                if name in own_cells:
                    problem = f"the encoders {own_cells[name].encoder} and {encoder} would both have the cell {name}"
                    raise ConfigError(problem, "give one of them another name with `harness import --as`")
                own_cells[name] = OwnCell(repeated, encoder, label, rest, is_cheapest=rank == 0)
    return own_cells


def _match_cells(pattern: str, cell_ids: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the ids that match a pattern, each with the text for which the `*` at the pattern's end stands."""
    beginning = pattern.removesuffix("*")
    for cell in cell_ids:
        if cell == pattern or (beginning != pattern and cell.startswith(beginning)):
            yield cell, cell.removeprefix(beginning)


def repeat_cell(cell: DeclaredCell, name: str, own: OwnCell) -> DeclaredCell:
    """Return a cell that evaluates the user's encoder exactly as `cell` evaluates BYOL's."""
    return replace(cell, name=name, imported=own.encoder, recipe_changes={})
