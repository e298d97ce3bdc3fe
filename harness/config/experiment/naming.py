"""Derive an experiment's default name from its command alone: a short stem and a short hash, as in `byol-tau-3f2a`."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from harness.config.experiment.definition import (
    ENCODER_KEYS,
    FINAL_SUFFIX,
    Experiment,
    is_reserved_name,
    is_valid_name,
    name_owner,
)
from harness.config.experiment.display import DISPLAY_OPTIONS
from harness.config.experiment.reading import saved_names
from harness.config.experiment.saved_state import hash_data, read_state
from harness.config.find_files import map_files, map_values, short_name
from harness.config.find_methods import list_methods
from harness.config.settings.names import shorten_name
from harness.core.errors import ConfigError
from harness.core.text import join_words
from harness.specs.encoders import FILE_ENDINGS

# a command with other values for these options is still the same command
INCIDENTAL_KEYS = ("name", "seeds", "snapshot_every", *DISPLAY_OPTIONS)
_SHORT_LENGTH = 40  # a longer stem leaves out details
_MAX_LENGTH = 70
_HASH_DIGITS = 4


def sign_command(target: Experiment, changes: Mapping[str, Any]) -> Experiment:
    """Return a target with the hash and the default name of the command that applies these options to it."""
    options = _normalize_options(target, changes)
    origin = target.origin
    if origin.was_saved or (origin.command and not options):
        return target
    command = hash_data([origin.command or origin.files or target.to_dict(), options])
    name = f"{_choose_stem(target, options)}-{command[:_HASH_DIGITS]}"
    if not target.name and (is_reserved_name(name) or not is_valid_name(name)):
        name = f"my-{name}"
    return target.with_origin(command=command, default_name=name)


def _normalize_options(target: Experiment, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that identify a command. Files count by their paths, so that editing them changes nothing."""
    options = {key: value for key, value in changes.items() if key not in INCIDENTAL_KEYS}
    if options.get("first_seed") == target.seeds[0]:  # `seed=0,1,2` only adds seeds
        del options["first_seed"]
    if search := {key: value for key, value in options.pop("search", {}).items() if key != "trials"}:
        options["search"] = search
    examples = {file: name for name, file in list_methods().items()}  # their paths depend on the installation
    options = map_files(options, lambda path: examples.get(str(path), path))
    options = map_values(options, (*ENCODER_KEYS, "data", "evaluate_on"), _make_absolute)
    rows = {key: sorted(options[key]) for key in ("methods", "encoders") if key in options}
    return {**options, **rows}


def _make_absolute(_key: str, word: str) -> str:
    return os.path.abspath(word) if os.path.exists(word) else word


def _choose_stem(target: Experiment, options: Mapping[str, Any]) -> str:
    """Return the rows or the target, followed by what the options change: `byol-tau`, `table5b-epochs100`."""
    rows = _name_rows(target, options)
    data = [_name_value(options[key]) for key in ("data", "evaluate_on") if key in options]
    fixed = []
    for setting, value in sorted(options.get("set", {}).items()):
        separator = "_" if isinstance(value, str) else ""
        fixed.append(_name_setting(setting) + separator + _name_value(value))
    ranges = options.get("search", {}).get("over", {})
    swept = sorted(map(_name_setting, [*options.get("grid", ()), *options.get("paired", ()), *ranges]))
    search = ["search"] if ranges else []

    parts = [*rows, *data, *fixed, *swept, *search]
    if len("-".join(parts)) > _SHORT_LENGTH:
        parts = [*rows, *data, *(swept[:2] or fixed[:1]), *search]
    if len(parts) == 1:  # the plain name belongs to the method or target
        parts.append("changed" if target.name else "run")
    return "-".join(parts)[:_MAX_LENGTH]


def _name_setting(setting: str) -> str:
    return short_name(shorten_name(setting).replace(".", "_"))


def _name_value(value: object) -> str:
    """Return a value as part of a name; of a path, only the last part without its ending."""
    if not isinstance(value, str):
        return short_name(value)
    return short_name(FILE_ENDINGS.sub("", Path(value).name))


def _name_rows(target: Experiment, options: Mapping[str, Any]) -> list[str]:
    """Return the first parts of a stem: the target, and the methods and encoders that are added."""
    methods = options.get("methods", ())
    rows = sorted(map(_name_value, (*methods, *options.get("encoders", ()))))
    if len("-and-".join(rows)) > _SHORT_LENGTH and len(rows) > 1:
        rows = [f"{len(rows)}-{'rows' if methods else 'encoders'}"]
    if target.name and target.table and rows:
        added = re.sub(r"[^A-Za-z0-9]+", "-", "-and-".join(rows))
        return [target.name, "with", added[:_SHORT_LENGTH].strip("-")]
    if target.name or target.recipe:
        return [target.name or short_name(target.recipe), *rows]
    return rows if methods else ["evaluate", *rows]


def is_default_name(name: str, command: str) -> bool:
    """Return whether a name ends in the hash of a command; a name that the user chose may also end in four digits."""
    return name.endswith(f"-{command[:_HASH_DIGITS]}")


def complete_name(word: str, exported: Collection[str] = ()) -> str:
    """Return the saved experiment or final table that a word names, also by its stem; "" if there is none.

    `exported` are the names in a results file or in MLflow, which come first. A stem always has several parts, so it
    never hides a method or a table of the papers.
    """
    owner = name_owner(word)
    ending = FINAL_SUFFIX if owner != word else ""
    saved = saved_names()
    spellings = (owner, f"table{owner}")
    for name in spellings:
        if name in exported or name in saved:
            return name + ending
    if "-" not in owner:
        return ""
    pattern = re.compile(rf"(table)?{re.escape(owner)}-([0-9a-f]{{{_HASH_DIGITS}}})")
    matches = list(filter(pattern.fullmatch, exported))
    if not matches:
        matches = [name for name in filter(pattern.fullmatch, saved) if is_default_name(name, read_state(name).command)]
    if len(matches) > 1:
        raise ConfigError(f"'{owner}' is ambiguous", f"name one of {join_words(sorted(matches))}")
    return matches[0] + ending if matches else ""
