"""Decide which one setting a short name means. That depends on the recipes, methods and evaluations of a command.

For example, `evaluate.lr` is `evaluate.learning_rates` for a linear probe, and is unknown for k-NN.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cache, cached_property
from itertools import chain
from pathlib import Path
from typing import Any

from harness.config.find_files import FileKind, read_with_bases
from harness.config.settings.names import (
    EVALUATION_PREFIX,
    OF_BOTH_VIEWS,
    OPEN_SECTIONS,
    SECTIONS,
    VIEWS,
    ends_with,
    find_settings,
    suggest_settings,
)
from harness.core.errors import ConfigError
from harness.core.text import join_words
from harness.specs.kinds import find_kinds
from harness.specs.meanings import has_list_type, list_settings
from harness.specs.method_file import MethodFile, read_method
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import flatten_settings, is_within
from harness.specs.views import ViewSpec


@dataclass(frozen=True)
class Scope:
    """The runs against which setting names are resolved. Files are read only when a short name requires it.

    Attributes:
        recipes: each recipe or method file, with the file and line, or the option, that names it.
        evaluations: the same for each evaluation.
        overrides: (name, value) pairs that override the recipes. A value may be a list of swept values.
        methods, kinds: additional methods that have already been read, and additional kinds of evaluation.

    """

    recipes: Mapping[str, str]
    evaluations: Mapping[str, str]
    overrides: Collection[tuple[str, Any]] = ()
    methods: Collection[MethodFile] = ()
    kinds: Collection[str] = ()

    @cached_property
    def pretraining_names(self) -> list[str]:
        """Return the settings that at least one of the pretraining runs can change."""
        names = [name for name, _ in self.overrides if name.startswith(OPEN_SECTIONS)]
        for values, fixed in self._recipes:
            names += [name for name in list_pretraining_names() if name not in fixed]
            names += [name for name in values if name.startswith(OPEN_SECTIONS)]
        return list(dict.fromkeys(names))

    @cached_property
    def evaluation_names(self) -> list[str]:
        return list(dict.fromkeys(chain(*map(_list_evaluation_names, self.all_kinds))))

    @cached_property
    def all_kinds(self) -> list[str]:
        evaluations = [_read_values("evaluations", name, where) for name, where in self.evaluations.items()]
        named = [*self.kinds, *(values.get("kind") for values in evaluations)]
        return [kind for kind in find_kinds() if kind in named]

    def has_value(self, setting: str, value: str) -> bool:
        """Return whether a setting has this value in any of the pretraining runs."""
        given = [*self.overrides]
        for values, _ in self._recipes:
            given += values.items()
        return any(value in as_list(values) and ends_with(setting, name) for name, values in given)

    @cached_property
    def _recipes(self) -> list[tuple[dict[str, Any], Collection[str]]]:
        """Return the values of each recipe or method, and the settings that a method's file determines."""
        recipes: list[tuple[dict[str, Any], Collection[str]]] = []
        methods = [*self.methods]
        for name, where in self.recipes.items():
            if name.endswith(".py"):
                methods.append(read_method(Path(name)))
            else:
                recipes.append((_with_views(_read_values("recipes", name, where), where), ()))
        for method in methods:
            values = method.recipe | dict(flatten_settings(method.fixed))
            recipes.append((_with_views(values, method.where), method.fixed.keys()))
        return recipes


def _with_views(values: dict[str, Any], where: str) -> dict[str, Any]:
    """Return a recipe's values, including the values from its views file."""
    views = next((values[word] for word in reversed(values) if find_settings(word, [VIEWS])), None)
    if not isinstance(views, str) or views.endswith(".py"):
        return values
    return values | dict(flatten_settings(_read_values("views", views, where), f"{VIEWS}."))


def _read_values(kind: FileKind, name: str, where: str) -> dict[str, Any]:
    """Return the values of a file and of the files that it extends, by dotted name."""
    values: dict[str, Any] = {}
    for document in reversed(read_with_bases(kind, name, where).values()):
        values |= flatten_settings(document.data)
    return values


@cache
def list_pretraining_names() -> tuple[str, ...]:
    return (*list_settings(PretrainSpec), VIEWS, *OF_BOTH_VIEWS)


@cache
def _list_evaluation_names(kind: str) -> tuple[str, ...]:
    return tuple(EVALUATION_PREFIX + name for name in list_settings(find_kinds()[kind]))


def resolve_name(word: str, scope: Scope, where: str) -> str:
    """Return the full name of a setting. Raise ConfigError if `word` is unknown or ambiguous.

    `word` refers to a pretraining setting unless it starts with `evaluate.`. An unknown name inside a known section is
    returned unchanged, because validating that section gives a better error.

    >>> scope = Scope(recipes={"byol_r50_300ep": "--method"}, evaluations={"linear_imagenet": "--evaluate"})
    >>> [resolve_name(word, scope, "--set") for word in ("tau", "blur_prob", "evaluate.lr", "arguments.depth")]
    ['objective.tau_base', 'data.views.blur_prob', 'evaluate.learning_rates', 'model.arguments.depth']
    """
    name = _find_name(word, scope, where)
    if name is None:
        hint = suggest_settings(word, [*scope.pretraining_names, *scope.evaluation_names])
        raise ConfigError(f"{where}: {word}: unknown setting", hint)
    return name


def check_shorthand(word: str, scope: Scope, typed: str) -> None:
    """Raise ConfigError if `--word VALUE` or `word=VALUE` is not a setting. The user may have meant an option."""
    name = _find_name(word, scope, typed) or word
    known = [*list_pretraining_names(), *scope.evaluation_names]
    if not any(is_within(setting, name) or is_within(name, setting) for setting in known):
        hint = suggest_settings(word, [*scope.pretraining_names, *scope.evaluation_names])
        raise ConfigError(f"{typed}: unknown option or setting", f"{hint}, and --help all options")


def takes_list(name: str, scope: Scope) -> bool:
    """Return whether the value of a setting, given by its full name, is a list."""
    if name.startswith(EVALUATION_PREFIX):
        return any(has_list_type(find_kinds()[kind], name.removeprefix(EVALUATION_PREFIX)) for kind in scope.all_kinds)
    if name.startswith(f"{VIEWS}."):
        return has_list_type(ViewSpec, name.rpartition(".")[2])
    return has_list_type(PretrainSpec, name)


def _find_name(word: str, scope: Scope, where: str) -> str | None:
    """Return the full name of a setting, or None if it is unknown; raise ConfigError if it is ambiguous."""
    if word == "recipe_version":  # not a setting, but a cell can increase it to get new run keys
        return word
    if name := _find_in_open_sections(word):
        return name
    is_evaluation = word.startswith(EVALUATION_PREFIX)
    if word in (scope.evaluation_names if is_evaluation else list_pretraining_names()):
        return word
    if is_evaluation:
        found = find_settings(word.removeprefix(EVALUATION_PREFIX), scope.evaluation_names)
    else:
        # a setting that a method's code fixes is reported later
        found = find_settings(word, scope.pretraining_names) or find_settings(word, list_pretraining_names())
        found += _list_other_meanings(word, scope)
    if len(found) > 1:
        candidates = join_words([f"'{name}'" for name in found], "or")
        raise ConfigError(
            f"{where}: {word}: can mean {candidates}", "use the full name; to change several, repeat the option"
        )
    if found:
        return found[0]
    if is_evaluation or word.partition(".")[0] in SECTIONS:
        return word
    return None


def _find_in_open_sections(word: str) -> str | None:
    """Complete a word that starts with an ending of an open section, such as `further.local.count`."""
    for section in OPEN_SECTIONS:
        last_part = section.split(".")[-2] + "."
        start, found, rest = word.partition(last_part)
        if found and ends_with(section, start + last_part):
            return section + rest
    return None


def _list_other_meanings(word: str, scope: Scope) -> list[str]:
    """Return other settings that the literature on these methods calls by this name."""
    if word == "momentum" and scope.has_value("objective.target", "ema"):
        return ["objective.tau_base"]
    if word in ("alpha", "beta") and _is_raft(scope):  # RAFT's α and β weigh the two terms of its loss
        return ["objective.cross_model"]
    return []


def _is_raft(scope: Scope) -> bool:
    return scope.has_value("objective.name", "align") or any(name.startswith("raft") for name in scope.recipes)


def as_list(value: Any) -> list[Any]:
    """Return the values of a grid, or a list of the single value."""
    return list(value) if isinstance(value, list | tuple) else [value]
