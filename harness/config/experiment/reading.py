"""Load the experiments that are not built in: a user's file, a saved experiment, or an exported one."""

import json
import os
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from harness.config.experiment.built_in import read_table
from harness.config.experiment.checks import check_experiment
from harness.config.experiment.copies import hash_experiment
from harness.config.experiment.definition import (
    CUSTOM_DATA_EVALUATION,
    DATASET_KEYS,
    DEFAULT_RECIPE,
    ENCODER_KEYS,
    NO_EVALUATION,
    CellEntry,
    Experiment,
    find_recipe,
)
from harness.config.experiment.file_keys import merge_keys
from harness.config.experiment.origin import OriginKind
from harness.config.experiment.valid_names import NAME_PATTERN, check_experiment_name
from harness.config.find_files import (
    DEFAULT_PROFILE,
    EXPERIMENT_FILE,
    check_encoder_word,
    check_images_word,
    is_file_name,
    map_values,
    read_experiment_file,
    read_with_bases,
)
from harness.config.find_methods import resolve_short_names
from harness.config.place import list_places
from harness.config.settings.full_names import NameResolver
from harness.config.settings.scope import Scope
from harness.config.site_settings import experiments_folder
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.core.files import read_file, shared_path_exists
from harness.core.from_dict import from_dict
from harness.core.paths import display_path
from harness.specs.datasets import DatasetFacts, remember_datasets
from harness.specs.pretraining_checks import ENCODER_NAMES

DATASETS_FILE = "datasets.json"  # in the folder of a saved experiment, the properties of its custom datasets


def describe_scope(experiments: Iterable[Experiment]) -> Scope:
    """Return the recipes, methods and evaluations against which setting names are resolved."""
    recipes = {}
    evaluations: dict[str, str] = {}
    overrides: list[tuple[str, Any]] = []
    for experiment in experiments:
        entries = [*experiment.cells, *(CellEntry(id="", method=method) for method in experiment.trained_methods)]
        for entry in entries:
            recipe = entry.recipe or experiment.recipe or DEFAULT_RECIPE
            recipes[find_recipe(entry.method or recipe)] = experiment.where(
                "recipe" if experiment.recipe else "methods"
            )
            overrides += [*entry.set.items(), *entry.grid.items()]
        named = [*experiment.evaluations, *(entry.evaluation for entry in entries if entry.evaluation)]
        if (experiment.named_dataset or experiment.only_evaluates) and "evaluate" not in experiment.origin.places:
            named.append(CUSTOM_DATA_EVALUATION)
        evaluations |= {name: experiment.where("evaluate") for name in named if name != NO_EVALUATION}
        overrides += [*experiment.set.items(), *experiment.grid.items(), *experiment.paired.items()]
    return Scope(recipes, evaluations, overrides)


def read_experiment(path: Path, extending: Collection[Path] = (), *, is_saved: bool = False) -> Experiment:
    """Read the file of an experiment. `extending` is the chain of files that extend it, used to detect cycles."""
    document = read_experiment_file("tables", str(path))
    data = dict(document.data)
    parent = data.pop("extends", None)
    if parent is None:
        base = Experiment()
    elif not is_file_name(parent):
        base = read_table(str(parent).removeprefix("table"), document.where("extends"))
    elif Path(parent) in extending:
        raise document.error("extends", "the experiment would extend itself")
    else:
        base = read_experiment(Path(parent), [*extending, document.path])
        base = base.with_display(caption="")  # like the name, it describes only that file

    data = resolve_short_names(data, document.path.parent)
    places = list_places(document)
    resolver = NameResolver(describe_scope([merge_keys(base, data, places)]), places)
    data = resolver.resolve_experiment(data, base.varied)

    is_saved = is_saved or path.parent.parent == experiments_folder()
    if not is_saved:  # a saved experiment already refers to encoders and datasets by name
        data = map_values(data, (*ENCODER_KEYS, *DATASET_KEYS), partial(locate_input, document))
    experiment = merge_keys(replace(base, name=""), data, resolver.places)
    experiment = experiment.with_origin(words=base.origin.words | resolver.words)
    check_experiment(experiment)
    if experiment.name:
        check_experiment_name(experiment)
    if is_saved:
        return experiment
    return experiment.with_origin(kind="file", files=(*base.origin.files, str(document.path)))


def locate_input(document: YamlDocument, key: str, word: str) -> str:
    """Return an unambiguous path if `word` is a file or folder next to the YAML file, and otherwise `word`."""
    file = document.path.parent / word
    if not (word and os.path.exists(file)) or (key.endswith("encoder") and word in ENCODER_NAMES):
        return word
    full_keys = [name for name in document.lines if name.endswith(key)]
    where = document.where(full_keys[0] if full_keys else "")
    if key in DATASET_KEYS:
        check_images_word(word, document.path.parent, where)
    else:
        check_encoder_word(word, document.path.parent, where)
    spelled = display_path(file)
    is_clear = "/" in spelled or ("." in spelled and file.is_file())
    return spelled if is_clear else f"./{spelled}"


def read_recipe_documents(experiment: Experiment) -> Iterator[YamlDocument]:
    """Yield the user's recipes that an experiment names, and the user's recipes that they extend."""
    for file in experiment.recipe_files:
        where = experiment.where("methods" if file in experiment.methods else "recipe")
        for name, document in read_with_bases("recipes", file, where).items():
            if is_file_name(name):
                yield document


def find_experiment(name: str) -> Experiment:
    """Return a saved experiment or a built-in table, by name or id."""
    return read_saved(name) or read_saved(f"table{name}") or read_table(name.removeprefix("table"))


def find_saved_file(name: str) -> Path | None:
    """Return the file that defines a saved experiment; None if there is no such experiment."""
    file = experiments_folder() / name / EXPERIMENT_FILE
    return file if shared_path_exists(file.parent) and shared_path_exists(file) else None


def read_saved(name: str) -> Experiment | None:
    """Return the experiment saved under a name, or None."""
    if not (NAME_PATTERN.fullmatch(name) and (file := find_saved_file(name))):
        return None
    remember_datasets(read_saved_datasets(name))
    try:
        return read_folder(file.parent)
    except ConfigError as error:
        remedy = f"correct that file, or repeat the command that created {name} with --replace"
        raise ConfigError(str(error), remedy) from None


def read_folder(folder: Path) -> Experiment:
    """Return the experiment whose files have been written to a folder, which gives it the name."""
    experiment = read_experiment(folder / EXPERIMENT_FILE, is_saved=True)
    experiment = _mark_as_saved(replace(experiment, name=folder.name), "saved")
    return experiment.with_origin(words={}, digest=hash_experiment(experiment))


def read_exported(folder: Path) -> Experiment:
    """Return the experiment of a results file or of MLflow, after its files have been unpacked into a folder."""
    return _mark_as_saved(read_experiment(folder / EXPERIMENT_FILE), "exported")


def _mark_as_saved(experiment: Experiment, kind: OriginKind) -> Experiment:
    """Record the origin. A saved experiment has one profile, even if the user has deleted that line of its file."""
    profile = "" if experiment.values == "recipe" else experiment.profile or DEFAULT_PROFILE
    return replace(experiment, profile=profile).with_origin(kind=kind, new_options=(), files=())


def read_saved_datasets(name: str) -> dict[str, DatasetFacts]:
    """Return the properties of the custom datasets with which an experiment was saved."""
    file = experiments_folder() / name / DATASETS_FILE
    if not shared_path_exists(file):
        return {}
    try:
        return from_dict(dict[str, DatasetFacts], json.loads(read_file(file)))
    except ValueError as error:
        raise ConfigError(f"{display_path(file)} is damaged ({error})", "delete it") from None


def saved_names() -> list[str]:
    return sorted(path.parent.name for path in experiments_folder().glob(f"*/{EXPERIMENT_FILE}"))
