"""Unpack a definition, in the format that definitions.py describes. It may come from anyone, and is not trusted."""

import json
import os
import re
from functools import partial
from pathlib import Path
from typing import Any

from harness.config.experiment.definition import Experiment
from harness.config.experiment.reading import read_exported
from harness.config.find_files import EXPERIMENT_FILE, IMPORT_PREFIX, map_values, read_experiment_file
from harness.core.errors import ConfigError
from harness.core.files import write_user_file
from harness.core.from_dict import from_dict
from harness.specs.datasets import CUSTOM_NAME_PATTERN, DatasetFacts, is_public
from harness.study.sharing.definitions import ANY_BYTES, DESCRIBERS, Definition

# The harness may open the value of a key that ends in one of these words, so a file named there must be part of the
# definition. tests/security/test_foreign_definitions.py compares this list with the keys that the readers open.
KEYS_THAT_NAME_FILES = (
    *("table", "extends", "recipe", "evaluate", "evaluation"),  # YAML files with settings
    *("method", "methods"),  # recipes or Python files
    *("views", "view", "augmentations"),  # YAML or Python files
    *("encoder", "encoders", "weights", "imported"),
    *("arch", "backbone", "model", "name"),  # synonyms of `encoder`; the last one ends `backbone.name`
)
# accepts files/1f0c9a7b3d5e2c44/mine.yaml; refuses ../mine.yaml, /etc/mine.yaml and any Python file
_COPY_PATH = re.compile(r"files/[0-9a-f]{16}/[^/\0]{1,200}\.(json|transform|ya?ml)")
# the values that `is_file_name` would take for a YAML or Python file, and some more
_NAMED_FILE = re.compile(r"(.+\.(?:ya?ml|py))(\.[^.]*)?")  # a views file may have a suffix such as `.first`


def unpack_definition(name: str, text: str, folder: Path) -> tuple[Experiment, dict[str, DatasetFacts]]:
    """Write the files of a definition to an empty folder, and return its experiment and its custom datasets.

    The definition cannot write or refer to files outside the folder, and no code is run.
    """
    try:
        definition = from_dict(Definition, json.loads(text))
        _write_files(definition, folder)
        experiment = read_exported(folder)
        if experiment.name != name:
            raise ValueError(f"its experiment has the name {experiment.name}")
        for dataset, facts in definition.datasets.items():
            if not CUSTOM_NAME_PATTERN.fullmatch(dataset) or facts.train_images < 1:
                raise ValueError(f"{dataset} is not a valid dataset")
    except (ConfigError, ValueError, RecursionError) as error:
        raise ConfigError(f"the definition of '{name}' is damaged ({error})", "export the results again") from None
    datasets = {name: facts for name, facts in definition.datasets.items() if facts.is_custom and not is_public(name)}
    return experiment, datasets


def _write_files(definition: Definition, folder: Path) -> None:
    """Write the files of a definition; raise ValueError if a path or a reference points outside the folder."""
    for path, content in definition.files.items():
        if path != EXPERIMENT_FILE and not _COPY_PATH.fullmatch(path):
            raise ValueError(f"{path} is not an allowed path")
        file = folder / path
        write_user_file(file, content.encode(ANY_BYTES), "set TMPDIR to a writable folder")
        map_values(_read_back(file), KEYS_THAT_NAME_FILES, partial(_require_inside, definition, folder))


def _read_back(file: Path) -> Any:
    """Return the content of an unpacked file as its later reader sees it; the paths in YAML files become absolute."""
    if describe := DESCRIBERS.get(file.suffix):
        return describe(file.with_suffix(".py"))  # there is no such file, so the reader uses the description beside it
    return read_experiment_file("tables", str(file)).data  # given a path, it reads a YAML file of any kind


def _require_inside(definition: Definition, folder: Path, _key: str, value: str) -> str:
    """Return a value unchanged; raise ValueError if it names a file that the definition does not contain."""
    named = _NAMED_FILE.fullmatch(value.removeprefix(IMPORT_PREFIX))
    if named is None:
        return value
    path = Path(os.path.relpath(folder / named[1], folder))
    # a Python file is there only as its description
    candidates = [path.with_suffix(suffix) for suffix in DESCRIBERS] if named[1].endswith(".py") else [path]
    if not any(str(file) in definition.files and _COPY_PATH.fullmatch(str(file)) for file in candidates):
        raise ValueError(f"it refers to the external file {Path(named[1]).name}")
    return value
