"""Give methods, rows, settings, values and datasets the names that tables and captions show."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from harness.config.experiment.cells import DeclaredCell
from harness.config.experiment.definition import Experiment
from harness.config.experiment.encoders import read_description
from harness.config.find_files import is_file_name, short_name
from harness.config.settings.names import EVALUATION_PREFIX
from harness.core.text import join_words
from harness.specs.datasets import find_reader, list_public_datasets, original_facts
from harness.specs.pretraining import ObjectiveSpec

SettingLabel = bool | int | float | str | None
METHOD_COLUMN = "method"  # the column that names recipes, custom methods and imported encoders
UNTRAINED_TITLE = "Untrained encoder"
# the methods of the recipes, by the first word of a recipe's name
METHOD_TITLES = {"byol": "BYOL", "simclr": "SimCLR", "raft": "BYOL in RAFT's setup", "supervised": "Supervised"}
# display names of methods, by file name
FILE_TITLES = {
    "barlow_twins": "Barlow Twins",
    "dino": "DINO",
    "lejepa": "LeJEPA",
    "moco": "MoCo",
    "raft": "RAFT",
    "simsiam": "SimSiam",
    "vicreg": "VICReg",
}
_SCALE_WORD = re.compile(r"r\d+|\d+ep")  # the network or epochs part of a recipe name
# the settings whose names do not read well as words
_SETTING_TITLES = {
    "objective.tau_base": "τ_base",
    "objective.beta": "β",
    "objective.cross_model": "Cross-model weight",
    "objective.name": "Objective",
    "objective.scaled": "Loss scaling",
    "objective.target": "Target network",
    "data.views": "Augmentations",
    "optimizer.base_lr": "Base learning rate",
    "optimizer.name": "Optimizer",
    "schedule.batch_size": "Batch size",
    "schedule.warmup_epochs": "Warm-up epochs",
    "model.norm": "Normalization",
}


def title_settings(experiment: Experiment, settings: Iterable[str]) -> dict[str, str]:
    """Return a heading for each setting; settings whose headings would be equal keep their full names."""
    derived = {}
    for setting in settings:
        words = setting.rpartition(".")[2].replace("_", " ")
        if setting.startswith(EVALUATION_PREFIX):
            words = f"evaluation {words}"
        derived[setting] = _SETTING_TITLES.get(setting, words[:1].upper() + words[1:])
    uses = Counter(derived.values())
    titles = {}
    for setting, title in derived.items():
        titles[setting] = experiment.display.labels.get(setting, title if uses[title] == 1 else setting)
    return titles


def join_titles(experiment: Experiment, settings: Iterable[str]) -> str:
    """Return the headings of settings as words inside a sentence: `batch size and τ_base`."""
    return join_words(map(lower_heading, title_settings(experiment, settings).values()))


def title_dataset(name: str) -> str:
    """Return a dataset's display name. Resized versions, toy data and custom datasets keep their plain names."""
    is_real = name in list_public_datasets() and not original_facts(name).is_toy
    return find_reader(name).TITLE if is_real else name


def title_method(objective: ObjectiveSpec) -> str:
    """Return the name of the method that a run trains, whatever an experiment calls the run's row."""
    if objective.method:
        return FILE_TITLES.get(objective.method.name, objective.method.name)
    if objective.name == "supervised":
        return METHOD_TITLES["supervised"]
    if objective.name == "align":
        return "RAFT" if (objective.cross_model or 0) < 0 else "BYOL variant"
    if objective.beta == 0:
        return "BYOL" if objective.predictor and objective.target == "ema" else "BYOL variant"
    is_simclr = objective.beta == 1 and objective.target == "online" and not objective.predictor
    return "SimCLR" if is_simclr else "SimCLR variant"


def title_row(experiment: Experiment, cell: DeclaredCell) -> str:
    """Return a cell's display name without its swept values, such as `BYOL, optimal predictor`."""
    method, *words = cell.row.split("_")
    derived = FILE_TITLES.get(cell.row, cell.row.replace("_", " "))
    if cell.custom:
        derived = cell.custom.title
    elif cell.imported and cell.row == short_name(cell.imported):
        derived = read_description(cell.imported).title
    elif method in METHOD_TITLES and cell.row not in FILE_TITLES and (cell.row == cell.recipe or not words):
        variant = " ".join(word for word in words if not _SCALE_WORD.fullmatch(word))
        derived = ", ".join(filter(None, (METHOD_TITLES[method], variant)))
    return experiment.display.labels.get(cell.row, derived)


def name_value(setting: str, value: Any) -> str:
    """Return the name that labels a value of only one setting, such as `data.views:byol`."""
    return f"{setting}:{value_to_label(value)}"


def describe_values(values: Mapping[str, Any]) -> str:
    """Return headings with their values as words inside a sentence: `base learning rate 0.2, no predictor`."""
    parts = []
    for heading, value in values.items():
        title = lower_heading(heading)
        if value is None or value is False:
            parts.append(f"no {title}")
        elif value is True:
            parts.append(title)
        else:
            parts.append(f"{title} {value}")
    return ", ".join(parts)


def is_latex(text: str) -> bool:
    """Return whether a label or caption contains LaTeX math or commands. `50 % of τ` is plain text."""
    return "$" in text or "\\" in text


def lower_heading(heading: str) -> str:
    """Return a heading as it is written inside a sentence; abbreviations keep their capitals."""
    return heading[0].lower() + heading[1:] if heading[1:2].islower() else heading


def value_to_label(value: Any) -> SettingLabel:
    """Return the value of a setting as a table or caption shows it."""
    if isinstance(value, float):
        return _round_for_label(value)
    if value is None or isinstance(value, bool | int | str):
        return short_name(value) if is_file_name(value) else value
    if isinstance(value, Mapping):
        return spell_value(value)
    return str([_round_for_label(item) if isinstance(item, float) else item for item in value])


def spell_value(value: Any) -> str:
    """Return the value of a setting as one would write it on the command line."""
    if isinstance(value, list | tuple):
        return f"[{','.join(map(spell_value, value))}]"
    if isinstance(value, float):
        return f"{_round_for_label(value):.12g}"
    if isinstance(value, str):
        return Path(value).name if is_file_name(value) else value
    return json.dumps(value)


def _round_for_label(value: float) -> float:
    """Round a computed value such as 10 / 3 to four digits. Keep a value that looks hand-written.

    A value near 1, such as a decay rate, keeps as many digits as its distance from 1 needs.
    """
    exact = float(f"{value:.12g}")  # without the rounding errors of the conversion
    if exact == float(f"{value:.8g}"):
        return exact
    for digits in range(4, 12):
        shorter = float(f"{value:.{digits}g}")
        if abs(shorter - value) <= 0.005 * abs(1 - value):
            return shorter
    return exact
