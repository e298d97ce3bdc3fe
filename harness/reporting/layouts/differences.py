"""Find the settings in which the rows of a table differ, although no column shows them."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import Any

from harness.config.expansion.cell import Cell
from harness.config.expansion.descriptions import abbreviate
from harness.config.expansion.expand import declared_cell_ids
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.labels import lower_heading, title_settings, value_to_label
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.text import join_words

_PRETRAINING_SIZE = "data.image_size"
_EVALUATION_SIZE = "evaluate.data.image_size"
# The caption gives these for the trained rows, so a reader needs the values of the other rows, and not only the name.
_WITH_VALUES = ("model.encoder", "model.width", _PRETRAINING_SIZE, _EVALUATION_SIZE)
# the first setting of a pair needs no mention if it equals the second
USUALLY_EQUAL = {
    "schedule.bn_batch_size": "schedule.batch_size",
    _EVALUATION_SIZE: _PRETRAINING_SIZE,
    "evaluate.data.dataset": "data.dataset",
}
_OF_SEVERAL_METHODS = ("objective.tau_base", "objective.temperature")  # the rest of an objective defines its method
_IDENTIFIERS = ("kind", "seed", "recipe_version", "version", "split_id", "store", "is_toy", "method")


def describe_differences(table_spec: TableSpec) -> str:
    """Return a sentence such as `The rows also differ in encoder (Theirs: resnet18) and projector.`, or none."""
    experiment = table_spec.experiment
    differing = _find_differing(table_spec.all_cells, experiment.varied)
    if experiment.table:  # the paper's labels say how its own rows differ
        papers_ids = declared_cell_ids(experiment.table)
        papers_cells = [cell for cell in table_spec.all_cells if cell.row in papers_ids or cell.is_untrained_baseline]
        for setting in _find_differing(papers_cells, experiment.varied):
            differing.pop(setting, None)

    parts = []
    for setting, title in title_settings(experiment, differing).items():
        name = "pretraining image size" if setting == _PRETRAINING_SIZE else lower_heading(title)
        if setting not in _WITH_VALUES:
            parts.append(name)
        elif values := _list_values(setting, differing[setting], table_spec):
            parts.append(f"{name} ({values})")
    return f"The rows also differ in {join_words(sorted(parts))}." if parts else ""


def _find_differing(cells: Sequence[Cell], varied: Sequence[str]) -> dict[str, list[Cell]]:
    """Return the settings that differ, each with the cells that have it. All settings of the views count as one."""
    # within a row, a difference follows from the swept values
    first_cells = {(cell.row, cell.declared.evaluation_name): cell for cell in reversed(cells)}.values()
    settings = dict.fromkeys(_WITH_VALUES) | dict.fromkeys(name for cell in first_cells for name in cell.settings)
    differing: dict[str, list[Cell]] = {}
    for setting in settings:
        topic = ".".join(setting.split(".")[: 3 if setting.startswith(("evaluate.data", "objective.")) else 2])
        is_swept = any(f"{setting}.".startswith(f"{name}.") for name in varied)
        if (is_swept and setting not in _WITH_VALUES) or any(word in _IDENTIFIERS for word in topic.split(".")):
            continue
        groups = defaultdict[Hashable, list[Cell]](list)
        compared = cells if setting in _WITH_VALUES else first_cells
        for cell in compared:
            groups[_find_group(setting, cell)].append(cell)
        groups.pop(None, None)
        for group in groups.values():
            if len({repr(_read(setting, cell)) for cell in group}) > 1 and not _repeats_another(setting, group):
                differing.setdefault(topic, group)
    return differing


def _find_group(setting: str, cell: Cell) -> Hashable:
    """Return a value that is equal for the cells among which a setting is compared; None if the cell lacks it."""
    if setting.startswith(EVALUATION_PREFIX):
        return cell.declared.evaluation_name if cell.evaluation_config else None
    if setting in (*_WITH_VALUES, *_OF_SEVERAL_METHODS):
        return None if _read(setting, cell) is None else "all"
    if cell.pretraining is None:
        return None
    if setting.startswith("objective."):
        return cell.declared.recipe, repr(cell.pretraining.objective.method)
    return "all"


def _read(setting: str, cell: Cell) -> Any:
    """Return the value of a setting. Imported and untrained encoders have a network too."""
    encoder, width, _ = cell.encoder.architecture
    of_encoder = {"model.encoder": encoder, "model.width": width, _PRETRAINING_SIZE: cell.deviations.pretraining_size}
    return of_encoder.get(setting, cell.settings.get(setting))


def _repeats_another(setting: str, cells: Sequence[Cell]) -> bool:
    """Return whether a setting always equals another. Of the two image sizes, the one that all rows have is stated."""
    other = (USUALLY_EQUAL | {_PRETRAINING_SIZE: _EVALUATION_SIZE, _EVALUATION_SIZE: ""}).get(setting)
    return bool(other) and all(_read(setting, cell) == _read(str(other), cell) for cell in cells)


def _list_values(setting: str, cells: Sequence[Cell], table_spec: TableSpec) -> str:
    """Return a text such as `Theirs: 224; others: 32`, without the cells whose labels show the value."""
    names_by_value = defaultdict[Any, dict[str, None]](dict)
    is_complete = True
    for cell in cells:
        value = _read(setting, cell)
        swept = {setting, USUALLY_EQUAL.get(setting, setting)} & cell.declared.combination.keys()
        if any(_read(name, cell) == value for name in swept):
            is_complete = False
        else:
            labels = table_spec.find_cell(cell.declared.main_id).labels
            names_by_value[value_to_label(value)][labels.row if cell.declared.custom else labels.full] = None

    rarest_first = sorted(names_by_value.items(), key=lambda item: len(item[1]))
    parts = [f"{abbreviate(names)}: {value}" for value, names in rarest_first]
    if is_complete and len(rarest_first[-1][1]) > 1:
        parts[-1] = f"others: {rarest_first[-1][0]}"
    return "; ".join(parts)
