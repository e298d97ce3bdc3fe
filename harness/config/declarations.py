"""Find the files in experiments/, and read those that declare tables."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, TypeVar

import harness
from harness.config.yaml_document import Document, read_yaml, shown
from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError, structure, unknown

T = TypeVar("T")
OF_EVALUATION = "evaluate."  # prefix of settings that belong to the evaluation


@dataclass(frozen=True, kw_only=True)
class Cell:
    """An entry under `cells:` in a table's file; with a `grid`, it defines a cell for each combination of values.

    Attributes:
        set: new values for settings of the recipe, by dotted key.
        grid: a list of values for each dotted key; a key that begins with `evaluate.` changes the evaluation.
        evaluate: new values for settings of the evaluation, by dotted key.
        evaluation: the name of the evaluation, if it is not the table's usual one; `none` if the cell only shows
            metrics of the training.
        untrained: whether to evaluate the recipe's encoder with its initial weights, without training it.
        imported: the name of an encoder in experiments/imported, which is evaluated instead of training the recipe.
        seeds: the number of seeds to use, starting with the table's first seed; None for all seeds.

    """

    id: str
    set: dict[str, Any] = field(default_factory=dict)
    grid: dict[str, tuple[Any, ...]] = field(default_factory=dict)
    evaluate: dict[str, Any] = field(default_factory=dict)
    evaluation: str | None = None
    recipe: str | None = None
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None


@dataclass(frozen=True, kw_only=True)
class TableFile:
    """The content of experiments/tables/table<ID>.yaml, which says which runs a table of the paper needs.

    Attributes:
        set: new values for settings of the recipe in all cells; a key that begins with `evaluate.` changes the
            evaluation.
        values: whether the new values are at the paper's scale and are converted by the profile (`paper`), or replace
            the values of the profile (`profile`).
        seeds_of: whether each seed gives a new pretraining (`subject`) or only a new evaluation (`evaluation`). With
            `seeds_of: subject`, every evaluation has seed 0. With `seeds_of: evaluation`, each cell has a single
            pretraining, which has seed 0.

    """

    table: str
    question: str
    recipe: str
    seeds: tuple[int, ...]
    evaluate: str
    cells: tuple[Cell, ...]
    set: dict[str, Any] = field(default_factory=dict)
    values: Literal["paper", "profile"] = "paper"
    seeds_of: Literal["subject", "evaluation"] = "subject"


def project_root() -> Path:
    """Return the folder that contains experiments/ and tables/, which is only read.

    If the command does not run in a checkout, this is the checkout from which `harness` is imported, or the installed
    package, which contains copies of the two folders.
    """
    package = Path(harness.__file__).resolve().parent
    root = _checkout_here() or next(filter(_is_root, (package, package.parent)), None)
    if root is None:
        raise ConfigError(f"{package} has no experiments/ folder; run in a checkout or set HARNESS_ROOT to one")
    return root


def output_root() -> Path:
    """Return the folder below which results are written: the checkout, or the working directory if it is in none."""
    return _checkout_here() or Path.cwd().resolve()


def _checkout_here() -> Path | None:
    """Return the checkout that HARNESS_ROOT names, or else the one that contains the working directory, if any."""
    named = os.environ.get("HARNESS_ROOT")
    if named:
        root = Path(named).resolve()
        if not _is_root(root):
            raise ConfigError(f"HARNESS_ROOT={named} contains no experiments/recipes; set it to a checkout")
        return root
    here = Path.cwd().resolve()
    return next((folder for folder in (here, *here.parents) if _is_root(folder)), None)


def _is_root(folder: Path) -> bool:
    return (folder / "experiments" / "recipes").is_dir()


def read_as(cls: type[T], document: Document) -> T:
    """Convert the content of a YAML file to a dataclass; errors name the file and line."""
    try:
        return structure(cls, document.data)
    except StructureError as error:
        raise document.error(error.key, error.problem) from None


# the kinds of files in experiments/; each kind has its own folder, which is named like the kind
Kind = Literal["recipes", "evaluations", "profiles", "tables", "views", "imported"]

_ONE: dict[Kind, str] = {
    "recipes": "recipe",
    "evaluations": "evaluation",
    "profiles": "profile",
    "tables": "table",
    "views": "views",
    "imported": "imported encoder",
}


def folder_of_kind(kind: Kind) -> Path:
    """Return experiments/<kind>; for imported encoders, it is below the folder to which results are written."""
    return (output_root() if kind == "imported" else project_root()) / "experiments" / kind


def named_file(kind: Kind, name: str, where: str | None = None) -> Document:
    """Read experiments/<kind>/<name>.yaml; if there is no such file, the error suggests an existing name.

    `where` is the file and line that contain the name, or None if the user typed the name.
    """
    folder = folder_of_kind(kind)
    path = folder / f"{name}.yaml"
    if path.parent != folder or not path.is_file():  # reject names such as `../other`, which lead to another folder
        raise ConfigError(f"{where or shown(folder)}: {unknown(name, names_of(kind), _ONE[kind])}")
    return read_yaml(path)


def table_ids() -> list[str]:
    """Return the ids of all declared tables in the paper's order, such as `5b` for table5b.yaml."""
    folder = folder_of_kind("tables")
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=paper_order)


def profile_names() -> list[str]:
    return names_of("profiles")


def names_of(kind: Kind) -> list[str]:
    """Return the names of all files of one kind in experiments/, such as all recipes."""
    return sorted(path.stem for path in folder_of_kind(kind).glob("*.yaml"))


def paper_order(table: str) -> tuple[bool, list[tuple[int, str]]]:
    """Return a sort key that puts 5b before 14a, and tables that do not start with a number last."""
    parts = [(int(part), "") if part.isdigit() else (0, part) for part in re.findall(r"\d+|\D+", table)]
    return not table[:1].isdigit(), parts


def read_table(table: str) -> tuple[TableFile, Document]:
    document = named_file("tables", f"table{table}")
    parsed = read_as(TableFile, document)
    if parsed.table != table:
        raise document.error("table", f"must be {table} in this file, not '{parsed.table}'")
    if not parsed.seeds or len(set(parsed.seeds)) < len(parsed.seeds) or min(parsed.seeds) < 0:
        raise document.error("seeds", "must list one or more distinct whole numbers, each at least 0")
    return parsed, document
