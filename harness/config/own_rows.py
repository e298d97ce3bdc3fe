"""Declare a table of the paper with own rows: BYOL's row, repeated for each of the user's encoders and methods.

Such a table has an id of its own, such as `3-with-dinov2-small`, and a folder beside the user's sweeps. All commands
take this id like that of any other table.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import yaml

from harness.config.cells import DeclaredCell
from harness.config.method_cells import RowMethod, read_row_method, train_with_method
from harness.config.site_settings import experiments_folder
from harness.config.sweep_file import is_plain_line, read_as_copy, sweep_file_path
from harness.config.table_file import TableFile
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.atomic_write import write_user_file
from harness.core.errors import ConfigError

ROWS_FILE_NAME = "rows.yaml"
OWN_PREFIX = "own."  # stands before a row's name in the id of a cell, because the name may be `byol` or `simclr`
OWN_INFIX = "-with-"  # stands between the id of the paper's table or figure and the names of the own rows
_METHOD_COPY = re.compile(r"methods/[0-9a-f]{16}/[^/\0]+\.py")
_NAMES_LENGTH = 40  # if the names of several rows are longer, the id of their table only counts them


@dataclass(frozen=True, kw_only=True)
class OwnRows:
    """The rows that a user has added to a table of the paper.

    Attributes:
        table: the id of the paper's table.
        encoders: the label of each row, by the name of its imported encoder.
        methods: the label of each row, by the path of its method's file. A saved table has copies of the files.

    """

    table: str
    encoders: dict[str, str] = field(default_factory=dict)
    methods: dict[str, str] = field(default_factory=dict)

    @property
    def labels(self) -> dict[str, str]:
        """Return the label of each row by its name."""
        return self.encoders | {name_method(path): label for path, label in self.methods.items()}


@dataclass(frozen=True)
class OwnCell:
    """A cell of an own row.

    Attributes:
        repeats: the id of BYOL's cell.
        row, label: the name of the imported encoder or of the method, and what the user calls it.
        column: what tells the cell from others of the same evaluation, such as `dtd`; may be empty.
        is_cheapest: whether no other evaluation of the table is cheaper.
        method: the method with which the encoder is trained; None if it is imported.

    """

    repeats: str
    row: str
    label: str
    column: str
    is_cheapest: bool
    method: RowMethod | None = None

    @property
    def title(self) -> str:
        return f"{self.label}, {self.column}" if self.column else self.label


def name_method(path: str) -> str:
    """Return the name that the method in a file has in the ids of cells."""
    return re.sub(r"[^A-Za-z0-9_.+-]+", "_", Path(path).stem)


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
    if not rows.labels or not all(label and is_plain_line(label) for label in rows.labels.values()):
        raise document.error("encoders", "must give one or more encoders or methods a label of one line each")
    if not all(_METHOD_COPY.fullmatch(copy) for copy in rows.methods):
        raise document.error("methods", "must name only copies in the folder methods/ beside this file")
    return replace(rows, methods={str(path.parent / copy): label for copy, label in rows.methods.items()})


def save_own_rows(rows: OwnRows, labels: Mapping[str, str]) -> str:
    """Save a declaration and return the id of its table, which is always the same for the same table and rows.

    `labels` are those that the user has just given, by the name of the row. Other rows keep the labels that they were
    saved with. A method whose file has been edited is another method, so the table of its old version stays.
    """
    copies = dict(read_as_copy(Path(path)) for path in rows.methods)
    names = "-and-".join(re.sub(r"[^A-Za-z0-9]+", "-", name) for name in sorted(rows.labels))
    if len(names) > _NAMES_LENGTH and len(rows.labels) > 1:
        names = f"{len(rows.labels)}-{'rows' if copies else 'encoders'}"
    stem = f"{rows.table}{OWN_INFIX}{names[:_NAMES_LENGTH].strip('-') or 'method'}"
    for table in itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2))):
        folder, saved = own_table_folder(table), read_own_rows(table)
        asked = (rows.encoders.keys(), {str(folder / copy) for copy in copies})
        if (saved.encoders.keys(), set(saved.methods)) == asked if saved else not sweep_file_path(table).exists():
            break
    titles = {name: labels.get(name, text) for name, text in (saved or rows).labels.items()}
    remedy = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"
    for copy, source in copies.items():
        if not (folder / copy).is_file() or (folder / copy).read_bytes() != source:
            write_user_file(folder / copy, source, remedy)
    if saved is None or titles != saved.labels:
        declaration = {
            "table": rows.table,
            "encoders": {name: titles[name] for name in (saved or rows).encoders},
            "methods": {copy: titles[name_method(copy)] for copy in copies},
        }
        text = yaml.safe_dump(declaration, sort_keys=False, allow_unicode=True)
        write_user_file(folder / ROWS_FILE_NAME, text.encode(), remedy)
    return table


def list_own_cells(rows: OwnRows, table: TableFile, cell_ids: Sequence[str]) -> dict[str, OwnCell]:
    """Return the cells of the own rows by their ids, in the order of the table's `own_cells`, the cheapest first."""
    own_cells: dict[str, OwnCell] = {}
    methods = {name_method(path): read_row_method(Path(path), table) for path in rows.methods}
    for rank, (pattern, own_id) in enumerate(table.own_cells.items()):
        for row, label in rows.labels.items():
            for repeated, rest in _match_cells(pattern, cell_ids):
                name = own_id.replace("*", rest).replace("{own}", OWN_PREFIX + row)
                if name in own_cells:
                    problem = f"the rows {own_cells[name].row} and {row} would both have the cell {name}"
                    raise ConfigError(problem, "rename a method's file, or an encoder with `harness import --as`")
                own_cells[name] = OwnCell(repeated, row, label, rest, is_cheapest=rank == 0, method=methods.get(row))
    return own_cells


def _match_cells(pattern: str, cell_ids: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the ids that match a pattern, each with the text for which the `*` at the pattern's end stands."""
    beginning = pattern.removesuffix("*")
    for cell in cell_ids:
        if cell == pattern or (beginning != pattern and cell.startswith(beginning)):
            yield cell, cell.removeprefix(beginning)


def repeat_cell(cell: DeclaredCell, name: str, own: OwnCell) -> DeclaredCell:
    """Return a cell that evaluates the user's encoder, imported or trained here, exactly as `cell` evaluates BYOL's."""
    if own.method:
        return replace(train_with_method(cell, own.method), name=name)
    return replace(cell, name=name, imported=own.row, recipe_changes={})
