"""List the cells that an experiment declares, each with the settings that it changes."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from harness.config.experiment import (
    DEFAULT_RECIPE,
    EVALUATION_PREFIX,
    CellEntry,
    Experiment,
    find_recipe,
    is_method_file,
)
from harness.config.experiment_files import is_file_name, short_name
from harness.config.method_file import read_method_settings
from harness.core.errors import ConfigError
from harness.core.paths import display_path

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED_CELL = "untrained"
# begins the id of such a cell for one of several weights from which trainings continue; their name follows
BEFORE_PREFIX = f"{UNTRAINED_CELL}."
# cell ids appear in file names, in MLflow tags and in addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[A-Za-z0-9_.+-]+")


@dataclass(frozen=True)
class SettingChange:
    """The new value of a setting that a cell changes, with the file and line that contain this value.

    Attributes:
        origin: whether the value comes from the `cell`, from a custom `recipe` or that of a custom method, from a
            method's linear `probe`, or from the `experiment` as a whole, as with `--set`.
        replaces: the cell's own change, over which the experiment's takes precedence.

    """

    value: Any
    where: str
    origin: Literal["cell", "recipe", "probe", "experiment"] = "cell"
    replaces: SettingChange | None = None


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
    row: str = ""  # the id that the cell has without the experiment's grid
    varied: bool = True
    trial: int = 0  # the number of the cell's combination, from 1; 0 for a cell that no grid varies
    combination: Mapping[str, Any] = field(default_factory=dict)


def is_before_training(cell: object) -> bool:
    """Return whether a cell with this id evaluates an encoder from which trainings start, and so is no candidate."""
    return cell == UNTRAINED_CELL or str(cell).startswith(BEFORE_PREFIX)


def list_rows(experiment: Experiment) -> Iterator[DeclaredCell]:
    """Yield the cells as they are before the experiment's `set` and `grid`, and before BYOL's are repeated."""
    entries = [(f"cells[{number}]", entry) for number, entry in enumerate(experiment.cells)]
    if not experiment.custom_cells:
        entries += [("methods", CellEntry(id=short_name(one), method=one)) for one in experiment.trained_methods]
        entries += [("encoders", CellEntry(id=short_name(one), imported=one)) for one in experiment.encoders]
    first_use: dict[str, str] = {}
    for key, entry in entries:
        where, most = experiment.where(key), len(experiment.seeds)
        changed = [name for name in (*entry.set, *entry.grid) if not name.startswith(EVALUATION_PREFIX)]
        if entry.seeds is not None and not 1 <= entry.seeds <= most:
            raise ConfigError(f"{where}: seeds: must be 1 to {most}, as in the table, not {entry.seeds}")
        if (entry.untrained or entry.imported) and (changed or entry.method):
            kind = "untrained" if entry.untrained else "imported"
            raise ConfigError(f"{where}: an {kind} encoder has no settings; name another recipe or imported encoder")
        for name, combination in _expand_grid(entry, where):
            if not _CELL_ID.fullmatch(name):
                raise ConfigError(f"{where}: cell id '{name}' may contain only letters, digits and _ . + -")
            if name in first_use or is_before_training(name):
                first = f"is already used at {first_use[name]}" if name in first_use else "is reserved"
                remedy = "give each cell its own id" if key.startswith("cells") else "rename a file"
                raise ConfigError(f"{where}: cell id '{name}' {first}", remedy)
            first_use[name] = where
            yield _declare_cell(experiment, replace(entry, id=name), key, combination)


def _declare_cell(experiment: Experiment, entry: CellEntry, key: str, combination: Mapping[str, Any]) -> DeclaredCell:
    """Return the cell for one combination of an entry's own grid; `key` is the entry's place in the experiment."""
    recipe = entry.recipe or experiment.recipe or ("" if entry.imported else DEFAULT_RECIPE)
    recipe_key = f"{key}.recipe" if entry.recipe or entry.imported else "recipe"
    changes: dict[str, SettingChange] = {}
    if entry.method and is_method_file(entry.method):
        file = display_path(Path(entry.method))
        changes = {
            name: SettingChange(new, file) for name, new in read_method_settings(Path(entry.method), file).items()
        }
        for name in sorted(changes.keys() & {*entry.set, *combination}):
            raise experiment.error(f"{key}.set.{name}", f"follows from {file}, and cannot be set here")
    elif entry.method and entry.method != recipe:
        recipe, recipe_key = find_recipe(entry.method, recipe), f"{key}.method"
    for section, prefix, values in (
        ("set", "", entry.set),
        ("evaluate", EVALUATION_PREFIX, entry.evaluate),
        ("grid", "", combination),
    ):
        changes |= {
            prefix + name: SettingChange(new, experiment.where(f"{key}.{section}.{name}"))
            for name, new in values.items()
        }
    cell = DeclaredCell(
        entry.id,
        recipe,
        experiment.where(recipe_key),
        {},
        entry.evaluation or experiment.evaluate,
        experiment.where(f"{key}.evaluation" if entry.evaluation else "evaluate"),
        {},
        entry.untrained,
        entry.imported,
        entry.seeds,
        row=entry.id,
        varied=entry.varied,
    )
    return change_cell(cell, changes)


def change_cell(cell: DeclaredCell, changes: Mapping[str, SettingChange]) -> DeclaredCell:
    """Return a cell with further changes to its recipe and, if their names begin with `evaluate.`, its evaluation."""
    of_recipe, of_evaluation = dict(cell.recipe_changes), dict(cell.evaluation_changes)
    for name, change in changes.items():
        section, key = (
            of_evaluation if name.startswith(EVALUATION_PREFIX) else of_recipe,
            name.removeprefix(EVALUATION_PREFIX),
        )
        section[key] = replace(change, replaces=section[key]) if key in section else change
    return replace(cell, recipe_changes=of_recipe, evaluation_changes=of_evaluation)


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
        by_short_name = {
            key.rsplit(".", 1)[-1]: short_name(value) if is_file_name(value) else value
            for key, value in combination.items()
        }
        try:
            name = entry.id.format(**by_short_name)
        except (AttributeError, KeyError, IndexError, TypeError, ValueError) as error:
            raise ConfigError(f"{where}: id '{entry.id}' refers to {error}, which is not in its grid") from None
        yield name, combination
