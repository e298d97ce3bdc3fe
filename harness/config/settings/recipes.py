"""Read recipes, evaluations and views files as layers: a flat mapping from full names to values for each file.

These files accept the same names as `--set`, nested or dotted, and may extend another file of their kind.
"""

from collections.abc import Callable, Mapping
from typing import Any

from harness.config.find_files import USUAL_RECIPES, FileKind, is_file_name, read_with_bases
from harness.config.place import Place, name_built_in_file
from harness.config.settings.full_names import EMPTY_PROBLEM, find_empty_mapping, read_value
from harness.config.settings.layers import Assignment, Layer, flatten_mapping, spell_out
from harness.config.settings.names import ENCODER_SETTINGS, EVALUATION_PREFIX, VIEWS, find_settings
from harness.config.settings.scope import Scope, resolve_name
from harness.config.yaml_document import YamlDocument
from harness.core.from_dict import unknown_name_message
from harness.core.paths import display_path
from harness.specs.kinds import find_kinds

# what each kind of file implies before its names, so that `epochs` in an evaluation means `evaluate.epochs`
_PREFIXES = {"recipes": "", "evaluations": EVALUATION_PREFIX, "views": f"{VIEWS}."}
_IDENTITY_KEYS = ("recipe_version", "kind", "evaluation", "evaluation_version")  # not settings, so no aliases
_EXPERIMENT_KEYS = ("evaluate", "methods", "cells", "set", "grid", "paired", "search", "seeds")  # a recipe refuses them


def read_layers(kind: FileKind, name: str, where: str, scope: Scope) -> dict[str, Layer]:
    """Return a layer for each file in a chain of `extends`, root first. An evaluation's settings have no prefix.

    `name` is a built-in file or a path, `where` is the place that names it, and `scope` decides what short names mean.

    >>> layers = read_layers("recipes", "simclr_r50_300ep", "--method", Scope({}, {}))
    >>> layers["simclr_r50_300ep"]["optimizer.base_lr"].value
    0.3
    """
    layers = {}
    for file, document in reversed(read_with_bases(kind, name, where).items()):
        if kind == "recipes":
            _check_recipe_keys(document)
        is_users_file = is_file_name(file)  # no profile scales its values
        layers[file] = _read_layer(document, scope, _PREFIXES[kind], is_literal=is_users_file)
    return layers


def _read_layer(document: YamlDocument, scope: Scope, prefix: str, *, is_literal: bool) -> Layer:
    if not document.data:
        raise document.error("", "has no settings")
    if empty := find_empty_mapping(document.data, ""):
        raise document.error(empty, EMPTY_PROBLEM)
    built_in_file = name_built_in_file(document.path)
    layer = {}
    for word, written in flatten_mapping(document.data):
        if word == "extends":
            continue
        where = document.where(word)
        name = word
        value = written
        if word not in _IDENTITY_KEYS:
            name = resolve_name(prefix + word, scope, where)
            value = read_value(name, written)
        if name in layer:
            raise document.error(word, f"sets {name} a second time; name each setting once")
        layer[name] = Assignment(value, Place(where, built_in_file=built_in_file), is_literal)
    return spell_out({name.removeprefix(EVALUATION_PREFIX): setting for name, setting in layer.items()})


def read_kind(evaluation: str, where: str | None = None) -> str:
    """Return the kind of an evaluation, which the root of its chain of `extends` states."""
    *_, root = read_with_bases("evaluations", evaluation, where).values()
    if "kind" not in root.data:
        raise root.error("kind", "is missing")
    kind = root.data["kind"]
    if not isinstance(kind, str) or kind not in find_kinds():
        raise root.error("kind", unknown_name_message(kind, find_kinds(), "kind of evaluation"))
    return kind


def _check_recipe_keys(recipe: YamlDocument) -> None:
    """Raise ConfigError for keys that belong in an experiment file or on the command line."""
    file = display_path(recipe.path)
    for key in map(str, recipe.data):
        if key.partition(".")[0] in _EXPERIMENT_KEYS:
            remedy = f"give it on the command line, or in an experiment file with `recipe: {file}`"
            raise recipe.error(key, f"a recipe has only the settings of one pretraining run; {remedy}")
    if isinstance(method := recipe.data.get("method"), str):
        if method in USUAL_RECIPES:  # in the command, it would be another row
            raise recipe.error("method", f"leave it out, and write `extends: {method}`")
        raise recipe.error("method", f"leave it out, and name the method in the command: `harness run {method} {file}`")


def map_encoders(data: Mapping[str, Any], convert: Callable[[str, str], str], section: str = "") -> dict[str, Any]:
    """Apply `convert(setting, word)` to each encoder reference in the content of a recipe.

    >>> map_encoders({"backbone": "mine.pt", "lr": 0.1}, lambda setting, word: f"{setting} is {word}")
    {'backbone': 'model.encoder is mine.pt', 'lr': 0.1}
    """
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
    map_encoders(document.data, words.setdefault)  # only collects them
    return words
