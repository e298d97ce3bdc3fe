"""Find values of cells that are never used, because their experiment replaces them in all cells.

In this file, the cell `slow` would not have the learning rate that it declares:

    set: {lr: 0.5}
    cells:
      - {id: slow, set: {lr: 0.1}}

That is a mistake in a user's file. It is intended if an option such as `--set lr=0.5` replaces the value, so the saved
file of such an experiment has `overrides_cells: true`, and is read without this check.
"""

from typing import Any

from harness.config.experiment.definition import (
    CellEntry,
    Experiment,
)
from harness.config.place import Place
from harness.config.settings.layers import DATASET, Assignment, Layer, list_values, make_layer, spell_out
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.errors import ConfigError

OVERRIDES_CELLS = "overrides_cells"
_SWEPT = None  # stands for the values of a grid, which replace any value of a cell


def refuse_overridden_cells(experiment: Experiment, inherited: int) -> None:
    """Raise ConfigError if a value of a cell would never be used. The first `inherited` cells are from another file."""
    for number, cell in enumerate(experiment.cells[inherited:], inherited):
        if problem := describe_overridden(experiment, cell):
            remedy = "remove one of them; a value that cells may change belongs in the recipe"
            raise ConfigError(f"{experiment.where(f'cells[{number}]')}: {problem}", remedy)


def describe_overridden(experiment: Experiment, cell: CellEntry) -> str:
    """Describe a value of a cell that the experiment replaces in all cells; return "" if there is none.

    >>> cell = CellEntry(id="slow", set={"optimizer.base_lr": 0.1})
    >>> describe_overridden(Experiment(name="mine", set={"optimizer.base_lr": 0.5}), cell)
    "optimizer.base_lr of the cell 'slow' is replaced by `set` at mine"
    """
    of_evaluation = {EVALUATION_PREFIX + name: value for name, value in cell.evaluate.items()}
    # `spell_out` gives each single setting its own name, so that `blur_prob` is compared with `first.blur_prob`
    cell_values = list_values(spell_out(make_layer(cell.set | cell.grid | of_evaluation, Place(""))))
    for name, override in spell_out(_list_overrides(experiment)).items():
        if name in cell_values and (override.value is _SWEPT or override.value != cell_values[name]):
            return f"{name} of the cell '{cell.id}' is replaced by {override.where}"
    return ""


def _list_overrides(experiment: Experiment) -> Layer:
    """Return the values that an experiment gives to all its cells, each with a place such as "`set` at mine.yaml:3"."""

    def locate(value: Any, key: str) -> Assignment:
        section, *_ = key.split(".")
        return Assignment(value, Place(f"`{section}` at {experiment.where(key)}"))

    overrides = {name: locate(_SWEPT, experiment.find_key_of(name)) for name in experiment.varied}
    overrides |= {name: locate(value, f"set.{name}") for name, value in experiment.set.items()}
    if experiment.data:
        overrides[DATASET] = locate(experiment.data, "data")
    if experiment.evaluate_on:
        overrides[EVALUATION_PREFIX + DATASET] = locate(experiment.evaluate_on, "evaluate_on")
    return overrides
