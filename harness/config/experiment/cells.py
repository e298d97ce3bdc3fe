"""List the cells of an experiment. A cell is one encoder config with one evaluation, and is run once per seed.

`list_rows` returns the rows that the experiment declares. `vary_rows` applies the experiment's `set` and `data` to each
row, and repeats the row for each combination in the grid.
"""

import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from harness.config.experiment.definition import (
    DATASET_KEYS,
    DEFAULT_RECIPE,
    NO_EVALUATION,
    CellEntry,
    Experiment,
    find_recipe,
    is_method_file,
)
from harness.config.find_files import USUAL_EVALUATIONS, is_file_name, read_with_bases, short_name
from harness.config.place import Place
from harness.config.settings.layers import DATASET, Assignment, Layer
from harness.config.settings.method_settings import read_method_settings
from harness.config.settings.names import EVALUATION_PREFIX
from harness.config.settings.profile import replace_bfloat16
from harness.config.settings.search import expand_range
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.method_file import MethodFile

# the id of the cell that evaluates the untrained encoder; a table must not declare a cell with this id
UNTRAINED_CELL = "untrained"
BEST_CELL = "best"  # alias for the cell with the best validation score
# cell ids appear unescaped in file names, LaTeX macros, MLflow tags and addresses such as `table5b:byol`
_CELL_ID = re.compile(r"[\w.+-]+")
MAX_CELLS = 10_000  # a larger sweep is almost certainly a typo


Combination = dict[str, Any]  # a value for each varied setting


@dataclass(frozen=True, kw_only=True)
class DeclaredCell:
    """Declares one cell of an experiment. An entry with a grid yields one cell per combination of values.

    >>> from harness.config.experiment.built_in import read_table
    >>> cell = next(cell for cell in list_rows(read_table("5a")) if cell.id == "tau_0.9")
    >>> cell.recipe, cell.changes["objective.tau_base"].value, cell.evaluation_name
    ('byol_r50_300ep', 0.9, 'linear_imagenet')

    Attributes:
        row: the id that the cell has without the experiment's grid.
        recipe_where, evaluation_where: the file and line that name the recipe and the evaluation.
        method: the custom method that changes the recipe, if there is one.
        changes: the values that the cell declares, at the paper's scale. Evaluation settings begin with `evaluate.`.
        overrides: the values from the experiment's `set`, `grid` and `data`, which the profile does not scale.
        trial: the 1-based index of the cell's combination; 0 if no grid applies to the cell.
        combination: the swept values that affect this cell.
        extra_evaluation_of: the id of the cell with the same encoder and the first evaluation, if this has another.
        custom: set if the cell repeats BYOL's cell in a paper's table with the user's method or encoder.
        left_out: the name and origin of values to skip. `check_effects` compares a cell with and without a value.

    """

    id: str
    row: str
    recipe: str
    recipe_where: Place
    evaluation_name: str
    evaluation_where: Place
    method: MethodFile | None = None
    changes: Layer = field(default_factory=dict)
    overrides: Layer = field(default_factory=dict)
    untrained: bool = False
    imported: str | None = None
    seeds: int | None = None
    trial: int = 0
    combination: Mapping[str, Any] = field(default_factory=dict)
    extra_evaluation_of: str = ""
    custom: CustomCell | None = None
    left_out: frozenset[tuple[str, Place]] = frozenset()

    @property
    def is_extra_evaluation(self) -> bool:
        return bool(self.extra_evaluation_of)

    @property
    def main_id(self) -> str:
        """Return the id of the cell with the same encoder and the table's first evaluation."""
        return self.extra_evaluation_of or self.id


@dataclass(frozen=True, kw_only=True)
class CustomCell:
    """How a cell repeats one of BYOL's cells in a paper's table, for a method or encoder of the user.

    Attributes:
        byol_cell_id, byol_recipe: BYOL's cell and its recipe.
        row, label: the name of the imported encoder or method, and its display name.
        column: distinguishes cells with the same evaluation, such as `dtd`; may be empty.
        is_cheapest: whether the cell uses the table's cheapest evaluation.
        recipe: the values in which the row's recipe differs from BYOL's.
        overruled: the settings of the row's recipe that the table overrides.
        taken_from_byol: if the row has a recipe file, the settings that keep the final values of BYOL's cell.

    """

    byol_cell_id: str
    byol_recipe: str
    row: str
    label: str
    column: str
    is_cheapest: bool
    recipe: Mapping[str, Any]
    overruled: tuple[str, ...]
    taken_from_byol: tuple[str, ...]

    @property
    def title(self) -> str:
        return f"{self.label}, {self.column}" if self.column else self.label


def is_before_training(cell: object) -> bool:
    """Return whether a cell id is `untrained`, or another evaluation of it such as `untrained.knn`."""
    return str(cell).partition(".")[0] == UNTRAINED_CELL


def list_rows(experiment: Experiment) -> Iterator[DeclaredCell]:
    """Yield the declared cells, before `set` and `grid` are applied and before custom rows are added."""
    entries = [(f"cells[{number}]", entry) for number, entry in enumerate(experiment.cells)]
    if not experiment.custom_cells:
        entries += [
            ("methods", CellEntry(id=short_name(method), method=method)) for method in experiment.trained_methods
        ]
        entries += [
            ("encoders", CellEntry(id=short_name(encoder), imported=encoder)) for encoder in experiment.encoders
        ]
    first_use: dict[str, str] = {}
    for key, entry in entries:
        where = experiment.where(key)
        _check_entry(entry, where)
        for name, combination in _expand_grid(entry, where):
            check_cell_id(name, where)
            if name in first_use or name == BEST_CELL or is_before_training(name):
                first = f"is already used at {first_use[name]}" if name in first_use else "is reserved"
                remedy = "give each cell its own id" if key.startswith("cells") else "rename a file"
                raise ConfigError(f"{where}: cell id '{name}' {first}", remedy)
            first_use[name] = where
            yield _declare_cell(experiment, replace(entry, id=name), key, combination)


def check_cell_id(name: str, where: str) -> None:
    if not _CELL_ID.fullmatch(name):
        raise ConfigError(f"{where}: cell id '{name}' may contain only letters, digits and _ . + -")


def _check_entry(entry: CellEntry, where: str) -> None:
    if entry.seeds is not None and entry.seeds < 1:
        raise ConfigError(f"{where}: seeds: must be at least 1, not {entry.seeds}")
    changes_training = any(not name.startswith(EVALUATION_PREFIX) for name in (*entry.set, *entry.grid))
    if (entry.untrained or entry.imported) and (changes_training or entry.method):
        kind = "untrained" if entry.untrained else "imported"
        raise ConfigError(f"{where}: an {kind} encoder has no settings; name another recipe or imported encoder")


def _declare_cell(experiment: Experiment, entry: CellEntry, key: str, combination: Mapping[str, Any]) -> DeclaredCell:
    """Return the cell for one combination of an entry's grid. `key` locates the entry in the experiment file."""
    recipe = entry.recipe or experiment.recipe
    if not (recipe or entry.imported):
        recipe = DEFAULT_RECIPE
    recipe_key = f"{key}.recipe" if entry.recipe or entry.imported else "recipe"
    method = None
    if entry.method and is_method_file(entry.method):
        method = read_method_settings(Path(entry.method))
        if fixed := method.fixed.keys() & {*entry.set, *combination} - {*method.unused}:
            raise experiment.error(f"{key}.set.{min(fixed)}", f"is fixed by {method.file} and cannot be set here")
    elif entry.method and key.startswith("cells") and (entry.recipe or is_file_name(recipe)):
        *_, root = read_with_bases("recipes", recipe, experiment.where(recipe_key))
        if entry.method not in (recipe, root, root.partition("_")[0]):
            problem = f"{short_name(recipe)} does not extend {entry.method}"
            raise experiment.error(f"{key}.method", f"{problem}; give this cell its own `recipe` instead of a method")
    elif entry.method and entry.method != recipe:
        recipe = find_recipe(entry.method, like=recipe if experiment.table else "")
        recipe_key = f"{key}.method"
    changes = {}
    for name, value in entry.set.items():
        changes[name] = Assignment(value, experiment.place(f"{key}.set.{name}"))
    for name, value in entry.evaluate.items():
        changes[EVALUATION_PREFIX + name] = Assignment(value, experiment.place(f"{key}.evaluate.{name}"))
    for name, value in combination.items():
        changes[name] = Assignment(value, experiment.place(f"{key}.grid.{name}"))
    return DeclaredCell(
        id=entry.id,
        row=entry.id,
        recipe=recipe,
        recipe_where=experiment.place(recipe_key),
        evaluation_name=entry.evaluation or experiment.evaluations[0],
        evaluation_where=experiment.place(f"{key}.evaluation" if entry.evaluation else "evaluate"),
        method=method,
        changes=changes,
        untrained=entry.untrained,
        imported=entry.imported,
        seeds=entry.seeds,
    )


def _expand_grid(entry: CellEntry, where: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the cell id and the values for every combination of values in a grid.

    In a cell id, `{beta}` stands for the value of the setting whose dotted name ends in `beta`.
    """
    evaluation_keys = {EVALUATION_PREFIX + key for key in entry.evaluate}
    for key, values in entry.grid.items():
        if not values:
            raise ConfigError(f"{where}: grid: {key}: has no values")
        if key in entry.set:
            raise ConfigError(f"{where}: grid: {key}: is also in `set`")
        if key in evaluation_keys:
            raise ConfigError(f"{where}: grid: {key}: is also in `evaluate`")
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


def vary_rows(
    experiment: Experiment, rows: Sequence[DeclaredCell], find_key: Callable[[DeclaredCell], str]
) -> list[DeclaredCell]:
    """Return a cell for each combination and row, followed by the rows that are not varied.

    A cell is not repeated for a setting that does not affect it, such as τ for SimCLR. This is detected by comparing
    the run keys from `find_key`. Raises ConfigError for a setting that no row accepts.
    """
    known = [row.id for row in rows]
    if unknown := experiment.row_combinations.keys() - known:
        name = min(unknown)
        raise experiment.error(f"row_combinations.{name}", unknown_name_message(name, known, "row"))
    for setting in (*experiment.set, *experiment.varied):
        reasons = [_explain_lack(row, setting) for row in rows]
        if all(reasons):
            raise experiment.error(experiment.find_key_of(setting), reasons[0])

    cells = []
    unvaried = []
    for plain_row in rows:
        row = apply_fixed_values(experiment, plain_row)
        combinations = _list_combinations(experiment, row.id)
        if not any(combinations):
            unvaried.append(row)
            continue
        cells += _repeat_row(experiment, row, combinations, find_key)
    varied = sorted((cell for cell in cells if cell.trial), key=lambda cell: cell.trial)
    unaffected = [cell for cell in cells if not cell.trial]
    return [*varied, *unvaried, *unaffected]


def _repeat_row(
    experiment: Experiment,
    row: DeclaredCell,
    combinations: Sequence[Combination],
    find_key: Callable[[DeclaredCell], str],
) -> list[DeclaredCell]:
    """Return one cell per combination, merging combinations that differ only in settings without effect."""
    keys: dict[str, str] = {}

    def find_key_of(combination: Combination) -> str:
        if repr(combination) not in keys:
            keys[repr(combination)] = find_key(_apply_combination(experiment, row, combination))
        return keys[repr(combination)]

    combinations = [combinations[combinations.index(combination)] for combination in combinations]  # 1.0 repeats 1
    effective_values = _keep_effective_values(combinations, experiment.grid, find_key_of)
    cells: dict[str, DeclaredCell] = {}
    for trial, (combination, effective) in enumerate(zip(combinations, effective_values, strict=True), 1):
        name = _name_cell(experiment, row, effective, len(combinations))
        if name not in cells:
            cell = _apply_combination(experiment, row, combination)
            cells[name] = replace(cell, id=name, trial=trial if effective else 0, combination=effective)
        elif effective == combination or cells[name].combination != effective:
            place = experiment.find_key_of(experiment.varied[0])
            raise experiment.error(place, f"gives the cell {name} twice; list each value once")
    return list(cells.values())


def _keep_effective_values(
    combinations: Sequence[Combination], grid: Container[str], find_key: Callable[[Combination], str]
) -> list[Combination]:
    """Remove the settings that have no effect from each combination.

    Whether a setting has an effect can depend on the other values: the temperature has no effect when β is 0.
    """
    kept = [dict(combination) for combination in combinations]
    for setting in reversed(combinations[0]):
        peers = defaultdict(list)
        for place, values in enumerate(kept):
            others = values | {setting: None} if setting in grid else {}
            peers[repr(others)].append(place)
        for places in peers.values():
            if _has_no_effect(setting, [combinations[place] for place in places], find_key):
                for place in places:
                    del kept[place][setting]
    return kept


def _has_no_effect(setting: str, combinations: Sequence[Combination], find_key: Callable[[Combination], str]) -> bool:
    """Return whether a setting has several values, and replacing them by the first value changes no run key."""
    first = combinations[0][setting]
    others = [combination for combination in combinations if combination[setting] != first]
    try:
        return bool(others) and all(find_key(other) == find_key(other | {setting: first}) for other in others)
    except ConfigError:  # paired values may be valid only together; building the cell reports invalid values
        return False


def _name_cell(experiment: Experiment, row: DeclaredCell, combination: Combination, count: int) -> str:
    """Return an id such as `simclr-base_lr0.2`, independent of the other rows and of the order of options."""
    has_fixed_values = count == 1 and not (experiment.grid or experiment.paired)
    if has_fixed_values or not combination:  # a stable id, so LaTeX that cites the best trial survives more trials
        return row.id
    ends = Counter(setting.rpartition(".")[2] for setting in experiment.varied)
    parts = []
    for setting, value in sorted(combination.items()):
        end = setting.rpartition(".")[2]
        label = end if ends[end] == 1 else setting
        parts.append(label + short_name(value))
        check_cell_id(parts[-1], experiment.where(experiment.find_key_of(setting)))
    # cells of the sweep's base recipe are named by their values only
    is_own_recipe = row.id == short_name(experiment.recipe) and row.recipe == experiment.recipe and not row.method
    return "-".join(parts if is_own_recipe else [row.id, *parts])


def repeat_evaluations(experiment: Experiment, cells: Sequence[DeclaredCell]) -> list[DeclaredCell]:
    """Copy the cells that use the first evaluation for each additional evaluation, as in `byol.knn`."""
    first, *further = experiment.evaluations
    stems = list(map(short_name, further))
    kinds = {file: kind for kind, file in USUAL_EVALUATIONS.items() if kind not in stems}
    repeated = []
    for evaluation, cell in itertools.product(further, cells):
        if cell.evaluation_name == first:
            name = f"{cell.id}.{kinds.get(evaluation, short_name(evaluation))}"
            repeated.append(replace(cell, id=name, evaluation_name=evaluation, extra_evaluation_of=cell.id))
    return repeated


def _apply_combination(experiment: Experiment, row: DeclaredCell, combination: Mapping[str, Any]) -> DeclaredCell:
    overrides = {}
    for name, value in combination.items():
        overrides[name] = Assignment(value, experiment.place(experiment.find_key_of(name)))
    return _apply_overrides(row, overrides)


def apply_fixed_values(experiment: Experiment, cell: DeclaredCell) -> DeclaredCell:
    """Apply the experiment's `set` to a cell, and the datasets, which are other spellings of two settings."""
    overrides = {}
    for name, value in replace_bfloat16(experiment.set, experiment.precision).items():
        overrides[name] = Assignment(value, experiment.place(f"set.{name}"))
    for key, name in DATASET_KEYS.items():
        if dataset := getattr(experiment, key):
            if name in (*experiment.set, *experiment.varied):
                raise experiment.error(key, f"{name} is also set; name the dataset once")
            overrides[name] = Assignment(dataset, experiment.place(key))
    return _apply_overrides(cell, overrides)


def _apply_overrides(cell: DeclaredCell, overrides: Layer) -> DeclaredCell:
    """Apply the overrides that are relevant to this cell."""
    fitting = {}
    for name, assignment in overrides.items():
        # an imported encoder is not trained on the dataset, but it is evaluated on it
        if name == DATASET or not _explain_lack(cell, name):
            fitting[name] = assignment._replace(is_literal=True)
    return replace(cell, overrides=cell.overrides | fitting)


def _explain_lack(cell: DeclaredCell, setting: str) -> str:
    """Return why a cell has no run to which a setting could apply, or an empty string."""
    if setting.startswith(EVALUATION_PREFIX):
        return f"evaluation '{NO_EVALUATION}' has no settings" if cell.evaluation_name == NO_EVALUATION else ""
    if cell.imported:
        return f"imported encoders are not trained; evaluation settings start with `{EVALUATION_PREFIX}`"
    return ""


def _list_combinations(experiment: Experiment, row: str) -> list[Combination]:
    """Return the product of `grid` with the `paired` values and the row's `row_combinations`."""
    if twice := experiment.paired.keys() & experiment.grid.keys():
        raise experiment.error(f"paired.{min(twice)}", "is also in grid; name it once")
    if twice := experiment.set.keys() & experiment.varied:
        raise experiment.error(f"set.{min(twice)}", "is also swept; either set it or sweep it")
    grid = {name: _parse_values(values, experiment, f"grid.{name}") for name, values in experiment.grid.items()}

    listed = [*_list_paired(experiment), *experiment.row_combinations.get(row, ())]
    if not listed:
        listed = [{}]
    if any(combination.keys() != listed[0].keys() or combination.keys() & grid.keys() for combination in listed):
        raise experiment.error(f"row_combinations.{row}", "must all have the settings of `paired`, and none of `grid`")
    if len(listed) * math.prod(map(len, grid.values())) > MAX_CELLS:
        raise experiment.error("grid", f"has more than {MAX_CELLS} combinations; leave out some values")

    combinations = []
    for values in itertools.product(*grid.values()):
        of_grid = dict(zip(grid, values, strict=True))
        combinations += [replace_bfloat16(of_grid | combination, experiment.precision) for combination in listed]
    return combinations


def _list_paired(experiment: Experiment) -> list[Combination]:
    """Zip the values of the paired settings into combinations."""
    paired = {name: _parse_values(values, experiment, f"paired.{name}") for name, values in experiment.paired.items()}
    if len({len(values) for values in paired.values()}) > 1:
        counts = ", ".join(f"{len(values)} of {setting}" for setting, values in paired.items())
        raise experiment.error("paired", f"needs the same number of values for each setting, not {counts}")
    return [dict(zip(paired, values, strict=True)) for values in zip(*paired.values(), strict=True)]


def _parse_values(declared: object, experiment: Experiment, key: str) -> Sequence[Any]:
    """Return the listed values, or expand a range: `log:0.01:1:5` stands for 0.01, 0.0316, 0.1, 0.316 and 1."""
    values = expand_range(declared) if isinstance(declared, str) else declared
    if isinstance(values, list) and values:
        return values
    raise experiment.error(
        key, f"must list values, or be a range such as log:0.01:1:5 or linear:10:50:5, not {declared!r}"
    )
