"""Read the files in experiments/tables, which declare the runs that each table needs."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Literal

from harness.config.experiment_files import folder_for_kind, read_experiment_file
from harness.config.yaml_document import YamlDocument, document_to_dataclass

EVALUATION_PREFIX = "evaluate."  # prefix of settings that belong to the evaluation
NO_EVALUATION = "none"


@dataclass(frozen=True, kw_only=True)
class CellEntry:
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
            the values of the profile (`profile`), or those of the recipe, which no profile converts (`recipe`).
        seeds_of: whether each seed gives a new pretraining (`subject`) or only a new evaluation (`evaluation`). With
            `seeds_of: subject`, every evaluation has seed 0. With `seeds_of: evaluation`, each cell has a single
            pretraining, which has seed 0.
        own_cells: the cells of BYOL that `--encoder` and `--method` repeat, the cheapest first, and the ids that they
            get. A `*` at the end stands for the rest of an id, and `{own}` for the encoder or method. Empty if the
            table studies BYOL's own parts.
        own_needs_method: whether these cells differ in their pretraining, so that a trained encoder does not fit.
        own_fixed: the settings that a method's recipe cannot change in this table, besides dataset and epochs.

    """

    table: str
    question: str
    recipe: str
    seeds: tuple[int, ...]
    evaluate: str
    cells: tuple[CellEntry, ...]
    set: dict[str, Any] = field(default_factory=dict)
    values: Literal["paper", "profile", "recipe"] = "paper"
    seeds_of: Literal["subject", "evaluation"] = "subject"
    own_cells: dict[str, str] = field(default_factory=dict)
    own_needs_method: bool = False
    own_fixed: tuple[str, ...] = ()


def table_ids() -> list[str]:
    """Return the ids of all declared tables in the paper's order, such as `5b` for table5b.yaml."""
    folder = folder_for_kind("tables")
    return sorted((path.stem.removeprefix("table") for path in folder.glob("table*.yaml")), key=table_sort_key)


def table_sort_key(table: str) -> tuple[bool, list[tuple[int, str]]]:
    """Return a sort key that puts 5b before 14a, and tables that do not start with a number last."""
    parts = [(int(part), "") if part.isdigit() else (0, part) for part in re.findall(r"\d+|\D+", table)]
    return not table[:1].isdigit(), parts


def read_table_file(table: str) -> tuple[TableFile, YamlDocument]:
    document = read_experiment_file("tables", f"table{table}")
    parsed = document_to_dataclass(TableFile, document)
    if parsed.table != table:
        raise document.error("table", f"must be {table} in this file, not '{parsed.table}'")
    if not parsed.seeds or len(set(parsed.seeds)) < len(parsed.seeds) or min(parsed.seeds) < 0:
        raise document.error("seeds", "must list one or more distinct whole numbers, each at least 0")
    return parsed, document
