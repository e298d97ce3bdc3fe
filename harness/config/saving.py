"""Save an experiment with copies of its files. A name refers to the definition that was last run under it.

Results are stored by run key, so replacing a definition loses no results.
"""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from harness.config.default_names import WRITE_REMEDY, hold_name, write_owner
from harness.config.expanded_table import ExpandedTable
from harness.config.experiment import (
    DATASETS_FILE,
    DISPLAY_KEYS,
    Experiment,
    Imports,
    find_saved_file,
    format_yaml,
    name_best,
    read_experiment,
    read_saved,
)
from harness.config.names import EXPERIMENT_FILE, locate_files, map_files, profile_names, read_user_file
from harness.config.setting_files import map_encoders
from harness.config.site_settings import experiments_folder
from harness.core.custom_code import hash_code, is_saved_copy, read_code
from harness.core.errors import ConfigError
from harness.core.files import read_file, shared_path_exists, write_user_file
from harness.core.from_dict import from_dict
from harness.core.paths import display_path
from harness.core.text import join_words, print_notice
from harness.specs.datasets import dataset_facts

REPORT_FOLDER = "report"  # used instead of the profile's name if the runs do not depend on the profile
ORIGINALS_FILE = "originals.json"  # in the folder of a saved experiment
SAVED_FILE = "saved.json"  # in the same folder; maps the hash of the definition to the time when it was saved
_WORDING_KEYS = {"labels", "caption", "legend", "notes", "test", *DISPLAY_KEYS}  # they change no run
# `report` saves these options, but not `--test`, so that looking at all test results once does not reveal them for good
_REPORT_KEYS = ("caption", "baseline", "differences", "plus_minus", "matrix", "wide")
_TEXT_OPTIONS = ("--label", "--caption")


@dataclass(frozen=True)
class Original:
    """A user's file at the time of saving: the path of its copy in the experiment's folder, and its hash."""

    copy: str
    digest: str


class FileCopies:
    """Copies of the files that experiments refer to.

    The path of a copy contains a hash of its content or code, so experiments are equal only if their files are equal.

    Attributes:
        contents: the content of each copy, by its relative path.
        originals: the user's original files, by absolute path.
        imports: the names of imported encoders, which replace file and model references in the copied recipes.

    """

    def __init__(self, imports: Imports | None = None) -> None:
        self.imports = imports or {}
        self.contents: dict[str, bytes] = {}
        self.originals: dict[str, Original] = {}

    def add_files(self, data: Any, root: str = "", inside: Sequence[Path] = ()) -> Any:
        """Copy the files that `data` refers to, and return `data` with the new paths, prefixed by `root`."""

        def copy(path: Path) -> str:
            if path in inside:
                raise ConfigError(f"{display_path(path)}: would extend itself")
            if path.suffix == ".py":
                content = read_code(path, display_path(path))
            else:
                # the kind of the file is unknown here, and `extends: byol` has another meaning in a views file
                located = locate_files(read_user_file(str(path)).data, path.parent)
                if names := self.imports.get(str(path)):
                    located = map_encoders(located, lambda _setting, word: names.get(word, word))
                content = format_yaml(self.add_files(located, "../../", [*inside, path])).encode()
            name = self.add(path.name, content)
            if is_saved_copy(path):
                self.originals |= _read_originals(path.parents[2], name)
            else:
                self.originals[str(path)] = Original(name, _hash_file(path))
            return root + name

        return map_files(data, copy)

    def add(self, name: str, content: bytes) -> str:
        digest = hash_code(content) if name.endswith(".py") else hashlib.sha256(content).hexdigest()
        path = f"files/{digest[:16]}/{name}"
        self.contents[path] = content
        return path

    def write(self, folder: Path) -> None:
        for name, content in self.contents.items():
            _write_if_changed(folder / name, content)
        originals = {path: asdict(original) for path, original in self.originals.items()}
        _write_if_changed(folder / ORIGINALS_FILE, json.dumps(originals, indent=1).encode())

    def refer_to_copies(self, experiment: Experiment, folder: Path) -> Experiment:
        """Return an experiment that refers to the copies in `folder`, and no longer depends on the originals."""
        self.imports = self.imports | experiment.origin.imports
        return experiment.map_keys(lambda keys: self.add_files(keys, f"{folder}/")).with_origin(files=(), imports={})


def experiment_folder(experiment: Experiment, variant: str) -> Path:
    """Return a custom experiment's output folder. `variant` is a profile, optionally with a suffix: `-from-FILE`."""
    ignores_profile = experiment.values == "recipe" and variant in profile_names()
    return experiments_folder() / experiment.name / (REPORT_FOLDER if ignores_profile else variant)


def list_changes(experiment: Experiment) -> list[str] | None:
    """Return the keys in which an experiment differs from its saved definition, or None if it was never saved."""
    file = find_saved_file(experiment.name)
    if file is None:
        return None
    now = FileCopies(experiment.origin.imports).add_files(experiment.to_dict())
    try:
        # the user may have spelled out defaults, or copied the folder
        before = FileCopies().add_files(replace(read_experiment(file), name=experiment.name).to_dict())
    except ConfigError:  # a damaged definition is replaced like any other
        return list(now)
    return [key for key in now | before if now.get(key) != before.get(key)]


def read_saving_time(name: str) -> float | None:
    """Return the Unix time at which an experiment's current definition was saved.

    Return None if there is no definition, or if it was edited by hand.
    """
    folder = experiments_folder() / name
    try:
        times = from_dict(dict[str, float], json.loads(read_file(folder / SAVED_FILE)))
        return times.get(_hash_file(folder / EXPERIMENT_FILE))
    except (FileNotFoundError, RecursionError, ValueError):
        return None


def is_superseded(experiment: Experiment) -> bool:
    """Return whether the definition saved under an experiment's name has different runs."""
    changes = list_changes(experiment) or []
    return any(key not in _WORDING_KEYS for key in changes)


def list_own_texts(experiment: Experiment) -> list[str]:
    """Return the trusted labels, legend and caption: from options, or from the locally saved experiment.

    Other text is untrusted, because it may come from a results file, from MLflow, or from a file that was never run.
    """
    texts = {key: text for key, text in experiment.display.texts.items() if text}
    saved: Collection[str] = ()
    if texts and (file := find_saved_file(experiment.name)):
        with suppress(ConfigError):  # trust nothing in a damaged definition
            saved = read_experiment(file).display.texts.values()
    return [text for key, text in texts.items() if text in saved or experiment.origin.places.get(key) in _TEXT_OPTIONS]


def describe_saving(experiment: Experiment) -> str:
    """Describe whether saving creates, changes or continues an experiment."""
    changes = list_changes(experiment)
    if changes is not None:
        return f"replaces its saved {join_words(changes)}" if changes else "continued"
    short = experiment.origin.short_name
    return "new" if short in ("", experiment.name) else f"new; {short} was used for other options"


def save_experiment(experiment: Experiment, expansion: ExpandedTable) -> Path | None:
    """Save an experiment's definition, copies of its files, and the properties of its custom datasets.

    Return the backup of the previous definition, or None if no definition was replaced.
    """
    folder = experiments_folder() / experiment.name
    copies = FileCopies(experiment.origin.imports)
    definition = format_yaml(copies.add_files(experiment.to_dict())).encode()
    with hold_name(experiment.name):
        earlier = _keep_earlier_definition(folder) if list_changes(experiment) else None
        if experiment.search and is_superseded(experiment):
            _withdraw_winners(experiments_folder() / name_best(experiment.name))
        copies.originals |= _list_own_files(experiment)
        if experiment.origin.command:  # otherwise, the saved definition is only being updated
            write_owner(experiment)
        copies.write(folder)
        _write_datasets(folder, expansion)
        _write_definition(folder, definition)
    return earlier


def save_display_options(experiment: Experiment, expansion: ExpandedTable) -> list[str]:
    """Add the labels, caption and layout from a command's options to the saved experiment; return the changed keys.

    Nothing is saved if no experiment with the same cells has been saved under this name. Text from a file is never
    saved here, because saving makes its LaTeX trusted.
    """
    options = {key for key, place in experiment.origin.places.items() if place.startswith("--")}
    if options.isdisjoint(("labels", *_REPORT_KEYS)):
        return []
    saved = read_saved(experiment.name)
    if saved is None or is_superseded(replace(experiment, seeds=saved.seeds)):
        return []
    display = experiment.display
    labels = {name: text for name, text in saved.display.labels.items() if f"labels.{name}" not in options}
    labels |= {name: text for name, text in display.labels.items() if f"labels.{name}" in options}
    updated = saved.with_display(
        labels=labels, **{key: getattr(display, key) for key in _REPORT_KEYS if key in options}
    )
    changes = list_changes(updated) or []
    if changes:
        save_experiment(updated, expansion)
    return changes


def list_saved_files(folder: Path) -> list[Path]:
    """Return the files that saving an experiment may have written, relative to its folder; others are the user's."""
    copies = folder.glob(f"files/{16 * '[0-9a-f]'}/*")
    earlier = [file for file in folder.glob("earlier-*.yaml") if file.stem.removeprefix("earlier-").isdecimal()]
    names = (EXPERIMENT_FILE, SAVED_FILE, ORIGINALS_FILE, DATASETS_FILE)
    return [*map(Path, names), *(file.relative_to(folder) for file in (*earlier, *copies))]


def _write_definition(folder: Path, definition: bytes) -> None:
    """Write a changed definition with a timestamp. The file's mtime would not survive copying the folder."""
    if _has_content(folder / EXPERIMENT_FILE, definition):
        return
    times = {hashlib.sha256(definition).hexdigest(): time.time()}
    write_user_file(folder / SAVED_FILE, json.dumps(times).encode(), WRITE_REMEDY)
    write_user_file(folder / EXPERIMENT_FILE, definition, WRITE_REMEDY)


def _keep_earlier_definition(folder: Path) -> Path:
    """Back up the definition in the same folder, so that its relative paths stay valid for `harness run`."""
    number = 1
    while shared_path_exists(folder / f"earlier-{number}.yaml"):
        number += 1
    file = folder / f"earlier-{number}.yaml"
    write_user_file(file, read_file(folder / EXPERIMENT_FILE), WRITE_REMEDY)
    return file


def _withdraw_winners(folder: Path) -> None:
    """Retire the experiment that tests a search's best trials, until the changed search has finished."""
    if shared_path_exists(folder / EXPERIMENT_FILE):
        _keep_earlier_definition(folder)
        (folder / EXPERIMENT_FILE).unlink()


def _list_own_files(experiment: Experiment) -> dict[str, Original]:
    """Return the user's files that declare an experiment, or that declared it when it was saved."""
    if experiment.origin.was_saved:
        return _read_originals(experiments_folder() / experiment.name, EXPERIMENT_FILE)
    return {file: Original(EXPERIMENT_FILE, _hash_file(Path(file))) for file in experiment.origin.files}


def _read_originals(folder: Path, copy: str) -> dict[str, Original]:
    """Return the original files of a copy in an experiment's folder."""
    try:
        originals = from_dict(dict[str, Original], json.loads(read_file(folder / ORIGINALS_FILE)))
    except (FileNotFoundError, ValueError):  # the originals are needed only for a warning
        return {}
    return {path: original for path, original in originals.items() if original.copy == copy}


def _write_datasets(folder: Path, expansion: ExpandedTable) -> None:
    """Keep the properties of custom datasets, so that the results can be found after the images are gone."""
    names = sorted({spec.data.dataset for spec in expansion.runs().values()})
    datasets = {name: asdict(dataset_facts(name)) for name in names if dataset_facts(name).is_custom}
    if datasets:
        _write_if_changed(folder / DATASETS_FILE, json.dumps(datasets, indent=1).encode())


def warn_of_changed_files(experiment: Experiment) -> None:
    """Warn about each file that has changed since it was copied into a saved experiment."""
    copies = FileCopies()
    copies.add_files(experiment.to_dict())
    for path, original in (copies.originals | _list_own_files(experiment)).items():
        with suppress(ConfigError, FileNotFoundError):  # an experiment does not need its originals
            if _hash_file(Path(path)) != original.digest:
                problem = f"{display_path(Path(path))} has changed since {experiment.name} was saved with a copy of it"
                print_notice(f"{problem}; to use the new version, pass the file again")


def _hash_file(path: Path) -> str:
    if path.suffix == ".py":
        return hash_code(read_code(path, display_path(path)))
    return hashlib.sha256(read_file(path)).hexdigest()


def _has_content(file: Path, content: bytes) -> bool:
    return os.path.isfile(file) and read_file(file) == content


def _write_if_changed(file: Path, content: bytes) -> None:
    if not _has_content(file, content):
        write_user_file(file, content, WRITE_REMEDY)
