"""Check the names of datasets, and look up what a name means; no reader is imported, so this is fast."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable

from harness.core.errors import DataError
from harness.specs.datasets import DATASETS, STAND_IN_SUFFIX, DatasetFacts

CUSTOM_NAME_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}")


def check_custom_name(name: str) -> None:
    """Raise DataError if a custom dataset cannot have this name."""
    if not CUSTOM_NAME_PATTERN.fullmatch(name):
        raise DataError(f"a dataset cannot be named {name!r}; use up to 100 letters, digits, dashes, dots and _")
    if name.endswith(STAND_IN_SUFFIX) or (name in DATASETS and not DATASETS[name].is_custom):
        raise DataError(
            f"{name} is the name of a public dataset", "choose another name for your own images, or use --source FOLDER"
        )


def full_dataset_name(name: str, stand_in: bool = False, longest_side: int | None = None) -> str:
    """Return a dataset's name with the suffixes for a stand-in and for a limited image size.

    Raises DataError if the dataset does not exist.
    """
    if longest_side is not None and not name.endswith(f"-{longest_side}px"):
        name += f"-{longest_side}px"
    if stand_in and not name.endswith(STAND_IN_SUFFIX):
        name += STAND_IN_SUFFIX
    dataset_facts(name)
    return name


def dataset_facts(name: str) -> DatasetFacts:
    """Return a dataset's properties, such as its number of classes; raise DataError if the dataset does not exist."""
    if name not in DATASETS:
        problem = f"unknown dataset '{name}'"
        near = difflib.get_close_matches(name, DATASETS, n=1)
        if near:
            problem += f"; did you mean '{near[0]}'?"
        remedy = "`harness prepare` lists the datasets, and --imagefolder or --parquet adds your own"
        raise DataError(f"{problem} ({remedy})")
    return DATASETS[name]


def is_generated(name: str) -> bool:
    """Return whether a dataset can be prepared without original files, like scikit-learn's digits and all stand-ins."""
    return name.endswith(STAND_IN_SUFFIX) or name == "digits"


def is_downloadable(name: str) -> bool:
    """Return whether `--download` has an address for a dataset; of the public ones, only ImageNet needs an account."""
    is_public = name in DATASETS and not (DATASETS[name].is_custom or is_generated(name))
    return is_public and name.partition("-")[0] not in ("imagenet", "imagenet100")


def command_to_prepare(name: str) -> str:
    """Return the command that prepares a dataset, in backticks."""
    return list_commands_to_prepare([name])[0]


def list_commands_to_prepare(names: Iterable[str]) -> list[str]:
    """Return the commands that prepare datasets, in backticks; all that can be downloaded share the last one."""
    arguments, downloads = [], []
    for name in names:
        if is_downloadable(name):
            downloads.append(name)
        elif is_generated(name):
            arguments.append(name)
        elif name in DATASETS and DATASETS[name].is_custom:
            arguments.append(f"{name} --imagefolder FOLDER")
        else:
            arguments.append(f"{name} --source FOLDER")
    if downloads:
        arguments.append(f"{' '.join(downloads)} --download")
    return [f"`harness prepare {words}`" for words in arguments]
