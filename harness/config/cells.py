"""List the cells that a table's file declares, each with the settings that it changes."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from harness.config.table_file import EVALUATION_PREFIX, CellEntry, TableFile
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.specs.own_method import METHOD_RECIPE_KEY

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED_CELL = "untrained"
# begins the id of such a cell for one of several weights from which trainings continue; their name follows
BEFORE_PREFIX = f"{UNTRAINED_CELL}."
# cell ids appear in file names, in MLflow tags and in addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[A-Za-z0-9_.+-]+")


@dataclass(frozen=True)
class SettingChange:
    """The new value of a setting that a table cell changes, with the file and line that contain this value.

    `is_of_method` says that the value comes from the recipe of an own method, and is at the paper's scale in any table.
    """

    value: Any
    where: str
    is_of_method: bool = False


@dataclass(frozen=True)
class DeclaredCell:
    """A single cell of a table; a declaration with a grid of values yields one such cell for each combination.

    `recipe_where` and `evaluation_where` are the file and line that name the recipe and the evaluation.
    """

    name: str
    recipe: str
    recipe_where: str
    recipe_changes: dict[str, SettingChange]
    evaluation_name: str
    evaluation_where: str
    evaluation_changes: dict[str, SettingChange]
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None
    shortcut: str = ""  # the name of the profile's shortcut that has changed the cell, if any


def is_before_training(cell: object) -> bool:
    """Return whether a cell with this id evaluates an encoder from which trainings start, and so is no candidate."""
    return cell == UNTRAINED_CELL or str(cell).startswith(BEFORE_PREFIX)


def untrained_cell(table: TableFile, document: YamlDocument) -> DeclaredCell:
    """Return a cell that evaluates the encoder of the table's recipe with its initial weights, before any training.

    If the first cell has an own method, the recipe is that method's, for which the common settings were chosen.
    """
    changes, evaluation = _split_changes(table.set, "set", document)
    if METHOD_RECIPE_KEY in (method := table.cells[0].set):
        method = {**method, "model.weights": None}  # only the table's own weights make this the row `Before`
        changes = _split_changes(method, "cells[0].set", document)[0] | changes
    return DeclaredCell(
        UNTRAINED_CELL,
        table.recipe,
        document.where("recipe"),
        recipe_changes=changes,
        evaluation_name=table.evaluate,
        evaluation_where=document.where("evaluate"),
        evaluation_changes=evaluation,
        untrained=True,
    )


def list_cells(table: TableFile, document: YamlDocument) -> Iterator[DeclaredCell]:
    """Yield the cells of a table in the order of its file, with a cell for each combination of values in a grid."""
    first_use: dict[str, str] = {}
    if not table.cells:
        raise document.error("cells", "must declare at least one cell")
    common, common_evaluation = _split_changes(table.set, "set", document)
    for number, entry in enumerate(table.cells):
        key = f"cells[{number}]"
        where = document.where(key)
        recipe_where = document.where(f"{key}.recipe" if entry.recipe else "recipe")
        changed = [*entry.set, *(name for name in entry.grid if not name.startswith(EVALUATION_PREFIX))]
        if entry.seeds is not None and not 1 <= entry.seeds <= len(table.seeds):
            raise ConfigError(f"{where}: seeds: must be 1 to {len(table.seeds)}, as in the table, not {entry.seeds}")
        if (entry.untrained or entry.imported) and changed:
            kind = "untrained" if entry.untrained else "imported"
            raise ConfigError(f"{where}: an {kind} encoder has no settings; name another recipe or imported encoder")
        for name, combination in _expand_grid(entry, where):
            if not _CELL_ID.fullmatch(name):
                raise ConfigError(f"{where}: cell id '{name}' may contain only letters, digits and _ . + -")
            if name in first_use or is_before_training(name):
                first = f"is already used at {first_use[name]}" if name in first_use else "is reserved"
                raise ConfigError(f"{where}: cell id '{name}' {first}; give each cell its own id")
            first_use[name] = where
            varied, varied_evaluation = _split_changes(combination, f"{key}.grid", document)
            changes = {k: SettingChange(v, document.where(f"{key}.set.{k}")) for k, v in entry.set.items()}
            evaluation = {k: SettingChange(v, document.where(f"{key}.evaluate.{k}")) for k, v in entry.evaluate.items()}
            yield DeclaredCell(
                name,
                entry.recipe or table.recipe,
                recipe_where,
                {**common, **changes, **varied},
                entry.evaluation or table.evaluate,
                document.where(f"{key}.evaluation" if entry.evaluation else "evaluate"),
                {**common_evaluation, **evaluation, **varied_evaluation},
                entry.untrained,
                entry.imported,
                entry.seeds,
            )


def _split_changes(
    settings: Mapping[str, Any], section: str, document: YamlDocument
) -> tuple[dict[str, SettingChange], dict[str, SettingChange]]:
    """Divide new values into those for settings of the recipe and those for settings of the evaluation."""
    changes: dict[str, SettingChange] = {}
    evaluation: dict[str, SettingChange] = {}
    for name, value in settings.items():
        destination = evaluation if name.startswith(EVALUATION_PREFIX) else changes
        destination[name.removeprefix(EVALUATION_PREFIX)] = SettingChange(value, document.where(f"{section}.{name}"))
    return changes, evaluation


def _expand_grid(entry: CellEntry, where: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the cell id and the values for every combination of values in a grid.

    In a cell id, `{beta}` stands for the value of the setting whose dotted name ends in `beta`.
    """
    fixed_keys = {"set": set(entry.set), "evaluate": {f"{EVALUATION_PREFIX}{key}" for key in entry.evaluate}}
    for key, values in entry.grid.items():
        if not values:
            raise ConfigError(f"{where}: grid: {key}: has no values")
        for section, keys in fixed_keys.items():
            if key in keys:
                raise ConfigError(f"{where}: grid: {key}: is also in `{section}`")
    for chosen in itertools.product(*entry.grid.values()):
        combination = dict(zip(entry.grid, chosen, strict=True))
        by_short_name = {key.rsplit(".", 1)[-1]: value for key, value in combination.items()}
        try:
            name = entry.id.format(**by_short_name)
        except (AttributeError, KeyError, IndexError, ValueError) as error:
            raise ConfigError(f"{where}: id '{entry.id}' refers to {error}, which is not in its grid") from None
        yield name, combination
