"""Apply an experiment's `set` and `data` to its rows, and repeat them for each combination of its grid."""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.config.cells import DeclaredCell, SettingChange, change_cell
from harness.config.experiment import EVALUATION_PREFIX, NO_EVALUATION, Experiment
from harness.config.experiment_files import short_name
from harness.config.search import NUMBER_PATTERN, list_trials, round_to_three_digits
from harness.core.from_dict import unknown_name_message
from harness.specs.custom_method import METHOD_SETTINGS_KEY

_RANGE = re.compile(rf"(log|linear):{NUMBER_PATTERN}:{NUMBER_PATTERN}:(\d{{1,4}})")
MAX_CELLS = 10_000  # a sweep with more cells can only be a typing mistake
_EVALUATION_DATASET = f"{EVALUATION_PREFIX}data.dataset"


def vary_rows(experiment: Experiment, rows: Sequence[DeclaredCell]) -> list[DeclaredCell]:
    """Return a cell for each combination and row, followed by the rows that are not varied.

    A row is left alone by settings that it does not have, such as those of another method. Raises ConfigError if no
    row has a setting.
    """
    for name in sorted(experiment.row_combinations.keys() - (known := [row.name for row in rows])):
        raise experiment.error(f"row_combinations.{name}", unknown_name_message(name, known, "row"))
    keys = dict.fromkeys(experiment.varied, "row_combinations")
    keys |= {
        name: f"{section}.{name}" for section in ("set", "grid", "paired") for name in getattr(experiment, section)
    }
    keys |= {name: f"search.over.{name}" for name in (experiment.search.over if experiment.search else ())}
    for setting, key in keys.items():
        if all(reasons := [_explain_lack(row, setting) for row in rows]):
            raise experiment.error(key, reasons[0])
    rows = [apply_fixed_values(experiment, row) for row in rows]
    if not experiment.varied:
        return rows
    ends = Counter(setting.rpartition(".")[2] for setting in experiment.varied)
    short = {name: end if ends[end := name.rpartition(".")[2]] == 1 else name for name in experiment.varied}
    cells: dict[str, DeclaredCell] = {}
    combinations = {row.name: list(filter(None, list_combinations(experiment, row.name))) for row in rows if row.varied}
    for row in rows:
        for trial, combination in enumerate(own := combinations.get(row.name, []), 1):
            ending = "-".join(f"{short[setting]}{short_name(value)}" for setting, value in combination.items())
            changes = {
                name: SettingChange(new, experiment.where(keys[name]), "experiment")
                for name, new in combination.items()
            }
            # the cells of the first method keep their ids when others are added
            name = ending if row is rows[0] and not (experiment.cells or row.imported) else f"{row.name}-{ending}"
            if len(own) == 1 and not (experiment.grid or experiment.paired or experiment.search):
                name = row.name  # a paper that cites the winner of a search still compiles after further trials
            if name in cells:
                raise experiment.error(keys[experiment.varied[0]], f"gives the cell {name} twice; list each value once")
            cells[name] = replace(_apply_changes(row, changes), name=name, trial=trial, combination=combination)
    return [
        *sorted(cells.values(), key=lambda cell: cell.trial),
        *(row for row in rows if not combinations.get(row.name)),
    ]


def apply_fixed_values(experiment: Experiment, cell: DeclaredCell) -> DeclaredCell:
    """Return a cell with the experiment's `set` and datasets; `data` spares a cell that names its own evaluation's."""
    datasets = {"data.dataset": "data"}
    if experiment.evaluate_on or "data.dataset" not in cell.evaluation_changes:
        datasets[_EVALUATION_DATASET] = "evaluate_on" if experiment.evaluate_on else "data"
    values = {name: (getattr(experiment, key), key) for name, key in datasets.items() if getattr(experiment, key)}
    if experiment.data and "data.dataset" in (*experiment.set, *experiment.varied):
        raise experiment.error("data", "data.dataset is also set; name the dataset once")
    values |= {name: (value, f"set.{name}") for name, value in experiment.set.items()}
    changes = {name: SettingChange(new, experiment.where(key), "experiment") for name, (new, key) in values.items()}
    return _apply_changes(cell, changes) if changes else cell


def _apply_changes(cell: DeclaredCell, changes: Mapping[str, SettingChange]) -> DeclaredCell:
    return change_cell(cell, {name: change for name, change in changes.items() if not _explain_lack(cell, name)})


def _explain_lack(cell: DeclaredCell, setting: str) -> str:
    """Return why a cell cannot take a setting that another might; empty if there is no such reason."""
    if setting.startswith(EVALUATION_PREFIX):
        return f"evaluation '{NO_EVALUATION}' has no settings" if cell.evaluation_name == NO_EVALUATION else ""
    if cell.imported:
        return f"imported encoders are not trained; settings of the evaluation begin with `{EVALUATION_PREFIX}`"
    method, change = cell.recipe_changes.get(METHOD_SETTINGS_KEY), cell.recipe_changes.get(setting)
    section, _, name = setting.rpartition(".")
    if section == METHOD_SETTINGS_KEY and name not in (known := method.value if method else ()):
        return unknown_name_message(name, known)
    return (
        f"follows from {method.where}, and cannot be set here"
        if method and change and change.where == method.where
        else ""
    )


def list_combinations(experiment: Experiment, row: str = "") -> list[dict[str, Any]]:
    """Return the trials of a search, or else all combinations of `grid` with `paired` and with those of `row`."""
    for setting in experiment.paired.keys() & experiment.grid.keys():
        raise experiment.error(f"paired.{setting}", "is also in grid; name it once")
    for setting in experiment.set.keys() & experiment.varied:
        raise experiment.error(f"set.{setting}", "also has several values; name it once")
    if experiment.search:
        return list_trials(experiment.search)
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
