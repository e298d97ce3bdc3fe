"""Read the settings in recipes, evaluations, views files and methods, which accept the same names as `--set`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from harness.config.names import read_with_bases
from harness.config.setting_names import (
    ENCODER_SETTINGS,
    EVALUATION_PREFIX,
    VIEWS,
    VIEWS_KEYS,
    NameResolver,
    Scope,
    find_settings,
    split_views,
)
from harness.config.yaml_document import YamlDocument
from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError, from_dict
from harness.core.paths import display_path
from harness.specs.method_file import PROBE_PREFIX, MethodFile, read_method
from harness.specs.run_key import is_within
from harness.specs.views import FurtherViews

_IDENTITY_KEYS = ("recipe_version", "kind", "evaluation", "evaluation_version")  # not settings, so no aliases
_EXPERIMENT_KEYS = ("evaluate", "methods", "cells", "set", "grid", "paired", "search", "seeds")
# the table determines the images and the loss of a linear probe
_PROBE_SETTINGS = ("optimizer", "learning_rates", "weight_decay", "epochs", "batch_size")


class FileSettings(NamedTuple):
    """The values of one file by their full dotted names, and the file and line of each."""

    values: dict[str, Any]
    places: dict[str, str]


def read_settings(document: YamlDocument, scope: Scope, prefix: str = "") -> FileSettings:
    """Return a file's values, ignoring `extends`. `prefix`, such as `evaluate.`, is implied before each name."""
    values: dict[str, Any] = {}
    for word, value in _list_values(document.data):
        if word in values:  # once with dots, and once inside its section
            raise document.error(word, "is set a second time; name each setting once")
        values[word] = value
    if not prefix:
        _check_recipe_keys(document)
    values.pop("extends", None)
    resolver = NameResolver(scope, {word: document.where(word) for word in values})
    identity = {key: values.pop(key) for key in _IDENTITY_KEYS if key in values}
    resolved = identity | resolver.resolve_settings(values, prefix=prefix)
    places = {name: resolver.origins[name] for name in resolved}
    return FileSettings(arrange_views(resolved, prefix), arrange_views(places, prefix))


def _check_recipe_keys(recipe: YamlDocument) -> None:
    """Raise ConfigError for keys that belong in an experiment file or on the command line."""
    file = display_path(recipe.path)
    for key in map(str, recipe.data):
        if key.partition(".")[0] in _EXPERIMENT_KEYS:
            remedy = f"give it on the command line, or in an experiment file with `recipe: {file}`"
            raise recipe.error(key, f"a recipe has only the settings of one pretraining run; {remedy}")
    if isinstance(method := recipe.data.get("method"), str):
        raise recipe.error("method", f"leave it out, and name the method in the command: `harness run {method} {file}`")


def _list_values(data: Mapping[str, Any], section: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in data.items():
        key = f"{section}{name}"
        if isinstance(value, Mapping) and not _replaces_mapping(key, value):
            yield from _list_values(value, f"{key}.")
        else:
            yield key, value


def _replaces_mapping(key: str, value: Mapping[str, Any]) -> bool:
    """Return whether a mapping in a recipe is the whole value of a setting, rather than a change of some entries."""
    if key != f"{VIEWS}.further":
        return key.endswith("arguments") and not value
    try:
        from_dict(dict[str, FurtherViews], value, bounded=False)
    except StructureError:
        return False
    return True


def arrange_views(values: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Expand settings to both views, and put individual augmentations last, so that they override a views file."""
    split = split_views(values, prefix)
    inside_views = tuple(f"{key}." for key in VIEWS_KEYS)
    return {key: split[key] for key in sorted(split, key=lambda key: key.startswith(inside_views))}


def nest_settings(values: Mapping[str, Any]) -> dict[str, Any]:
    """Convert dotted names to nested mappings. A key inside a section overrides the section's earlier value."""
    nested: dict[str, Any] = {}
    for key, value in values.items():
        *sections, last = key.split(".")
        target = nested
        for section in sections:
            inner = target.get(section)
            target[section] = dict(inner) if isinstance(inner, Mapping) else {}
            target = target[section]
        target[last] = value
    return nested


def read_recipe_files(name: str, where: str) -> dict[str, dict[str, Any]]:
    """Return the values of each file in a recipe's `extends` chain, by name. The root file comes first."""
    documents = read_with_bases("recipes", name, where)
    scope = Scope(dict.fromkeys(documents, where), {})
    return {reference: read_settings(documents[reference], scope).values for reference in reversed(documents)}


def map_encoders(data: Mapping[str, Any], convert: Callable[[str, str], str], section: str = "") -> dict[str, Any]:
    """Apply `convert(setting, word)` to each encoder reference in the content of a recipe."""
    converted = dict(data)
    for name, value in data.items():
        key = f"{section}{name}"
        if isinstance(value, Mapping):
            converted[name] = map_encoders(value, convert, f"{key}.")
        elif isinstance(value, str) and (found := find_settings(key, ENCODER_SETTINGS)):
            converted[name] = convert(found[0], value)
    return converted


def list_encoders(document: YamlDocument) -> dict[str, str]:
    """Return a recipe's references to its encoder and initial weights, by setting."""
    words: dict[str, str] = {}
    map_encoders(document.data, words.setdefault)
    return words


def read_method_settings(path: Path) -> MethodFile:
    """Read the file of a method, and give the settings of its recipe and of its probe their full names."""
    method = read_method(path)
    where = f"{method.where}: recipe"
    resolver = NameResolver(Scope({}, {}, methods=[method], kinds=["linear"]), {"": where})
    recipe = arrange_views(resolver.resolve_settings(method.recipe))
    for key in recipe:
        if key.startswith(EVALUATION_PREFIX):
            raise ConfigError(f"{where}: {key}: the settings of a method's probe start with `{PROBE_PREFIX}`")
        if key == "data.dataset":
            raise ConfigError(f"{where}: {key}: cannot be set by a method", "name the dataset with --data")
        if any(is_within(key, name) or is_within(name, key) for name in method.fixed if name not in method.unused):
            raise ConfigError(f"{where}: {key}: is fixed by the other arguments of @method and by the signature")
    if method.objective.get("objective.predictor") is False:
        recipe = {"model.predictor": None} | recipe
    probe = resolver.resolve_settings(method.probe, prefix=EVALUATION_PREFIX)
    for key in probe:
        if key not in _PROBE_SETTINGS:
            known = ", ".join(PROBE_PREFIX + name for name in _PROBE_SETTINGS)
            raise ConfigError(f"{where}: {PROBE_PREFIX}{key}: cannot be set by a method", f"use {known}")
    if isinstance(probe.get("learning_rates"), int | float):
        probe["learning_rates"] = [probe["learning_rates"]]
    return replace(method, recipe=recipe, probe=probe)
