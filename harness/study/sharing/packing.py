"""Pack saved experiments into definitions, from which a reader of the results derives the same run keys.

A definition is JSON text: `{"files": {"experiment.yaml": "...", "files/HASH/vicreg.json": "..."}, "datasets": {}}`.
It has the experiment's YAML files, but neither code nor weights, so that it is small and safe to open. A Python file
and an imported encoder are each replaced by a description that has their hash and settings.
"""

import json
from collections.abc import Iterable
from dataclasses import asdict
from functools import partial
from pathlib import Path

from harness.config.experiment.copies import FileCopies
from harness.config.experiment.definition import ENCODER_KEYS, Experiment
from harness.config.experiment.encoders import ENCODER, read_description
from harness.config.experiment.reading import (
    read_recipe_documents,
    read_saved,
    read_saved_datasets,
)
from harness.config.experiment.writing import format_yaml, to_file_content
from harness.config.find_files import (
    EXPERIMENT_FILE,
    IMPORT_PREFIX,
    experiment_file_names,
    map_values,
    read_experiment_file,
)
from harness.config.settings.recipes import list_encoders
from harness.config.site_settings import experiments_folder
from harness.core.errors import ConfigError
from harness.core.text import print_notice
from harness.specs.pretraining_checks import ENCODER_NAMES
from harness.study.sharing.definitions import ANY_BYTES, DESCRIBERS, Definition


def pack_definitions(names: Iterable[str]) -> dict[str, str]:
    """Return the JSON definition of each saved experiment in `names`, by name."""
    definitions = {}
    for name in names:
        try:
            if saved := read_saved(name):
                definitions[name] = _pack_definition(saved)
        except ConfigError as error:
            print_notice(f"the definition of {name} is skipped (its runs are still included): {error}")
    return definitions


def _pack_definition(experiment: Experiment) -> str:
    copies = FileCopies()
    describe = partial(_describe_encoder, copies)
    # Recipes can name encoders too. Their copies, which are made next, must refer to the descriptions.
    for recipe in read_recipe_documents(experiment):
        encoders = list_encoders(recipe)
        copies.imports[str(recipe.path)] = {name: describe(key, name) for key, name in encoders.items()}
    content = map_values(copies.add_files(to_file_content(experiment)), ENCODER_KEYS, describe)

    files = {EXPERIMENT_FILE: format_yaml({"name": experiment.name} | content).encode().decode(ANY_BYTES)}
    for path, copy in copies.contents.items():
        if path.endswith(".py"):
            files |= _describe_code(experiments_folder() / experiment.name, path)
        else:
            files[path] = copy.decode(ANY_BYTES)
    return json.dumps(asdict(Definition(files, read_saved_datasets(experiment.name))))


def _describe_encoder(copies: FileCopies, key: str, encoder: str) -> str:
    """Add the description of an imported encoder to `copies`, and return its path; return other encoders unchanged.

    `encoder` is the value of a key such as `encoders` or `model.weights`. Of the import's source, only what a report
    needs is kept, and so no path of this machine.
    """
    name = encoder.removeprefix(IMPORT_PREFIX)
    is_built_in = key == ENCODER and encoder in ENCODER_NAMES  # `resnet50`, even if an import has this name
    if is_built_in or name not in experiment_file_names("imported"):
        return encoder
    described = read_description(name)
    source = {"file": described.source.get("file", "")}
    for entry in ("epoch", "labels"):  # a report from these results selects the best snapshot, and mentions labels
        if entry in described.source:
            source[entry] = described.source[entry]
    if described.run_key:  # so that the notes do not attribute the encoder to another project
        source["origin"] = "run"
    public = {"title": described.title, "source": source}
    return copies.add(f"{name}.yaml", format_yaml(read_experiment_file("imported", name).data | public).encode())


def _describe_code(folder: Path, path: str) -> dict[str, str]:
    """Return the descriptions of a Python file by their paths; it defines a method, a transform, or both."""
    descriptions = {}
    errors = []
    for suffix, describe in DESCRIBERS.items():
        try:
            descriptions[str(Path(path).with_suffix(suffix))] = json.dumps(describe(folder / path))
        except ConfigError as error:
            errors.append(error)
    if not descriptions:
        raise errors[0]
    return descriptions
