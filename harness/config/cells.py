"""List the cells that an experiment declares, each with the settings that it changes."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from harness.config.experiment import (
    DEFAULT_RECIPE,
    EVALUATION_PREFIX,
    CellEntry,
    Experiment,
    find_recipe,
    is_method_file,
)
from harness.config.experiment_files import is_file_name, short_name
from harness.config.method_file import MethodFile, read_method
from harness.core.errors import ConfigError

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED_CELL = "untrained"
# begins the id of such a cell for one of several weights from which trainings continue; their name follows
BEFORE_PREFIX = f"{UNTRAINED_CELL}."
BEST_CELL = "best"  # stands for the cell with the best score on the validation split
# cell ids appear in file names, in MLflow tags and in addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[A-Za-z0-9_.+-]+")


class Stated(NamedTuple):
    """The value of a setting, with the file and line, or the option, that state it."""

    value: Any
    where: str


Layer = dict[str, Stated]  # by dotted key


@dataclass(frozen=True, kw_only=True)
class DeclaredCell:
    """A single cell of a table; a declaration with a grid of values yields one such cell for each combination.

    The names of settings of the evaluation begin with `evaluate.`.

    Attributes:
        recipe_where, evaluation_where: the file and line that name the recipe and the evaluation.
        method: the custom method that changes the recipe, if there is one.
        changes: the cell's own values, at the paper's scale.
        typed: the experiment's values, which are literal.
        row: the id that the cell has without the experiment's grid.
        trial: the number of the cell's combination, from 1; 0 for a cell that no grid varies.

    """

    name: str
    row: str
    recipe: str
    recipe_where: str
    evaluation_name: str
    evaluation_where: str
    method: MethodFile | None = None
    changes: Layer = field(default_factory=dict)
    typed: Layer = field(default_factory=dict)
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None
    varied: bool = True
    trial: int = 0
    combination: Mapping[str, Any] = field(default_factory=dict)

    def find_value(self, setting: str) -> Any:
        """Return the value that the experiment or the cell gives a setting; None if neither does."""
        stated = self.typed.get(setting) or self.changes.get(setting)
        return None if stated is None else stated.value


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
            if name in first_use or name == BEST_CELL or is_before_training(name):
                first = f"is already used at {first_use[name]}" if name in first_use else "is reserved"
                remedy = "give each cell its own id" if key.startswith("cells") else "rename a file"
                raise ConfigError(f"{where}: cell id '{name}' {first}", remedy)
            first_use[name] = where
            yield _declare_cell(experiment, replace(entry, id=name), key, combination)


def _declare_cell(experiment: Experiment, entry: CellEntry, key: str, combination: Mapping[str, Any]) -> DeclaredCell:
    """Return the cell for one combination of an entry's own grid; `key` is the entry's place in the experiment."""
    recipe = entry.recipe or experiment.recipe or ("" if entry.imported else DEFAULT_RECIPE)
    recipe_key = f"{key}.recipe" if entry.recipe or entry.imported else "recipe"
    method = None
    if entry.method and is_method_file(entry.method):
        method = read_method(Path(entry.method))
        if fixed := method.fixed.keys() & {*entry.set, *combination}:
            raise experiment.error(f"{key}.set.{min(fixed)}", f"follows from {method.file}, and cannot be set here")
    elif entry.method and entry.method != recipe:
        recipe = find_recipe(entry.method, recipe)
        recipe_key = f"{key}.method"
    changes = {}
    for name, value in entry.set.items():
        changes[name] = Stated(value, experiment.where(f"{key}.set.{name}"))
    for name, value in entry.evaluate.items():
        changes[EVALUATION_PREFIX + name] = Stated(value, experiment.where(f"{key}.evaluate.{name}"))
    for name, value in combination.items():
        changes[name] = Stated(value, experiment.where(f"{key}.grid.{name}"))
    return DeclaredCell(
        name=entry.id,
        row=entry.id,
        recipe=recipe,
        recipe_where=experiment.where(recipe_key),
        evaluation_name=entry.evaluation or experiment.evaluate,
        evaluation_where=experiment.where(f"{key}.evaluation" if entry.evaluation else "evaluate"),
        method=method,
        changes=changes,
        untrained=entry.untrained,
        imported=entry.imported,
        seeds=entry.seeds,
        varied=entry.varied,
    )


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
