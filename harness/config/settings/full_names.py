"""Rewrite the settings in a file or in options with their full names, so that other code sees no short name."""

import math
import re
from collections.abc import Collection, Iterable, Mapping
from itertools import starmap
from typing import Any

from harness.config.place import Place
from harness.config.settings.layers import flatten_mapping
from harness.config.settings.names import (
    CLEARABLE_SECTIONS,
    ENCODER_SETTINGS,
    EVALUATION_PREFIX,
    SECTIONS,
    ends_with,
    find_settings,
)
from harness.config.settings.scope import Scope, as_list, resolve_name
from harness.config.settings.search import NUMBER_PATTERN
from harness.config.yaml_document import find_nearest_key
from harness.core.errors import ConfigError

EMPTY_PROBLEM = "{} changes nothing; give a value, or leave it out"
# how Lightning and timm spell the values of `precision`
_PRECISIONS = {
    "bf16": "bfloat16",
    "bf16-mixed": "bfloat16",
    "fp16": "float16",
    "16": "float16",
    "16-mixed": "float16",
    "fp32": "float32",
    "32": "float32",
}


class NameResolver:
    """Rewrites the content of a file, or the options of a command, with the full names of settings.

    >>> resolver = NameResolver(Scope({"byol_r50_300ep": "--method"}, {}), {})
    >>> resolver.resolve_experiment({"grid": {"wd": ["1e-6", 0]}, "labels": {"wd": "Decay"}})
    {'grid': {'optimizer.weight_decay': [1e-06, 0]}, 'labels': {'optimizer.weight_decay': 'Decay'}}

    Attributes:
        places: the place of each dotted key. Resolved names are added to it.

    """

    def __init__(self, scope: Scope, places: Mapping[str, Place]) -> None:
        self._scope = scope
        self.places = dict(places)
        self._full_names: dict[str, str] = {}

    @property
    def words(self) -> dict[str, str]:
        """Return the word that was written for each setting so far, by its full name."""
        return {name: word for word, name in self._full_names.items()}

    def resolve_experiment(self, data: Mapping[str, Any], varied: Collection[str] = ()) -> dict[str, Any]:
        """Expand the setting names in the keys of an experiment. The types must already be validated.

        A label may refer to a setting in `data`, or to a setting that the base experiment sweeps (`varied`).
        """
        resolved = self._resolve_sections(data, ("set", "grid", "paired"))
        if "set" in resolved:  # so that a later statement can replace each single value of a mapping
            resolved["set"] = dict(flatten_mapping(dict(sorted(resolved["set"].items()))))
        if data.get("search"):
            resolved["search"] = self._resolve_sections(data["search"], ("over",), "search.")
        if "row_combinations" in data:
            by_row = resolved["row_combinations"] = {}
            for row, combinations in data["row_combinations"].items():
                by_row[row] = [self.resolve_settings(values, "row_combinations.") for values in combinations]
        if "cells" in data:
            resolved["cells"] = [self._resolve_cell(cell, f"cells[{n}].") for n, cell in enumerate(data["cells"])]
        if "labels" in data:
            resolved["labels"] = {self._resolve_label(word, varied): text for word, text in data["labels"].items()}
        return resolved

    def _resolve_label(self, word: str, varied: Collection[str]) -> str:
        """Return the name of a label with the full name of its setting, if it is `SETTING` or `SETTING:VALUE`."""
        setting, colon, value = word.partition(":")
        found = find_settings(setting, {*varied, *self._full_names.values()})
        return self._full_names.get(setting, found[0] if len(found) == 1 else setting) + colon + value

    def resolve_settings(self, values: Mapping[str, Any], section: str = "", prefix: str = "") -> dict[str, Any]:
        """Return values by the full names of their settings.

        Args:
            values: a value, or a list of values, for each setting.
            section: the prefix of the names in `places`, such as `grid.`.
            prefix: `evaluate.` for evaluation settings that are written without this prefix.

        """
        resolved: dict[str, Any] = {}
        for word, value in values.items():
            place = self.places.get(find_nearest_key(f"{section}{word}", self.places), Place(""))
            where = place.text
            is_section = word in SECTIONS and _has_mapping(value)
            name = word if is_section else resolve_name(f"{prefix}{word}", self._scope, where).removeprefix(prefix)
            if name in resolved:
                raise ConfigError(f"{where}: {word}: sets {name} a second time", "name each setting once")
            empty = find_empty_mapping(value, word)
            if empty and not (is_section and isinstance(value, list)):  # one row of a grid may keep a section
                raise ConfigError(f"{where}: {empty}: {EMPTY_PROBLEM}")
            resolved[name] = read_value(name, value)
            self.places[section + name] = place
            self._full_names[word] = name
        return resolved

    def _resolve_sections(self, data: Mapping[str, Any], sections: Iterable[str], place: str = "") -> dict[str, Any]:
        present = [section for section in sections if section in data]
        return {**data, **{section: self.resolve_settings(data[section], f"{place}{section}.") for section in present}}

    def _resolve_cell(self, cell: Mapping[str, Any], place: str) -> dict[str, Any]:
        resolved = self._resolve_sections(cell, ("set", "grid"), place)
        if "evaluate" in cell:
            resolved["evaluate"] = self.resolve_settings(cell["evaluate"], f"{place}evaluate.", EVALUATION_PREFIX)
        # an id such as `lr_{lr}` refers to a setting of its grid by the last part of the name
        endings = {word.rpartition(".")[2]: self._full_names[word].rpartition(".")[2] for word in cell.get("grid", ())}
        resolved["id"] = re.sub(r"(?<=\{)\w+", lambda word: endings.get(word[0], word[0]), cell["id"])
        return resolved


def read_value(setting: str, value: Any) -> Any:
    """Normalise precision names, and parse numbers such as 1e-5, which YAML reads as strings."""
    if isinstance(value, list):
        return [read_value(setting, item) for item in value]
    if ends_with(setting, "precision"):
        return _PRECISIONS.get(str(value), value)
    if not isinstance(value, str) or value.isdigit() or setting in ENCODER_SETTINGS:  # a run key can look like a number
        return value
    return float(value) if re.fullmatch(NUMBER_PATTERN, value) and math.isfinite(float(value)) else value


def find_empty_mapping(value: Any, key: str) -> str:
    """Return the dotted key of a `{}` that would be ignored, or an empty string."""
    if isinstance(value, list):
        inner = [(item, key) for item in value]
    elif isinstance(value, Mapping) and value:
        inner = [(item, f"{key}.{name}".removeprefix(".")) for name, item in value.items()]
    else:
        return key if value == {} and not key.endswith(CLEARABLE_SECTIONS) else ""
    return next(filter(None, starmap(find_empty_mapping, inner)), "")


def _has_mapping(value: Any) -> bool:
    """Return whether a value, or one of the values of a grid, replaces a whole section."""
    return any(isinstance(item, Mapping) for item in as_list(value))
