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

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED_CELL = "untrained"
# cell ids appear in file names, in MLflow tags and in addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[A-Za-z0-9_.+-]+")


@dataclass(frozen=True)
class SettingChange:
    """The new value of a setting that a table cell changes, with the file and line that contain this value."""

    value: Any
    where: str


@dataclass(frozen=True)
class DeclaredCell:
    """A single cell of a table; a declaration with a grid of values yields one such cell for each combination.

    `recipe_where` is the file and line that name the recipe.
    """

    name: str
    recipe: str
    recipe_where: str
    changes: dict[str, SettingChange]
    evaluate: str
    evaluate_where: str
    evaluation: dict[str, SettingChange]
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None


def untrained_cell(table: TableFile, document: YamlDocument) -> DeclaredCell:
    """Return a cell that evaluates the encoder of the table's recipe with its initial weights, before any training."""
    changes, evaluation = _split_changes(table.set, "set", document)
    return DeclaredCell(
        UNTRAINED_CELL,
        table.recipe,
        document.where("recipe"),
        changes=changes,
        evaluate=table.evaluate,
        evaluate_where=document.where("evaluate"),
        evaluation=evaluation,
        untrained=True,
    )


def list_cells(declared: TableFile, document: YamlDocument) -> Iterator[DeclaredCell]:
    seen: dict[str, str] = {}
    if not declared.cells:
        raise document.error("cells", "must declare at least one cell")
    common, common_evaluation = _split_changes(declared.set, "set", document)
    for number, cell in enumerate(declared.cells):
        key = f"cells[{number}]"
        where = document.where(key)
        recipe_where = document.where(f"{key}.recipe" if cell.recipe else "recipe")
        changed = [*cell.set, *(name for name in cell.grid if not name.startswith(EVALUATION_PREFIX))]
        if cell.seeds is not None and not 1 <= cell.seeds <= len(declared.seeds):
            raise ConfigError(f"{where}: seeds: must be 1 to {len(declared.seeds)}, as in the table, not {cell.seeds}")
        if (cell.untrained or cell.imported) and changed:
            kind = "untrained" if cell.untrained else "imported"
            raise ConfigError(f"{where}: an {kind} encoder has no settings; name another recipe or imported encoder")
        for name, combination in _expand_grid(cell, where):
            if not _CELL_ID.fullmatch(name):
                raise ConfigError(f"{where}: cell id '{name}' may contain only letters, digits and _ . + -")
            if name in seen or name == UNTRAINED_CELL:
                first = f"is already used at {seen[name]}" if name in seen else "is reserved"
                raise ConfigError(f"{where}: cell id '{name}' {first}; give each cell its own id")
            seen[name] = where
            varied, varied_evaluation = _split_changes(combination, f"{key}.grid", document)
            changes = {k: SettingChange(v, document.where(f"{key}.set.{k}")) for k, v in cell.set.items()}
            evaluation = {k: SettingChange(v, document.where(f"{key}.evaluate.{k}")) for k, v in cell.evaluate.items()}
            yield DeclaredCell(
                name,
                cell.recipe or declared.recipe,
                recipe_where,
                {**common, **changes, **varied},
                cell.evaluation or declared.evaluate,
                document.where(f"{key}.evaluation" if cell.evaluation else "evaluate"),
                {**common_evaluation, **evaluation, **varied_evaluation},
                cell.untrained,
                cell.imported,
                cell.seeds,
            )


def _split_changes(
    settings: Mapping[str, Any], section: str, document: YamlDocument
) -> tuple[dict[str, SettingChange], dict[str, SettingChange]]:
    """Divide new values into those for settings of the recipe and those for settings of the evaluation."""
    changes: dict[str, SettingChange] = {}
    evaluation: dict[str, SettingChange] = {}
    for name, value in settings.items():
        of = evaluation if name.startswith(EVALUATION_PREFIX) else changes
        of[name.removeprefix(EVALUATION_PREFIX)] = SettingChange(value, document.where(f"{section}.{name}"))
    return changes, evaluation


def _expand_grid(cell: CellEntry, where: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the cell id and the values for every combination of values in a grid.

    In a cell id, `{beta}` stands for the value of the setting whose dotted name ends in `beta`.
    """
    declared = {"set": set(cell.set), "evaluate": {f"{EVALUATION_PREFIX}{key}" for key in cell.evaluate}}
    for key, values in cell.grid.items():
        if not values:
            raise ConfigError(f"{where}: grid: {key}: has no values")
        for section, keys in declared.items():
            if key in keys:
                raise ConfigError(f"{where}: grid: {key}: is also in `{section}`")
    for chosen in itertools.product(*cell.grid.values()):
        combination = dict(zip(cell.grid, chosen, strict=True))
        short = {key.rsplit(".", 1)[-1]: value for key, value in combination.items()}
        try:
            name = cell.id.format(**short)
        except (AttributeError, KeyError, IndexError, ValueError) as error:
            raise ConfigError(f"{where}: id '{cell.id}' refers to {error}, which is not in its grid") from None
        yield name, combination
