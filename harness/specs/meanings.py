"""List the settings of a spec with their defaults, or with their descriptions from `Attributes:` in its docstrings."""

import inspect
import re
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any, get_args, get_origin, get_type_hints

# fields that identify a run, or are determined by its table or its dataset
_NOT_SETTINGS = frozenset(
    {"kind", "recipe_version", "evaluation", "evaluation_version", "subject", "seed"}
    | {"version", "split_id", "store", "is_toy", "definition", "transform"}
)
# an entry such as `flip, grayscale: the probabilities ...`, with the lines that continue it
_ATTRIBUTE = re.compile(r"^ {4}(\w+(?:, \w+)*): (.+(?:\n {8}.+)*)", re.MULTILINE)


def list_settings(cls: type) -> dict[str, str]:
    """Return the description of each setting of a dataclass by dotted name, or "" for an undocumented setting."""
    described = read_attributes(cls)
    hints = get_type_hints(cls)
    meanings: dict[str, str] = {}
    for field in fields(cls):
        hint = hints[field.name]
        if is_dataclass(hint) and isinstance(hint, type):
            meanings |= {f"{field.name}.{name}": meaning for name, meaning in list_settings(hint).items()}
        elif field.name not in _NOT_SETTINGS:
            meanings[field.name] = described.get(field.name, "")
    return meanings


@cache
def list_defaults(cls: type) -> dict[str, Any]:
    """Return the values of all settings that a file may leave out, by dotted name."""
    defaults: dict[str, Any] = {}
    hints = get_type_hints(cls)
    for field in fields(cls):
        hint = hints[field.name]
        if is_dataclass(hint) and isinstance(hint, type):
            defaults |= {f"{field.name}.{name}": value for name, value in list_defaults(hint).items()}
        elif field.default is not MISSING:
            defaults[field.name] = field.default
        elif field.default_factory is not MISSING:
            defaults[field.name] = field.default_factory()
        elif type(None) in get_args(hint):
            defaults[field.name] = None
    return defaults


def has_list_type(cls: type, setting: str) -> bool:
    """Return whether a dataclass has a setting of this dotted name whose value is a list."""
    field, _, rest = setting.partition(".")
    hint = get_type_hints(cls).get(field)
    if is_dataclass(hint) and isinstance(hint, type):
        return has_list_type(hint, rest)
    return any(get_origin(option) is tuple for option in (hint, *get_args(hint)))


def read_attributes(cls: type) -> dict[str, str]:
    """Return the `Attributes:` entries of a class and its bases. Subclasses take precedence."""
    described = {}
    for base in reversed(cls.__mro__):
        _, _, attributes = inspect.cleandoc(base.__doc__ or "").partition("Attributes:")
        for names, meaning in _ATTRIBUTE.findall(attributes):
            for name in names.split(", "):
                described[name] = " ".join(meaning.split())
    return described
