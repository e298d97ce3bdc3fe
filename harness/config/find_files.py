"""Find the files in experiments/ by their kind and name, and a user's files by their paths.

An ambiguous name, such as a folder that is named like a dataset, is an error that shows how to spell each meaning.
"""

import glob
import os
import re
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

from harness.config.site_settings import data_folder, experiments_folder, home_folder
from harness.config.yaml_document import YamlDocument, read_yaml
from harness.core.errors import PORTING_ADVICE, ConfigError
from harness.core.files import path_exists, write_user_file
from harness.core.from_dict import unknown_name_message
from harness.core.paths import definitions_root, display_path, output_root
from harness.specs.datasets import find_dataset

DEFAULT_PROFILE = "laptop"
PAPER_PROFILE = "imagenet"  # the profile that scales nothing down
# the kinds of files in experiments/, which are also the names of their folders
FileKind = Literal["recipes", "evaluations", "profiles", "tables", "views", "imported"]

_SINGULAR: dict[FileKind, str] = {
    "recipes": "recipe",
    "evaluations": "evaluation",
    "profiles": "profile",
    "tables": "table",
    "views": "augmentation preset",
    "imported": "imported encoder",
}
# the path of a YAML or Python file; `views.yaml.first` selects one view of a file
_FILE = re.compile(r"(.+\.(?:ya?ml|py))(\.first|\.second|)")
_VERSION = re.compile(r"@[0-9a-f]{8}$")  # suffix of an encoder that was imported again after its file changed
# the last parts of the keys whose values may be file paths
FILE_KEYS = ("extends", "recipe", "evaluate", "evaluation", "method", "methods", "views", "view", "augmentations")
USUAL_RECIPES = {"byol": "byol_r50_300ep", "simclr": "simclr_r50_300ep", "raft": "raft"}  # by method
# the default file for each kind of evaluation
USUAL_EVALUATIONS = {
    "linear": "linear_imagenet",
    "knn": "knn_imagenet",
    "logistic": "logistic_probe",
    "finetune": "finetune_imagenet",
    "segmentation": "segmentation_voc",
    "detection": "detection_voc",
    "depth": "depth_nyu",
}
_USUAL_FILES = {"recipes": USUAL_RECIPES, "evaluations": USUAL_EVALUATIONS}
# the files in experiments/ that check the harness against a published result, by the name that each of them states
ACCEPTANCE_FILES = {
    "accept-imagenette": "accept_imagenette/experiment.yaml",
    "accept-deepmind": "accept_deepmind.yaml",
    "accept": "accept.yaml",
}
DATASET_PREFIX = "dataset:"
IMPORT_PREFIX = "imported/"
EXPERIMENT_FILE = "experiment.yaml"  # in the folder of a saved experiment
SOURCES_FOLDER = "sources"  # in HARNESS_HOME; records the source of each dataset that `--data` created


def is_file_name(reference: object) -> bool:
    return isinstance(reference, str) and bool(_FILE.fullmatch(reference))


def short_name(reference: object) -> str:
    """Format a name or value for use in a cell id. A path is reduced to its stem."""
    file = _FILE.fullmatch(str(reference))
    text = Path(file[1]).stem + file[2] if file else str(reference)
    text = _VERSION.sub("", text)
    return re.sub(r"[^A-Za-z0-9_.+-]+", "_", text).strip("_") or "none"


def map_values(data: Any, keys: Collection[str], convert: Callable[[str, str], str], key: str = "") -> Any:
    """Apply `convert(key, text)` to each string in nested data whose dotted key ends in one of `keys`."""
    if isinstance(data, dict) and key != "labels":
        return {name: map_values(value, keys, convert, str(name)) for name, value in data.items()}
    if isinstance(data, list | tuple):
        return [map_values(value, keys, convert, key) for value in data]
    if isinstance(data, str) and key.rpartition(".")[2] in keys:
        return convert(key, data)
    return data


def map_files(data: Any, convert: Callable[[Path], object]) -> Any:
    """Apply `convert(path)` to each file path in the content of a YAML file."""

    def convert_file(_key: str, text: str) -> str:
        match = _FILE.fullmatch(text)
        if match is None:
            return text
        path, part = match.groups()
        return f"{convert(Path(path))}{part}"

    return map_values(data, FILE_KEYS, convert_file)


def locate_files(data: Any, folder: Path) -> Any:
    """Make the file paths in the content of a YAML file absolute, resolving them against `folder`."""
    return map_files(data, lambda path: os.path.abspath(folder / os.path.expanduser(path)))


def folder_for_kind(kind: FileKind) -> Path:
    """Return experiments/<kind>; for imported encoders, it is below the folder to which results are written."""
    return (output_root() if kind == "imported" else definitions_root()) / "experiments" / kind


def find_acceptance_file(name: str) -> Path:
    return definitions_root() / "experiments" / ACCEPTANCE_FILES[name]


def unnamed_encoders_folder() -> Path:
    """Return the folder in HARNESS_HOME that describes the encoders which were imported without `--as`."""
    return home_folder() / "encoders"


def _folders_to_search(kind: FileKind) -> list[Path]:
    folders = [folder_for_kind(kind)]
    if kind == "imported":
        folders.append(unnamed_encoders_folder())
    return folders


def read_experiment_file(kind: FileKind, name: str, where: str | None = None) -> YamlDocument:
    """Read experiments/<kind>/<name>.yaml, or the file with the path `name`; an error suggests an existing name.

    `where` is the file and line that contain the name, or None if the name comes from the command line.
    """
    if is_file_name(name):
        document = read_user_file(name, where)
        return replace(document, data=locate_files(_name_base(kind, document.data), document.path.parent))
    for folder in _folders_to_search(kind):
        path = folder / f"{name}.yaml"
        if path.parent == folder and path_exists(path):  # a name such as `../other` leads to another folder
            return read_yaml(path)
    problem = unknown_name_message(name, experiment_file_names(kind), _SINGULAR[kind])
    raise ConfigError(f"{where or display_path(folder_for_kind(kind))}: {problem}")


def read_user_file(name: str, where: str | None = None) -> YamlDocument:
    """Read the YAML file with the path `name` as it is written."""
    path = Path(os.path.abspath(name))
    if not os.path.isfile(path) or path.name.endswith(".py"):
        problem = "is not a YAML file" if os.path.exists(path) else "does not exist"
        place = f"{where}: " if where else ""
        raise ConfigError(f"{place}{display_path(path)} {problem}")
    document = read_yaml(path)
    if document.data.keys() & {"method_kwargs", "defaults"}:
        raise ConfigError(f"{display_path(path)} looks like a config for solo-learn or Hydra", PORTING_ADVICE)
    return document


def _name_base(kind: FileKind, data: dict[str, Any]) -> dict[str, Any]:
    """Resolve `extends: byol`, `extends: knn` and solo-learn's `method: byol` to the default built-in file."""
    key = "method" if kind == "recipes" and "extends" not in data else "extends"
    word = str(data.get(key))
    if word not in _USUAL_FILES.get(kind, {}):
        return data
    return {"extends": find_usual_file(kind, word)} | {name: value for name, value in data.items() if name != key}


def find_usual_file(kind: FileKind, word: str) -> str:
    """Return the default file for a method or a kind of evaluation. Return any other name unchanged."""
    usual = _USUAL_FILES.get(kind, {})
    if word in usual and word not in experiment_file_names(kind):
        return usual[word]
    return word


def read_with_bases(kind: FileKind, name: str, where: str | None = None) -> dict[str, YamlDocument]:
    """Return a file and its chain of `extends`, by name. The root file comes last.

    `where` is the file and line that contain the name, or None if the name comes from the command line.
    """
    document = read_experiment_file(kind, name, where)
    chain = {name: document}
    while (base := document.data.get("extends")) is not None:
        if not isinstance(base, str):
            raise document.error("extends", f"must be the name of one file in experiments/{kind}, not {base!r}")
        if base in chain:
            raise document.error("extends", f"the {_SINGULAR[kind]} '{base}' would extend itself")
        document = read_experiment_file(kind, base, document.where("extends"))
        chain[base] = document
    return chain


def profile_names() -> list[str]:
    return experiment_file_names("profiles")


def experiment_file_names(kind: FileKind) -> list[str]:
    """Return the names of all files of one kind in experiments/, such as all recipes."""
    names: set[str] = set()
    for folder in _folders_to_search(kind):
        names.update(path.stem for path in folder.glob("*.yaml"))
    return sorted(names)


def check_images_word(word: str, folder: Path, where: str) -> None:
    """Raise ConfigError if a name matches both a subfolder of `folder` and a dataset from a different source."""
    if not ((folder / word).is_dir() and find_dataset(word, data_folder())):
        return
    source, _ = recall_source(word)
    if source != os.path.realpath(folder / word):
        _refuse(word, {"the folder": f"./{word}", "the dataset": f"{DATASET_PREFIX}{word}"}, where)


def follow_project(path: str, project: str) -> str:
    """Return where a file of the user is now. `project` is what `output_root` was when the path was recorded."""
    if not (path and project):
        return path
    moved = os.path.normpath(output_root() / os.path.relpath(path, project))
    has_own_results = home_folder().is_relative_to(output_root())  # a copy of the project has left the original behind
    if _matches_files(moved) and (has_own_results or not _matches_files(path)):
        return moved
    return path


def _matches_files(path: str) -> bool:
    """Return whether a path exists, or is a pattern that matches files."""
    return os.path.exists(path) or bool(glob.glob(path))


def remember_source(dataset: str, path: str, listing: str) -> None:
    """Record the path of a dataset's source images, and the hash of their file listing."""
    remedy = "set HARNESS_HOME to a writable folder"
    content = os.fsencode(f"{path}\0{listing}\0{output_root()}")
    write_user_file(home_folder() / SOURCES_FOLDER / dataset, content, remedy)


def recall_source(dataset: str) -> tuple[str, str]:
    """Return the recorded source path and listing hash of a dataset, or empty strings if they are unknown."""
    file = home_folder() / SOURCES_FOLDER / dataset
    content = file.read_bytes() if file.is_file() else b""
    path, _, rest = os.fsdecode(content).partition("\0")
    listing, _, project = rest.partition("\0")
    return follow_project(path, project), listing


def check_encoder_word(word: str, folder: Path, where: str) -> None:
    """Raise ConfigError if a name is ambiguous between a file, an imported encoder and a saved experiment."""
    if "/" in word or not word:
        return
    meanings = {}
    if os.path.exists(folder / word):
        meanings["the file or folder"] = f"./{word}"
    if os.path.exists(folder_for_kind("imported") / f"{word}.yaml"):
        meanings["the imported encoder"] = f"{IMPORT_PREFIX}{word}"
    if os.path.exists(experiments_folder() / word / EXPERIMENT_FILE):
        meanings["a cell of the experiment"] = f"{word}:CELL"
    if len(meanings) > 1:
        _refuse(word, meanings, where)


def _refuse(word: str, meanings: dict[str, str], where: str) -> None:
    spellings = ", or ".join(f"{spelling} for {meaning}" for meaning, spelling in meanings.items())
    raise ConfigError(f"{where}: '{word}' is ambiguous", f"write {spellings}")
