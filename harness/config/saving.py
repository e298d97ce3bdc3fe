"""Save an experiment with copies of its files. A name refers to the definition that was last run under it.

Results are stored by run key, so replacing a definition loses no results.
"""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.definition import Experiment, Imports, format_yaml, name_owner
from harness.config.experiment.display import DISPLAY_OPTIONS
from harness.config.experiment.reading import DATASETS_FILE, find_saved_file, read_experiment, read_saved
from harness.config.experiment.saved_state import STATE_FILE, WORDING_KEYS, SavedState, Setup, hash_settings, read_state
from harness.config.find_files import (
    EXPERIMENT_FILE,
    is_in_our_files,
    locate_files,
    map_files,
    profile_names,
    read_user_file,
)
from harness.config.settings.profile import choose_precision
from harness.config.settings.recipes import map_encoders
from harness.config.site_settings import experiments_folder
from harness.core.custom_code import hash_code, is_saved_copy, read_code
from harness.core.errors import ConfigError
from harness.core.files import read_file, shared_path_exists, write_user_file
from harness.core.from_dict import from_dict
from harness.core.lease import hold_lease
from harness.core.paths import display_path
from harness.core.text import join_words, print_notice
from harness.specs.datasets import dataset_facts

REPORT_FOLDER = "report"  # used instead of the profile's name if the runs do not depend on the profile
ORIGINALS_FILE = "originals.json"  # in the folder of a saved experiment
_WRITE_REMEDY = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"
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


def _write_out(experiment: Experiment, copies: FileCopies | None = None) -> dict[str, Any]:
    """Return the content of a saved experiment's file. The caption is not in it, because it belongs to a profile."""
    copies = copies or FileCopies(experiment.origin.imports)
    return dict(copies.add_files(experiment.with_display(caption="").to_dict()))


def list_changes(experiment: Experiment) -> list[str] | None:
    """Return the keys in which an experiment differs from its saved definition, or None if it was never saved."""
    file = find_saved_file(experiment.name)
    if file is None:
        return None
    now = _write_out(experiment)
    try:
        # the user may have spelled out defaults, or copied the folder
        before = _write_out(replace(read_experiment(file), name=experiment.name))
    except ConfigError:  # a damaged definition is replaced like any other
        return list(now)
    return [key for key in now | before if now.get(key) != before.get(key)]


def read_saving_time(name: str) -> float | None:
    """Return the Unix time at which an experiment's definition was saved; None if it is missing or edited by hand."""
    state = read_state(name)
    file = find_saved_file(name)
    return state.unix_s if file and _hash_file(file) == state.definition else None


def is_superseded(experiment: Experiment) -> bool:
    """Return whether the definition saved under an experiment's name has different runs."""
    changes = list_changes(experiment) or []
    return any(key not in WORDING_KEYS for key in changes)


def list_own_texts(experiment: Experiment) -> list[str]:
    """Return the trusted labels, legend and caption: from options, or from the locally saved experiment.

    Other text is untrusted, because it may come from a results file, from MLflow, or from a file that was never run.
    """
    texts = {key: text for key, text in experiment.display.texts.items() if text}
    saved: Collection[str] = ()
    name = name_owner(experiment.name)
    if texts and (file := find_saved_file(name)):
        captions = [setup.caption for setup in read_state(name).setups.values()]
        with suppress(ConfigError):  # trust nothing in a damaged definition
            saved = [*read_experiment(file).display.texts.values(), *captions]
    return [text for key, text in texts.items() if text in saved or experiment.origin.places.get(key) in _TEXT_OPTIONS]


def describe_saving(experiment: Experiment) -> str:
    """Describe whether saving creates, changes or continues an experiment."""
    changes = list_changes(experiment)
    if changes is None:
        return "new"
    return f"replaces its saved {join_words(changes)}" if changes else "continued"


def refuse_taken_name(experiment: Experiment) -> None:
    """Raise ConfigError if a default name belongs to another experiment, which only `--name` may replace."""
    name = experiment.name
    if name != experiment.origin.default_name or not find_saved_file(name):
        return
    owner = read_state(name).command
    if owner != experiment.origin.command and (owner or is_superseded(experiment)):
        raise ConfigError(f"the name '{name}' belongs to the experiment of another command", "choose one with --name")


def save_experiment(experiment: Experiment, table_spec: TableSpec) -> Path | None:
    """Save an experiment that is about to run, with copies of its files, and with the profile, precision and seeds.

    Return the backup of the previous definition, or None if no definition was replaced.
    """
    with _hold_name(experiment.name):
        refuse_taken_name(experiment)
        return _write_experiment(experiment, table_spec, _update_setups(experiment, table_spec))


def _update_setups(experiment: Experiment, table_spec: TableSpec) -> dict[str, Setup]:
    """Return the setups that still describe an experiment, followed by the setup of this command."""
    state = read_state(experiment.name)
    saved = _read_if_valid(experiment.name)
    setups = dict(saved.origin.setups if saved else {})
    count = (experiment.seed_count or experiment.search.seeds) if experiment.search else len(table_spec.seeds)
    if setups and table_spec.ignores_profile:  # all profiles give the same runs, so only one setup is kept
        setups = {table_spec.profile: setups.popitem()[1]}
    earlier = setups.pop(table_spec.profile, None)
    if state.settings == hash_settings(_write_out(experiment)):
        if earlier and experiment.origin.has_chosen_seeds:  # fewer seeds apply only to one command
            count = max(count, earlier.seed_count)
    else:
        for caption in {setup.caption for setup in state.setups.values()} - {"", experiment.display.caption}:
            print_notice(f"{experiment.name} has other settings now, so it loses the caption '{caption}'")
        is_extended = experiment.origin.was_saved and experiment.origin.command == state.command
        setups = {profile: replace(setup, caption="") for profile, setup in setups.items() if is_extended}
    precision = choose_precision(experiment.precision)
    return setups | {table_spec.profile: Setup(precision, count, experiment.display.caption)}


def inherit_display(experiment: Experiment, profile: str) -> Experiment:
    """Give a repeated command the display options that were saved with its experiment, unless it states them itself."""
    state = read_state(experiment.name)
    if not state.command or state.command != experiment.origin.command:
        return experiment
    has_same_settings = state.settings == hash_settings(_write_out(experiment))
    stated = {key for key, place in experiment.origin.places.items() if not is_in_our_files(place)}
    if experiment.origin.was_saved:
        # a copy, as in `run one --name two`, has the command of its original, so only its settings identify it
        if not (has_same_settings and experiment.where("name") == "--name"):
            return experiment
        stated = set(_list_display_options(experiment))
    saved = _read_if_valid(experiment.name)
    if saved is None:
        return experiment
    keys = set(state.display_options) - stated
    if not has_same_settings:
        keys.discard("caption")
    inherited = _copy_display(saved.with_setup(profile), experiment, keys)
    return inherited.with_origin(places=experiment.origin.places | {key: saved.where(key) for key in keys})


def use_saved_display(experiment: Experiment, profile: str) -> Experiment:
    """Return an experiment with the display options that are saved now, unless its name has other runs by now."""
    saved = _read_if_valid(experiment.name)
    if saved is None or is_superseded(experiment):
        return experiment
    display = saved.with_setup(profile).display
    return experiment.with_display(**{key: getattr(display, key) for key in DISPLAY_OPTIONS})


def _read_if_valid(name: str) -> Experiment | None:
    try:
        return read_saved(name)
    except ConfigError:  # repeating its command repairs a damaged definition
        return None


def save_display_options(experiment: Experiment, table_spec: TableSpec) -> list[str]:
    """Add the labels, caption and layout from a report's options to the saved experiment; return the changed keys.

    Nothing is saved if no experiment with the same cells has been saved under this name. Text from a file is never
    saved here, because saving makes its LaTeX trusted.
    """
    keys = set(_list_display_options(experiment))
    keys.discard("test")  # looking at all test results once must not reveal them for good
    if not (keys and find_saved_file(experiment.name)):
        return []
    with _hold_name(experiment.name):
        saved = read_saved(experiment.name)
        if saved is None or is_superseded(replace(experiment, seeds=saved.seeds)):
            return []
        updated = _copy_display(experiment, saved, keys)
        updated = updated.with_origin(places={key: experiment.where(key) for key in keys})
        changes = list_changes(updated) or []
        setups = dict(saved.origin.setups)
        for profile, setup in setups.items():
            is_shown = profile == table_spec.profile or table_spec.ignores_profile
            if is_shown and "caption" in keys and setup.caption != updated.display.caption:
                setups[profile] = replace(setup, caption=updated.display.caption)
                changes.append("caption")
        if changes:
            _write_experiment(updated, table_spec, setups)
    return changes


def forget_profile(name: str, profile: str) -> None:
    """Let a saved experiment forget that it has run with a profile."""
    if profile not in read_state(name).setups:
        return
    with _hold_name(name):
        state = read_state(name)
        _write_state(name, replace(state, setups={key: one for key, one in state.setups.items() if key != profile}))


def _list_display_options(experiment: Experiment) -> list[str]:
    """Return the dotted keys of the display that a command's options set, such as `caption` and `labels.byol`."""
    options = [key for key, place in experiment.origin.places.items() if place.startswith("--") and key != "labels"]
    return [key for key in options if key.partition(".")[0] in DISPLAY_OPTIONS]


def _copy_display(source: Experiment, target: Experiment, keys: Collection[str]) -> Experiment:
    """Return `target` with these dotted keys of the display of `source`."""
    labels = {name: text for name, text in target.display.labels.items() if f"labels.{name}" not in keys}
    labels |= {name: text for name, text in source.display.labels.items() if f"labels.{name}" in keys}
    others = {key: getattr(source.display, key) for key in DISPLAY_OPTIONS if key in keys}
    return target.with_display(**others | {"labels": labels})


@contextmanager
def _hold_name(name: str) -> Iterator[None]:
    """Let one process at a time save an experiment under this name."""
    with ExitStack() as stack:
        try:
            stack.enter_context(hold_lease(experiments_folder() / f".{name}.lease"))
        except OSError as error:
            raise ConfigError(f"{experiments_folder()} cannot be written ({error.strerror})", _WRITE_REMEDY) from None
        yield


def _write_experiment(experiment: Experiment, table_spec: TableSpec, setups: dict[str, Setup]) -> Path | None:
    """Write the files of an experiment, and return the backup of the definition that it replaces, if any."""
    folder = experiments_folder() / experiment.name
    origin = experiment.origin
    copies = FileCopies(origin.imports)
    content = _write_out(experiment, copies)
    definition = format_yaml(content).encode()
    backup = _keep_earlier_definition(folder) if list_changes(experiment) else None
    copies.originals |= _list_own_files(experiment)
    copies.write(folder)
    _write_datasets(folder, table_spec)

    state = read_state(experiment.name)
    options = state.display_options if state.command == origin.command else ()
    options = tuple(sorted({*options, *_list_display_options(experiment)}))
    settings = hash_settings(content)
    state = replace(
        state, command=origin.command, words=origin.words, display_options=options, setups=setups, settings=settings
    )
    if not _has_content(folder / EXPERIMENT_FILE, definition):
        state = replace(state, definition=hashlib.sha256(definition).hexdigest(), unix_s=time.time())
    _write_state(experiment.name, state)  # first, because a definition without a state belongs to no command
    _write_if_changed(folder / EXPERIMENT_FILE, definition)
    return backup


def _write_state(name: str, state: SavedState) -> None:
    _write_if_changed(experiments_folder() / name / STATE_FILE, json.dumps(asdict(state), indent=1).encode())


def list_saved_files(folder: Path) -> list[Path]:
    """Return the files that saving an experiment may have written, relative to its folder; others are the user's."""
    copies = folder.glob(f"files/{16 * '[0-9a-f]'}/*")
    earlier = [file for file in folder.glob("earlier-*.yaml") if file.stem.removeprefix("earlier-").isdecimal()]
    names = (EXPERIMENT_FILE, STATE_FILE, ORIGINALS_FILE, DATASETS_FILE)
    return [*map(Path, names), *(file.relative_to(folder) for file in (*earlier, *copies))]


def _keep_earlier_definition(folder: Path) -> Path:
    """Back up the definition in the same folder, so that its relative paths stay valid for `harness run`."""
    number = 1
    while shared_path_exists(folder / f"earlier-{number}.yaml"):
        number += 1
    file = folder / f"earlier-{number}.yaml"
    write_user_file(file, read_file(folder / EXPERIMENT_FILE), _WRITE_REMEDY)
    return file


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


def _write_datasets(folder: Path, table_spec: TableSpec) -> None:
    """Keep the properties of custom datasets, so that the results can be found after the images are gone."""
    names = sorted({spec.data.dataset for spec in table_spec.runs().values()})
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
        write_user_file(file, content, _WRITE_REMEDY)
