"""Refuse an override that erases what the rows compare, because their labels would then be wrong.

The later statement always wins, so `--set blur_prob=0.3` would give Table 17's row without blur as much blur as its
baseline. `--set hue=0.3` is fine, because the rows do not differ in the hue.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.config.expansion.cell import Effects
from harness.config.expansion.stack import Stack, StackReader
from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import NO_EVALUATION, Experiment
from harness.config.settings.layers import DATASET, list_values, overlay
from harness.config.settings.names import ends_with
from harness.core.errors import ConfigError
from harness.specs.run_key import is_within_any


def refuse_false_labels(
    experiment: Experiment, cells: Sequence[DeclaredCell], effects: Mapping[str, Effects], reader: StackReader
) -> None:
    """Raise ConfigError if an override erases a difference between the declared cells, or between swept values."""
    if experiment.cells and (erased := _find_erased(experiment, cells, effects, reader, swept=())):
        raise ConfigError(erased, "leave it out, or apply it to a recipe instead of these cells")
    if experiment.varied and (erased := _find_erased(experiment, cells, effects, reader, experiment.varied)):
        raise ConfigError(erased, "leave it out, or sweep it too, so that the labels show it")


def _find_erased(
    experiment: Experiment,
    cells: Sequence[DeclaredCell],
    effects: Mapping[str, Effects],
    reader: StackReader,
    swept: Collection[str],
) -> str:
    """Describe a setting in which two cells differ until they get the overrides other than `swept`; "" if none."""
    runs = []
    labelled = set() if swept else {DATASET}  # Table 13 compares datasets through its recipes
    for cell in cells:
        plain = replace(cell, overrides={name: cell.overrides[name] for name in swept if name in cell.overrides})
        if plain.overrides != cell.overrides:
            for before, after in zip(_stack_runs(plain, reader), _stack_runs(cell, reader), strict=True):
                runs.append((cell, before, after))
                labelled.update(before.prefix + name for name in before.of_cell)

    first_seen: dict[str, tuple[str, Any]] = {}  # a cell and its former value, for each final value of a setting
    for cell, before, after in runs:
        former = before.usual | list_values(overlay(before.layers))
        final = after.usual | list_values(overlay(after.layers))
        for name in final | former:
            setting = after.prefix + name
            is_length = experiment.table and ends_with(name, "epochs")  # no table of the papers compares it
            if is_length or setting in effects[cell.id].unapplied or not is_within_any(setting, labelled):
                continue
            outcome = repr((cell.custom and cell.custom.row, setting, final.get(name)))
            other, others_value = first_seen.setdefault(outcome, (cell.id, former.get(name)))
            if others_value != former.get(name):
                places = sorted({cell.overrides[key].where.text for key in cell.overrides if key not in swept})
                return f"{' or '.join(places)}: replaces {setting}, in which the rows {other} and {cell.id} differ"
    return ""


def _stack_runs(cell: DeclaredCell, reader: StackReader) -> Iterator[Stack]:
    if not cell.imported:
        yield reader.stack_pretraining(cell)
    if cell.evaluation_name != NO_EVALUATION:
        yield reader.stack_evaluation(cell, {})
