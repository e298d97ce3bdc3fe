"""Save an experiment once, with copies of its files. A name changes its meaning only by `--replace`.

Results are stored by run key, so an experiment that extends another one shares its finished runs.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from harness.config.expansion.expand import expand_experiment
from harness.config.expansion.table_spec import TableSpec
from harness.config.experiment.copies import (
    WRITE_REMEDY,
    Original,
    copy_experiment,
    describe_runs,
    hash_experiment,
    hash_file,
    read_originals,
)
from harness.config.experiment.definition import Experiment, name_owner
from harness.config.experiment.file_keys import list_keys
from harness.config.experiment.naming import choose_default_name
from harness.config.experiment.reading import DATASETS_FILE, find_saved_file, read_folder, read_saved, saved_names
from harness.config.find_files import EXPERIMENT_FILE
from harness.config.settings.layers import flatten_mapping
from harness.config.site_settings import experiments_folder
from harness.core.errors import ConfigError
from harness.core.files import shared_path_exists, write_user_file
from harness.core.lease import hold_lease
from harness.core.paths import display_path
from harness.core.text import join_words, print_notice
from harness.specs.datasets import dataset_facts

_COPY = re.compile(r"files/([0-9a-f]{6})[0-9a-f]{10}/([^\"]+)")


def experiment_folder(name: str) -> Path:
    """Return the folder that has the file and the tables of an experiment."""
    return experiments_folder() / name_owner(name)


def read_if_valid(name: str) -> Experiment | None:
    """Return the experiment that is saved under a name; None if there is none, or if it cannot be read."""
    try:
        return read_saved(name)
    except ConfigError:
        return None


def read_same_runs(experiment: Experiment) -> Experiment | None:
    """Return what is saved under an experiment's name, if it differs at most in its display."""
    saved = read_if_valid(experiment.name)
    return saved if saved and saved.origin.digest == experiment.origin.digest else None


def is_saved(experiment: Experiment) -> bool:
    """Return whether the tables of an experiment belong to the file that is saved under its name."""
    saved = read_same_runs(experiment)
    return saved is not None and saved.display == experiment.display


def takes_name(experiment: Experiment) -> bool:
    """Return whether the name of an experiment means other runs so far."""
    return bool(find_saved_file(experiment.name)) and not read_same_runs(experiment)


def refuse_taken_name(experiment: Experiment) -> None:
    """Raise ConfigError, with the differences, if the name of an experiment means other runs."""
    if not takes_name(experiment):
        return
    try:
        saved = read_saved(experiment.name) or experiment
        problem = f"{experiment.name} is saved with other runs ({describe_differences(saved, experiment)})"
    except ConfigError as error:
        problem = f"{experiment.name} is saved, but cannot be read ({error})"
    raise ConfigError(problem, "add --replace to give the name to the new experiment, or choose another with --name")


def describe_differences(saved: Experiment, changed: Experiment) -> str:
    """Return a list such as `seeds: [0, 1] → [0, 1, 2]`."""
    before, after = (dict(flatten_mapping(describe_runs(experiment))) for experiment in (saved, changed))
    differences = []
    for key in before | after:
        old, new = (_spell_key(values, experiment, key) for values, experiment in ((before, saved), (after, changed)))
        if old != new:
            differences.append(f"{key}: {old} → {new}")
    return "; ".join(differences) or "the settings are in another order"


def _spell_key(values: Mapping[str, Any], experiment: Experiment, key: str) -> str:
    value = values.get(key, list_keys(experiment).get(key))  # a file leaves out the defaults
    text = json.dumps(value, default=asdict, ensure_ascii=False) if value not in (None, "", ()) else "none"
    return _COPY.sub(r"\2 (version \1)", text).replace('"', "")


def list_own_texts(experiment: Experiment) -> list[str]:
    """Return the trusted labels, legend and caption: from options, or from the locally saved experiment.

    Other text is untrusted, because it may come from a results file, from MLflow, or from a file that was never run.
    """
    texts = {key: text for key, text in experiment.display.texts.items() if text}
    saved = read_if_valid(name_owner(experiment.name)) if texts else None
    known = saved.display.texts.values() if saved else ()
    return [text for key, text in texts.items() if text in known or experiment.origin.is_option(key)]


def save_experiment(experiment: Experiment, table_spec: TableSpec, *, replaces: bool = False) -> str:
    """Save an experiment unless it is saved already. Return the new name of the experiment that it replaces, if any."""
    copies = copy_experiment(experiment)
    if hash_experiment(experiment) != experiment.origin.digest:
        raise ConfigError(f"a file of {experiment.name} was edited after the command had begun", "repeat the command")
    if not read_same_runs(experiment):
        with TemporaryDirectory() as temporary:
            draft = Path(temporary) / experiment.name
            copies.write(draft)
            written = read_folder(draft)
            require_same_runs(table_spec, expand_experiment(written, written.profile or table_spec.profile))
    copies.originals |= _list_own_files(experiment)
    names = sorted({spec.data.dataset for spec in table_spec.runs().values()})
    datasets = {name: asdict(dataset_facts(name)) for name in names if dataset_facts(name).is_custom}

    folder = experiment_folder(experiment.name)
    with _hold_names():
        if not replaces:
            refuse_taken_name(experiment)
        former = _move_to_default_name(experiment.name) if takes_name(experiment) else ""
        is_new = not find_saved_file(experiment.name)
        if is_new and datasets:  # so that the results can be found after the images are gone
            write_user_file(folder / DATASETS_FILE, json.dumps(datasets, indent=1).encode(), WRITE_REMEDY)
        if is_saved(experiment):  # the user may have added comments
            del copies.contents[EXPERIMENT_FILE]
        if is_new or replaces:  # an edit to the display of the user's file is then no longer a change
            copies.write(folder)
    return former


def require_same_runs(stated: TableSpec, written: TableSpec) -> None:
    """Raise ConfigError unless an experiment that was read back from its file has the runs that the command shows."""
    keys = _list_run_keys(stated)
    read_back = _list_run_keys(written)
    if differing := [cell_id for cell_id in keys | read_back if keys.get(cell_id) != read_back.get(cell_id)]:
        problem = f"{stated.name} cannot be saved, because its file would give other runs for {join_words(differing)}"
        raise ConfigError(problem, "please report this bug; meanwhile, check and run the file of `plan --yaml`")


def _list_run_keys(table_spec: TableSpec) -> dict[str, object]:
    keys: dict[str, object] = {}
    for cell in table_spec.all_cells:
        keys[cell.id] = [cell_seed.keys for cell_seed in cell.seeds]
    return keys


def _move_to_default_name(name: str) -> str:
    """Rename the folder of an experiment. A number is added if the default name is taken, so no file is lost."""
    saved = read_if_valid(name)
    default = choose_default_name(saved) if saved else f"{name}-damaged"
    free = default
    number = 1
    while shared_path_exists(experiment_folder(free)):
        number += 1
        free = f"{default}-{number}"
    try:
        experiment_folder(name).rename(experiment_folder(free))
    except OSError as error:
        raise ConfigError(f"{experiment_folder(name)} cannot be renamed ({error.strerror})", WRITE_REMEDY) from None
    return free


@contextmanager
def _hold_names() -> Iterator[None]:
    """Let one process at a time save an experiment."""
    with ExitStack() as stack:
        try:
            stack.enter_context(hold_lease(experiments_folder() / ".lease"))
        except OSError as error:
            raise ConfigError(f"{experiments_folder()} cannot be written ({error.strerror})", WRITE_REMEDY) from None
        yield


def _list_own_files(experiment: Experiment) -> dict[str, Original]:
    """Return the user's files that declare an experiment, or that declared it when it was saved."""
    if experiment.origin.was_saved:
        originals = read_originals(experiment_folder(experiment.name))
        return {path: original for path, original in originals.items() if original.copy == EXPERIMENT_FILE}
    return {file: Original(EXPERIMENT_FILE, hash_file(Path(file))) for file in experiment.origin.files}


def has_edited_file(experiment: Experiment) -> bool:
    """Return whether a file of the user declares an experiment, other than the one that is saved under its name."""
    saved = read_originals(experiment_folder(experiment.name))
    return any(original not in saved.values() for original in _list_own_files(experiment).values())


def _list_originals(experiment: Experiment) -> dict[str, Original]:
    return copy_experiment(experiment).originals | _list_own_files(experiment)


def warn_of_changed_files(experiment: Experiment) -> None:
    """Warn about each file that has changed since it was copied into a saved experiment."""
    for path, original in _list_originals(experiment).items():
        with suppress(ConfigError, FileNotFoundError):  # an experiment does not need its originals
            if hash_file(Path(path)) != original.digest:
                problem = f"{display_path(Path(path))} has changed since {experiment.name} was saved with a copy of it"
                print_notice(f"{problem}; to use the new version, pass the file again")


def mention_earlier_version(experiment: Experiment) -> None:
    """Name the latest experiment with another version of a file of this one, because an edit changes a default name."""
    present = {} if experiment.origin.was_saved else _list_originals(experiment)
    if not present or read_same_runs(experiment):
        return
    times = {name: (experiment_folder(name) / EXPERIMENT_FILE).stat().st_mtime for name in saved_names()}
    for name in sorted(times, key=times.__getitem__, reverse=True):
        for path, original in read_originals(experiment_folder(name)).items():
            if path in present and present.pop(path).digest != original.digest:
                problem = f"{display_path(Path(path))} has changed since {name} was saved with a copy of it"
                print_notice(f"{problem}; the results of that version are not used here")
