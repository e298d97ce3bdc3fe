"""Give an experiment a short default name, and remember which command each name belongs to.

The first command to use a name keeps it, even if the experiment is deleted. Any other command with the same short name
gets a suffix, which is a hash of that command. So a command always gives the same name, and never replaces the
experiment of another command, unless the user asks for this with `--name`.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from harness.config.experiment import (
    DISPLAY_KEYS,
    ENCODER_KEYS,
    Experiment,
    find_saved_file,
    is_reserved_name,
    is_valid_name,
)
from harness.config.method_names import list_methods
from harness.config.names import map_files, map_values, short_name
from harness.config.site_settings import experiments_folder
from harness.core.errors import ConfigError
from harness.core.files import read_file, shared_path_exists, write_user_file
from harness.core.from_dict import from_dict
from harness.core.lease import hold_lease

# in the folder of the saved experiments: NAME.json has the owner of a name, and HASH.txt the default name of a command
NAMES_FOLDER = ".names"
WRITE_REMEDY = "set HARNESS_HOME or HARNESS_EXPERIMENTS to a writable folder"
# a command with other values for these options is still the same command
INCIDENTAL_KEYS = ("name", "seeds", "labels", "caption", "test", *DISPLAY_KEYS)
_SHORT_LENGTH = 40  # a longer name leaves out details
_MAX_LENGTH = 70  # leaves room for a suffix
_SUFFIX_LENGTHS = (4, 16)  # the second is for commands whose hashes begin alike


@dataclass(frozen=True)
class Owner:
    """The command that a name belongs to, as in `Origin`."""

    command: str
    words: dict[str, str] = field(default_factory=dict)


def identify_command(target: Experiment, changes: Mapping[str, Any]) -> str:
    """Return a hash of a target and its options. Files count by their paths, so that editing them changes nothing."""
    options = {key: value for key, value in changes.items() if key not in INCIDENTAL_KEYS}
    if options.get("first_seed") == target.seeds[0]:  # `seed=0,1,2` only adds seeds
        del options["first_seed"]
    if search := {key: value for key, value in options.pop("search", {}).items() if key != "trials"}:
        options["search"] = search
    origin = target.origin
    if origin.was_saved or (origin.command and not options):
        return origin.command
    examples = {file: name for name, file in list_methods().items()}  # their paths depend on the installation
    options = map_files(options, lambda path: examples.get(str(path), path))
    options = map_values(options, (*ENCODER_KEYS, "data", "evaluate_on"), _make_absolute)
    options |= {key: sorted(options[key]) for key in ("methods", "encoders") if key in options}
    command = [origin.command or origin.files or target.to_dict(), options]
    plain = json.loads(json.dumps(command, default=str, skipkeys=True))  # the values have not been validated yet
    return hashlib.sha256(json.dumps(plain, sort_keys=True).encode()).hexdigest()


def _make_absolute(_key: str, word: str) -> str:
    return os.path.abspath(word) if os.path.exists(word) else word


def name_briefly(target: Experiment, changed: Experiment) -> str:
    """Return the rows or the target, followed by what the options change: `byol-tau`, `table5b-epochs100`."""
    rows = _name_rows(target, changed)
    earlier_data = (None, target.data, target.evaluate_on)
    data = [short_name(one) for one in (changed.data, changed.evaluate_on) if one not in earlier_data]
    fixed = []
    for setting, value in changed.set.items():
        if (setting, value) not in target.set.items():
            separator = "_" if isinstance(value, str) else ""
            fixed.append(_name_setting(changed, setting) + separator + short_name(value))
    swept = [_name_setting(changed, setting) for setting in changed.varied if setting not in target.varied]
    search = ["search"] if changed.search and not target.search else []

    parts = [*rows, *data, *fixed, *swept, *search]
    if len("-".join(parts)) > _SHORT_LENGTH:
        parts = [*rows, *data, *(swept[:2] or fixed[:1]), *search]
    if len(parts) == 1:  # the plain name belongs to the method or target
        parts.append("changed" if target.name else "run")
    name = "-".join(parts)[:_MAX_LENGTH]
    return f"my-{name}" if not target.name and (is_reserved_name(name) or not is_valid_name(name)) else name


def _name_setting(experiment: Experiment, setting: str) -> str:
    return short_name(experiment.spell(setting).rpartition(".")[2])


def _name_rows(target: Experiment, changed: Experiment) -> list[str]:
    """Return the first parts of an experiment's name: its target, and the methods and encoders that are added."""
    earlier = (*target.methods, *target.encoders)
    rows = [short_name(one) for one in (*changed.methods, *changed.encoders) if one not in earlier]
    if len("-and-".join(rows)) > _SHORT_LENGTH and len(rows) > 1:
        noun = "rows" if changed.methods else "encoders"
        rows = [f"{len(rows)}-{noun}"]
    if target.name and target.table and rows:
        added = re.sub(r"[^A-Za-z0-9]+", "-", "-and-".join(sorted(rows)))
        return [target.name, "with", added[:_SHORT_LENGTH].strip("-")]
    if target.name or target.recipe:
        return [target.name or short_name(target.recipe), *rows]
    return rows if changed.methods else ["evaluate", *rows]


def choose_name(experiment: Experiment, others: Iterable[Experiment] = ()) -> Experiment:
    """Return an experiment with the default name that its command already has, or else with the first free name.

    `others` are further experiments of the same study, whose names may not be reserved yet.
    """
    if not _has_default_name(experiment):
        return experiment
    command = experiment.origin.command
    # the short name alone would not do: it changes if, say, a folder gets more images and so a new dataset name
    given = _read_if_present(f"{command}.txt").decode(errors="replace")
    if is_valid_name(given) and _find_command(given) == command:
        return replace(experiment, name=given).with_origin(short_name=given)
    planned = {one.name: one.origin.command for one in others}
    for name in _list_names(experiment):
        if planned.get(name, _find_command(name)) in (None, command):
            return replace(experiment, name=name)
    raise ConfigError(f"the name '{experiment.name}' belongs to another experiment", "choose a name with --name")


def _has_default_name(experiment: Experiment) -> bool:
    return bool(experiment.origin.short_name) and experiment.name in _list_names(experiment)


def _list_names(experiment: Experiment) -> list[str]:
    origin = experiment.origin
    return [origin.short_name, *(f"{origin.short_name}-{origin.command[:length]}" for length in _SUFFIX_LENGTHS)]


def _find_command(name: str) -> str | None:
    """Return the hash of the command that a name belongs to; "" if that is unknown, and None if the name is free."""
    if owner := _read_owner(name):
        return owner.command
    return "" if find_saved_file(name) else None


@contextmanager
def hold_name(name: str) -> Iterator[None]:
    """Let one process at a time reserve this name, or save an experiment under it."""
    with ExitStack() as stack:
        try:
            stack.enter_context(hold_lease(experiments_folder() / f".{name}.lease"))
        except OSError as error:
            raise ConfigError(f"{experiments_folder()} cannot be written ({error.strerror})", WRITE_REMEDY) from None
        yield


def reserve_name(experiment: Experiment) -> bool:
    """Reserve an experiment's default name. Return False if another command has taken it since it was chosen."""
    if not _has_default_name(experiment):
        return True
    with hold_name(experiment.name):
        if _find_command(experiment.name) not in (None, experiment.origin.command):
            return False
        write_owner(experiment)
        _write_if_changed(f"{experiment.origin.command}.txt", experiment.name.encode())
    return True


def write_owner(experiment: Experiment) -> None:
    """Record that a name now belongs to the command of this experiment. Call it while holding the name."""
    owner = Owner(experiment.origin.command, experiment.origin.words)
    _write_if_changed(f"{experiment.name}.json", json.dumps(asdict(owner), indent=1).encode())


def recall_owner(experiment: Experiment) -> Experiment:
    """Return a saved experiment with the command that created it, and with that command's words."""
    owner = _read_owner(experiment.name) or Owner("")
    return experiment.with_origin(command=owner.command, words=experiment.origin.words | owner.words)


def _read_owner(name: str) -> Owner | None:
    content = _read_if_present(f"{name}.json")
    try:
        return from_dict(Owner, json.loads(content)) if content else None
    except (RecursionError, ValueError):  # a damaged file must not free the name
        return Owner("")


def _read_if_present(name: str) -> bytes:
    file = experiments_folder() / NAMES_FOLDER / name
    return read_file(file) if shared_path_exists(file.parent) and shared_path_exists(file) else b""


def _write_if_changed(name: str, content: bytes) -> None:
    if _read_if_present(name) != content:
        write_user_file(experiments_folder() / NAMES_FOLDER / name, content, WRITE_REMEDY)
