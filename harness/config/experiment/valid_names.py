"""Decide which names a user may give to an experiment."""

import re

from harness.config.experiment.built_in import table_ids
from harness.config.experiment.definition import (
    FINAL_SUFFIX,
    Experiment,
    is_final_name,
)
from harness.config.find_files import (
    experiment_file_names,
    is_file_name,
)
from harness.config.find_methods import list_methods

MAX_NAME_LENGTH = 100
NAME_PATTERN = re.compile(rf"[A-Za-z0-9][A-Za-z0-9_.+-]{{0,{MAX_NAME_LENGTH - 1}}}")


def check_experiment_name(experiment: Experiment) -> None:
    """Raise ConfigError if a custom experiment's name is not a valid folder name, or shadows another target."""
    name = experiment.name
    if is_final_name(name):
        raise experiment.error(
            "name", f"only the final table of a search or sweep ends in {FINAL_SUFFIX}; choose another name"
        )
    if not is_valid_name(name):
        raise experiment.error("name", f"'{name}' must be a short word of letters, digits and _ . + -")
    if is_reserved_name(name) and not (experiment.table and name.startswith(f"table{experiment.table}-")):
        raise experiment.error(
            "name", f"'{name}' is the name of a table, figure, method or recipe; choose another name"
        )


def is_valid_name(name: str) -> bool:
    return bool(NAME_PATTERN.fullmatch(name)) and not is_file_name(name)


def is_reserved_name(name: str) -> bool:
    if name in list_methods() or name.isdigit() or name.partition("-")[0] in table_ids():
        return True
    reserved = ("all", "results", "findings", *experiment_file_names("recipes"))
    return name.startswith(("table", "figure")) or name in reserved
