"""Read what a saved experiment remembers besides its definition: its command, and how it ran with each profile."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from harness.config.experiment.display import Display
from harness.config.site_settings import experiments_folder
from harness.core.files import read_file, shared_path_exists
from harness.core.from_dict import from_dict
from harness.core.paths import display_path
from harness.core.text import print_notice

STATE_FILE = "saved.json"  # in the folder of a saved experiment
WORDING_KEYS = ("snapshot_every", *(key.name for key in fields(Display)))  # they change no run


@dataclass(frozen=True)
class Setup:
    """How an experiment ran with one profile: the precision that replaced bfloat16, its seeds, and its caption."""

    precision: str
    seed_count: int
    caption: str = ""


@dataclass(frozen=True, kw_only=True)
class SavedState:
    """The content of saved.json.

    Attributes:
        command, words: as in `Origin`, for the command that created the experiment.
        display_options: the dotted keys of the display that options have set, such as `labels.byol`.
        setups: by profile; the most recent is last.
        settings: the result of `hash_settings` for the definition that the setups belong to.
        definition, unix_s: the hash of the definition's file, and when it was written. The file's mtime would not
            survive copying the folder.

    """

    command: str = ""
    words: dict[str, str] = field(default_factory=dict)
    display_options: tuple[str, ...] = ()
    setups: dict[str, Setup] = field(default_factory=dict)
    settings: str = ""
    definition: str = ""
    unix_s: float = 0.0


def read_state(name: str) -> SavedState:
    """Return the state of a saved experiment. It is empty if the experiment was not saved by a command."""
    file = experiments_folder() / name / STATE_FILE
    if not (shared_path_exists(file.parent) and shared_path_exists(file)):
        return SavedState()
    try:
        return from_dict(SavedState, json.loads(read_file(file)))
    except (RecursionError, ValueError):  # the next run replaces a damaged file
        return SavedState()


def list_profiles(name: str) -> list[str]:
    """Return the profiles that a saved experiment has run with."""
    state = read_state(name)
    file = experiments_folder() / name / STATE_FILE
    if state == SavedState() and shared_path_exists(file):
        problem = f"{display_path(file)} is damaged"
        print_notice(f"{problem}, so the profile and seeds of {name} are unknown; repeat the command that created it")
    return list(state.setups)


def hash_settings(definition: Mapping[str, Any]) -> str:
    """Return a hash of the content of a saved experiment's file, without its name, seeds and display."""
    others = ("name", "seeds", *WORDING_KEYS)
    return hash_data({key: value for key, value in definition.items() if key not in others})


def hash_data(data: object) -> str:
    """Return a hash of YAML data, whatever the order of its mappings."""
    plain = json.loads(json.dumps(data, default=str, skipkeys=True))  # keys of different types could not be sorted
    return hashlib.sha256(json.dumps(plain, sort_keys=True).encode()).hexdigest()
