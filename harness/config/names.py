"""Refuse a word that could mean two things, and give a spelling for each."""

from __future__ import annotations

import os
from pathlib import Path

from harness.config.experiment_files import folder_for_kind
from harness.config.site_settings import data_folder, experiments_folder, home_folder
from harness.core.errors import ConfigError
from harness.core.files import write_user_file
from harness.specs.datasets import DATASETS, register_custom_datasets

DATASET_PREFIX = "dataset:"
IMPORT_PREFIX = "imported/"
EXPERIMENT_FILE = "experiment.yaml"  # in the folder of a saved experiment
SOURCES_FOLDER = "sources"  # in HARNESS_HOME; for each dataset that `--data` has made, a file with its folder's path


def check_images_word(word: str, folder: Path, where: str) -> None:
    """Raise ConfigError if a word names a folder inside `folder`, and a dataset that was not made from it."""
    if not (folder / word).is_dir():
        return
    register_custom_datasets(data_folder())
    if word not in DATASETS:
        return
    source = home_folder() / SOURCES_FOLDER / word
    if not (source.is_file() and source.read_bytes() == os.fsencode((folder / word).resolve())):
        _refuse(word, {"the folder": f"./{word}", "the dataset": f"{DATASET_PREFIX}{word}"}, where)


def remember_source(dataset: str, folder: Path) -> None:
    """Note that a dataset is the copy of a folder, so that their common name means the folder."""
    remedy = "set HARNESS_HOME to a writable folder"
    write_user_file(home_folder() / SOURCES_FOLDER / dataset, os.fsencode(folder.resolve()), remedy)


def check_encoder_word(word: str, folder: Path, where: str) -> None:
    """Raise ConfigError if a word names several of a file in `folder`, a named import and a saved experiment."""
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
    raise ConfigError(f"{where}: '{word}' has more than one meaning", f"write {spellings}")
