"""Hold the values of a YAML file with the changes from cells and profiles, and track each value's origin."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any, TypeVar, get_args, get_type_hints

from harness.config.setting_names import suggest_settings
from harness.config.site_settings import data_folder
from harness.config.yaml_document import YamlDocument, find_nearest_key
from harness.core.errors import ConfigError, DataError, InapplicableSettingError
from harness.core.from_dict import InapplicableKeyError, StructureError, UnknownKeyError, from_dict
from harness.specs.custom_method import METHOD_SETTINGS_KEY
from harness.specs.datasets import dataset_facts, depends_on_folder
from harness.specs.meanings import list_settings
from harness.specs.run_key import flatten_settings, is_within

T = TypeVar("T")


class LayeredConfig:
    """The values of a YAML file, some of which can be replaced by table cells and profiles.

    Error messages name the file and line that set the invalid value. Values are never modified in place, so a copy can
    share them with the original. `literal` holds the keys that profiles must not scale. Messages prepend `prefix` to
    each key, as on the command line.
    """

    def __init__(self, document: YamlDocument, prefix: str = "") -> None:
        self._data = document.data
        self._base = document
        self._prefix = prefix
        self._where: dict[str, str] = {}
        self.literal: frozenset[str] = frozenset()

    def copy(self) -> LayeredConfig:
        return copy.copy(self)

    def where(self, key: str) -> str:
        """Return the file and line, or the option, that last set a value or its enclosing section."""
        return self._where.get(find_nearest_key(key, self._where)) or self._base.where(key)

    def error(self, key: str, problem: str, where: str = "") -> ConfigError:
        """Return an error for a setting. `where` defaults to the origin of the setting's value."""
        return ConfigError(f"{where or self.where(key)}: {self._prefix}{key}: {problem}")

    def get(self, key: str) -> Any:
        value: Any = self._data
        for name in key.split("."):
            value = value[name]
        return value

    def has(self, key: str) -> bool:
        try:
            self.get(key)
        except (KeyError, TypeError):
            return False
        return True

    def flatten(self) -> dict[str, Any]:
        """Return all values by their dotted keys."""
        return dict(flatten_settings(self._data))

    def suggest(self, key: str, names: Iterable[str] = ()) -> str:
        """Return suggestions for an unknown key."""
        return suggest_settings(key, [self._prefix + name for name in names or self.flatten()])

    def set(self, key: str, value: Any, where: str) -> None:
        """Replace the value of an existing dotted key; raise ConfigError if the key does not exist."""
        target: Any = self._data
        for name in key.split("."):
            if not isinstance(target, Mapping):
                raise self.error(key, f"the value {target!r} has no keys", where)
            if key == f"model.arguments.{name}" and name not in ("model", "arguments"):
                break  # only timm knows which arguments a model has
            if name not in target:
                unknown = self.error(key, f"unknown key '{name}'; {self.suggest(key)}", where)
                if key.startswith(f"data.views.further.{name}."):  # another method may have these views
                    raise InapplicableSettingError(unknown.problem, setting=key)
                raise unknown
            target = target[name]
        if isinstance(target, int | float) and isinstance(value, list):
            example = f"--grid {self._prefix}{key}={','.join(map(str, value))}"
            raise self.error(key, f"takes one value, not {value}; to compare several, use {example}", where)
        if self._prefix and isinstance(target, list) and isinstance(value, int | float):
            value = [value]  # an evaluation tries each value of a list, such as its learning rates
        if key.startswith(f"{METHOD_SETTINGS_KEY}."):  # the type of a method's setting is the type of its default
            try:
                value = from_dict(type(target), value, key)
            except StructureError as error:
                raise ConfigError(f"{where}: {error}") from None
        self._data = _replace_nested(self._data, key.split("."), value)
        self._where = {name: place for name, place in self._where.items() if not is_within(name, key)}
        self._where[key] = where
        self.literal = frozenset(name for name in self.literal if not is_within(name, key))

    def note_places(self, places: Mapping[str, str]) -> None:
        """Record the file and line of values inside a section that was just set."""
        self._where = {**self._where, **places}

    def add(self, key: str, value: Any) -> None:
        """Add a key that no file may set, such as the seed or a property of the dataset."""
        if self.has(key):
            raise self.error(key, "cannot be set here; it is determined by the dataset or the table")
        self._data = _replace_nested(self._data, key.split("."), value)

    def build(self, cls: type[T], check: Callable[[T], None]) -> T:
        """Return the values as a validated dataclass. Errors name the origin of the invalid value."""
        try:
            built = from_dict(cls, self._data)
            check(built)
        except StructureError as error:
            problem = error.problem
            if isinstance(error, UnknownKeyError):
                meant = self.suggest(error.key, list_settings(cls))
                problem = f"unknown key '{error.key.rpartition('.')[2]}'; {meant}"
            # if two values conflict, blame the value that was changed last
            changed = [key for key in self._where if key in (error.key, error.conflicts_with)]
            cause = changed[-1] if changed else error.key
            located = self.error(error.key, problem, self.where(cause))
            if isinstance(error, InapplicableKeyError):
                raise InapplicableSettingError(located.problem, setting=error.key) from None
            raise located from None
        return built


def _replace_nested(data: Mapping[str, Any], names: Sequence[str], value: Any) -> dict[str, Any]:
    """Return a copy of `data` in which the value at the path `names` is replaced."""
    first, *rest = names
    if rest:
        value = _replace_nested(data[first], rest, value)
    return {**data, first: value}


def with_defaults(config: LayeredConfig, cls: type) -> LayeredConfig:
    """Add default values for all optional settings that a file leaves out, so that cells can change these settings."""
    for key, value in list_defaults(cls).items():
        section = key.rpartition(".")[0]
        has_section = not section or (config.has(section) and isinstance(config.get(section), dict))
        if has_section and not config.has(key):
            config.add(key, value)
    return config


@cache
def list_defaults(cls: type) -> dict[str, Any]:
    """Return the default values of all settings that a file may leave out, by dotted key."""
    defaults: dict[str, Any] = {}
    hints = get_type_hints(cls)
    for field in fields(cls):
        hint = hints[field.name]
        if is_dataclass(hint) and isinstance(hint, type):
            defaults |= {f"{field.name}.{key}": value for key, value in list_defaults(hint).items()}
        elif field.default is not MISSING:
            defaults[field.name] = field.default
        elif field.default_factory is not MISSING:
            defaults[field.name] = field.default_factory()
        elif type(None) in get_args(hint):
            defaults[field.name] = None
    return defaults


def with_derived_settings(config: LayeredConfig, placeholders: Mapping[str, Any]) -> LayeredConfig:
    """Return a copy of `config` that also contains the values in `placeholders` and the properties of the dataset."""
    config = config.copy()
    for key, value in placeholders.items():
        config.add(key, value)
    if config.has("data.dataset"):  # validation reports a missing dataset later
        name = str(config.get("data.dataset"))
        try:  # looking up the folder for every spec would make planning 10 % slower
            facts = dataset_facts(name, data_folder() if depends_on_folder(name) else None)
        except DataError as error:
            raise config.error("data.dataset", str(error)) from None
        for fact, value in facts.spec_fields().items():
            config.add(f"data.{fact}", value)
    return config
