"""Apply an experiment's `set` and `data` to its rows, and repeat them for each combination of its grid."""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.config.cells import DeclaredCell, Layer, Stated
from harness.config.experiment import EVALUATION_PREFIX, NO_EVALUATION, Experiment
from harness.config.experiment_files import short_name
from harness.config.search import NUMBER_PATTERN, round_to_three_digits
from harness.core.errors import ConfigError
from harness.core.from_dict import unknown_name_message
from harness.specs.custom_method import METHOD_SETTINGS_KEY

_RANGE = re.compile(rf"(log|linear):{NUMBER_PATTERN}:{NUMBER_PATTERN}:(\d{{1,4}})")
MAX_CELLS = 10_000  # a sweep with more cells can only be a typing mistake
_EVALUATION_DATASET = f"{EVALUATION_PREFIX}data.dataset"


Combination = dict[str, Any]  # a value for each varied setting


def vary_rows(
    experiment: Experiment, rows: Sequence[DeclaredCell], find_key: Callable[[DeclaredCell], str]
) -> list[DeclaredCell]:
    """Return a cell for each combination and row, followed by the rows that are not varied.

    A row is not repeated for a setting that has no effect on it, such as τ on SimCLR; `find_key` gives the key of a
    cell's result, which tells. Raises ConfigError if no row has a setting, or if it has an effect on none.
    """
    known = [row.name for row in rows]
    if unknown := experiment.row_combinations.keys() - known:
        name = min(unknown)
        raise experiment.error(f"row_combinations.{name}", unknown_name_message(name, known, "row"))
    for setting in (*experiment.set, *experiment.varied):
        reasons = [_explain_lack(row, setting) for row in rows]
        if all(reasons):
            raise experiment.error(_find_place(experiment, setting), reasons[0])

    cells, unvaried = [], []
    idle_everywhere = set(experiment.varied)
    for plain_row in rows:
        row = apply_fixed_values(experiment, plain_row)
        combinations = list_combinations(experiment, row.name) if row.varied else []
        if not any(combinations):
            unvaried.append(row)
            continue
        idle = [setting for setting in combinations[0] if _is_idle(experiment, row, combinations, setting, find_key)]
        idle_everywhere -= combinations[0].keys() - idle
        cells += _repeat_row(experiment, row, combinations, idle)
    for setting in experiment.varied:
        if setting in idle_everywhere and cells:
            problem = "all its values give the same runs; leave it out, or set what it depends on"
            raise experiment.error(_find_place(experiment, setting), problem)
    varied = sorted((cell for cell in cells if cell.trial), key=lambda cell: cell.trial)
    return [*varied, *unvaried, *(cell for cell in cells if not cell.trial)]


def _is_idle(
    experiment: Experiment,
    row: DeclaredCell,
    combinations: Sequence[Combination],
    setting: str,
    find_key: Callable[[DeclaredCell], str],
) -> bool:
    """Return whether a setting has several values, of which the first could replace all without changing a run."""
    first = combinations[0][setting]
    others = [combination for combination in combinations if combination[setting] != first]
    for combination in others:
        key = find_key(_apply_combination(experiment, row, combination))
        try:
            if key != find_key(_apply_combination(experiment, row, combination | {setting: first})):
                return False
        except ConfigError:  # paired values may fit only together
            return False
    return bool(others)


def _repeat_row(
    experiment: Experiment, row: DeclaredCell, combinations: Sequence[Combination], idle: Sequence[str]
) -> list[DeclaredCell]:
    """Return a row's cell for each combination; those that differ only in `idle` settings give one cell."""
    cells: dict[str, DeclaredCell] = {}
    for trial, combination in enumerate(combinations, 1):
        effective = {setting: value for setting, value in combination.items() if setting not in idle}
        name = _name_cell(experiment, row, effective, len(combinations))
        if name not in cells:
            cell = _apply_combination(experiment, row, combination)
            cells[name] = replace(cell, name=name, trial=trial if effective else 0, combination=effective)
        elif not idle or cells[name].combination != effective:
            place = _find_place(experiment, experiment.varied[0])
            raise experiment.error(place, f"gives the cell {name} twice; list each value once")
    return list(cells.values())


def _name_cell(experiment: Experiment, row: DeclaredCell, combination: Combination, count: int) -> str:
    """Return an id such as `simclr-base_lr0.2`, whatever the other rows and the order of options are."""
    has_fixed_values = count == 1 and not (experiment.grid or experiment.paired)
    if has_fixed_values or not combination:  # a paper that cites a search's winner still compiles after more trials
        return row.name
    ends = Counter(setting.rpartition(".")[2] for setting in experiment.varied)
    parts = []
    for setting, value in sorted(combination.items()):
        end = setting.rpartition(".")[2]
        parts.append(f"{end if ends[end] == 1 else setting}{short_name(value)}")
    # the cells of the recipe that a sweep begins with are named by their values alone
    is_own_recipe = row.name == short_name(experiment.recipe) and row.recipe == experiment.recipe and not row.method
    return "-".join(parts if is_own_recipe else [row.name, *parts])


def _find_place(experiment: Experiment, setting: str) -> str:
    """Return the dotted key under which an experiment has a setting."""
    for section in ("set", "grid", "paired"):
        if setting in getattr(experiment, section):
            return f"{section}.{setting}"
    return "row_combinations"


def _apply_combination(experiment: Experiment, row: DeclaredCell, combination: Mapping[str, Any]) -> DeclaredCell:
    typed = {
        name: Stated(value, experiment.where(_find_place(experiment, name))) for name, value in combination.items()
    }
    return _add_typed(row, typed)


def apply_fixed_values(experiment: Experiment, cell: DeclaredCell) -> DeclaredCell:
    """Return a cell with the experiment's `set` and datasets; `data` spares a cell that names its own evaluation's."""
    typed = {}
    if experiment.data:
        if "data.dataset" in (*experiment.set, *experiment.varied):
            raise experiment.error("data", "data.dataset is also set; name the dataset once")
        typed["data.dataset"] = Stated(experiment.data, experiment.where("data"))
    if experiment.evaluate_on:
        typed[_EVALUATION_DATASET] = Stated(experiment.evaluate_on, experiment.where("evaluate_on"))
    elif experiment.data and _EVALUATION_DATASET not in cell.changes:
        typed[_EVALUATION_DATASET] = typed["data.dataset"]
    for name, value in experiment.set.items():
        typed[name] = Stated(value, experiment.where(f"set.{name}"))
    return _add_typed(cell, typed)


def _add_typed(cell: DeclaredCell, typed: Layer) -> DeclaredCell:
    """Return a cell with those of the typed values whose settings it has."""
    fitting = {name: stated for name, stated in typed.items() if not _explain_lack(cell, name)}
    return replace(cell, typed=cell.typed | fitting)


def _explain_lack(cell: DeclaredCell, setting: str) -> str:
    """Return why a cell cannot take a setting that another might; empty if there is no such reason."""
    if setting.startswith(EVALUATION_PREFIX):
        return f"evaluation '{NO_EVALUATION}' has no settings" if cell.evaluation_name == NO_EVALUATION else ""
    if cell.imported:
        return f"imported encoders are not trained; settings of the evaluation begin with `{EVALUATION_PREFIX}`"
    section, _, name = setting.rpartition(".")
    known = cell.method.settings if cell.method else {}
    if section == METHOD_SETTINGS_KEY and name not in known:
        return unknown_name_message(name, known)
    if cell.method and setting in cell.method.fixed and setting not in cell.changes:
        return f"follows from {cell.method.file}, and cannot be set here"
    return ""


def list_combinations(experiment: Experiment, row: str = "") -> list[dict[str, Any]]:
    """Return all combinations of `grid` with `paired` and with those of `row`."""
    for setting in experiment.paired.keys() & experiment.grid.keys():
        raise experiment.error(f"paired.{setting}", "is also in grid; name it once")
    for setting in experiment.set.keys() & experiment.varied:
        raise experiment.error(f"set.{setting}", "also has several values; name it once")
    grid, paired = (
        {name: _parse_values(values, experiment, f"{key}.{name}") for name, values in getattr(experiment, key).items()}
        for key in ("grid", "paired")
    )
    if len({len(values) for values in paired.values()}) > 1:
        counts = ", ".join(f"{len(values)} of {setting}" for setting, values in paired.items())
        raise experiment.error("paired", f"needs the same number of values for each setting, not {counts}")
    listed = [dict(zip(paired, values, strict=True)) for values in zip(*paired.values(), strict=True)]
    listed = [*listed, *experiment.row_combinations.get(row, ())] or [{}]
    if any(one.keys() != listed[0].keys() or one.keys() & grid.keys() for one in listed):
        raise experiment.error(f"row_combinations.{row}", "must all have the settings of `paired`, and none of `grid`")
    if len(listed) * math.prod(map(len, grid.values())) > MAX_CELLS:
        raise experiment.error("grid", f"has more than {MAX_CELLS} combinations; leave out some values")
    products = itertools.product(*grid.values(), listed)
    return [dict(zip(grid, values, strict=True)) | together for *values, together in products]


def _parse_values(declared: object, experiment: Experiment, key: str) -> Sequence[Any]:
    """Return the listed values, or those of a range: `log:0.01:1:5` stands for 0.01, 0.0316, 0.1, 0.316 and 1."""
    if isinstance(declared, list) and declared:
        return declared
    match = _RANGE.fullmatch(declared) if isinstance(declared, str) else None
    if match is not None:
        low, high, count = float(match[2]), float(match[3]), int(match[4])
        shares = [step / (count - 1) for step in range(count)] if count > 1 else []
        if shares and match[1] == "linear" and math.isfinite(high - low):
            return [round_to_three_digits(low + (high - low) * share) for share in shares]
        if shares and min(low, high) > 0 and 0 < high / low < math.inf:
            return [round_to_three_digits(low * (high / low) ** share) for share in shares]
    raise experiment.error(
        key, f"must list values, or be a range such as log:0.01:1:5 or linear:10:50:5, not {declared!r}"
    )
