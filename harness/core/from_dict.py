"""Convert plain data from YAML or JSON into frozen dataclasses, with strict checks.

Error messages contain the dotted key of the wrong value, such as `model.width`. Errors are raised for unknown and
missing keys, for text in place of a number, and for values that the dataclass does not allow. An int is accepted where
a float is expected (1 becomes 1.0); nothing else is converted.

A type such as `Annotated[float, Bounds(above=0)]` limits the values of a field. Each annotation is called with the
converted value and its key, and raises StructureError if the value is wrong.
"""

import difflib
import functools
import math
import operator
import sys
import types
from collections.abc import Callable, Iterable, Mapping
from dataclasses import MISSING, dataclass, fields, is_dataclass
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

_Convert = Callable[[object, str], Any]  # converts a value; the text is the dotted path of the value
_COMPARISONS = {"at_least": operator.ge, "above": operator.gt, "at_most": operator.le, "below": operator.lt}


class StructureError(ValueError):
    """Raised if a value does not fit the type that a dataclass declares. `key` is the dotted path of the value.

    `conflicts_with` is the path of a second value, if only the two together are wrong.
    """

    def __init__(self, key: str, problem: str, conflicts_with: str = "") -> None:
        super().__init__(f"{key}: {problem}" if key else problem)
        self.key = key
        self.problem = problem
        self.conflicts_with = conflicts_with


class UnknownKeyError(StructureError):
    """Raised if a mapping has a key that its dataclass does not declare."""


@dataclass(frozen=True, kw_only=True)
class Bounds:
    """The limits of a number, which must also be finite."""

    at_least: float | None = None
    above: float | None = None
    at_most: float | None = None
    below: float | None = None

    def __call__(self, number: float, key: str) -> None:
        if not -math.inf < number < math.inf:
            raise StructureError(key, f"must be a finite number, not {number}")
        limits = {name: limit for name, limit in vars(self).items() if limit is not None}
        if not all(_COMPARISONS[name](number, limit) for name, limit in limits.items()):
            wanted = " and ".join(f"{name.replace('_', ' ')} {limit:g}" for name, limit in limits.items())
            raise StructureError(key, f"must be {wanted}, not {number}")


def typed_keys(**hints: Any) -> Callable[[Mapping[str, Any], str], None]:
    """Return an annotation for a mapping with arbitrary keys, which checks the types of these keys if it has them."""

    def check(values: Mapping[str, Any], key: str) -> None:
        for name, hint in hints.items():
            if name in values:
                from_dict(hint, values[name], f"{key}.{name}")

    return check


def from_dict[T](cls: type[T], data: object, key: str = "", bounded: bool = True) -> T:
    """Convert `data` to the dataclass `cls`; `key` is the dotted path of `data` in its file, for error messages.

    Unless `bounded`, the annotations of fields are ignored.
    """
    hint: Any = cls
    value: T = _converter(hint, bounded)(data, key)
    return value


def unknown_name_message(name: object, known: Iterable[object], what: str = "key", also: Iterable[str] = ()) -> str:
    """Return an error message for an unknown name.

    The message suggests the most similar name in `known` or `also`. If no name is similar, the message lists all names
    in `known`.
    """
    names = [str(known_name) for known_name in known]
    near = difflib.get_close_matches(str(name), [*names, *also], n=1)
    if near:
        return f"unknown {what} '{name}'; did you mean '{near[0]}'?"
    return f"unknown {what} '{name}'; known: {', '.join(names) or 'none'}"


@functools.cache
def _converter(hint: Any, bounded: bool) -> _Convert:
    """Return the function that converts values to a type.

    There is one function for each type, because inspecting types is slow, and all tables have a million settings.
    """
    if hint is Any:
        return _convert_anything
    if is_dataclass(hint):
        return functools.partial(_convert_dataclass, hint, bounded)
    if get_origin(hint) is Literal:
        return functools.partial(_convert_literal, get_args(hint))
    generics = {
        Annotated: _convert_annotated,
        tuple: _convert_tuple,
        dict: _convert_mapping,
        Union: _convert_union,
        types.UnionType: _convert_union,
    }
    if get_origin(hint) in generics:
        return functools.partial(generics[get_origin(hint)], get_args(hint), bounded)
    return functools.partial(_convert_scalar, hint)


@functools.cache
def _field_converters(cls: type, bounded: bool) -> dict[str, tuple[_Convert, bool]]:
    """Return how every field of a dataclass is converted, and whether the field may be left out."""
    hints = get_type_hints(cls, include_extras=bounded)
    converters = {}
    for field in fields(cls):
        is_optional = field.default is not MISSING or field.default_factory is not MISSING
        converters[field.name] = _converter(hints[field.name], bounded), is_optional
    return converters


def _convert_dataclass(cls: Any, bounded: bool, data: object, key: str) -> Any:
    if not isinstance(data, Mapping):
        raise StructureError(key, f"must be a mapping, not {_describe_value(data)}")
    declared = _field_converters(cls, bounded)
    prefix = f"{key}." if key else ""
    for name in data:
        if name not in declared:
            raise UnknownKeyError(f"{prefix}{name}", unknown_name_message(name, declared))
    values = {}
    for name, (convert, optional) in declared.items():
        if name in data:
            values[name] = convert(data[name], f"{prefix}{name}")
        elif not optional:
            raise StructureError(f"{prefix}{name}", "is missing")
    return cls(**values)


def _convert_annotated(of: tuple[Any, ...], bounded: bool, data: object, key: str) -> Any:
    hint, *checks = of
    value = _converter(hint, bounded)(data, key)
    for check in checks:
        check(value, key)
    return value


def _convert_tuple(of: tuple[Any, ...], bounded: bool, data: object, key: str) -> tuple[Any, ...]:
    if not isinstance(data, list | tuple):
        raise StructureError(key, f"must be a list, not {_describe_value(data)}")
    if of[-1] is Ellipsis:
        convert = _converter(of[0], bounded)
        return tuple(convert(item, f"{key}[{i}]") for i, item in enumerate(data))
    if len(of) != len(data):
        raise StructureError(key, f"must have {len(of)} values, not {len(data)}")
    return tuple(_converter(of[i], bounded)(item, f"{key}[{i}]") for i, item in enumerate(data))


def _convert_mapping(of: tuple[Any, ...], bounded: bool, data: object, key: str) -> dict[Any, Any]:
    if not isinstance(data, Mapping):
        raise StructureError(key, f"must be a mapping, not {_describe_value(data)}")
    convert_name, convert_value = (_converter(hint, bounded) for hint in of)
    return {convert_name(name, key): convert_value(value, f"{key}.{name}") for name, value in data.items()}


def _convert_union(options: tuple[Any, ...], bounded: bool, data: object, key: str) -> Any:
    if data is None and type(None) in options:
        return None
    rest = [option for option in options if option is not type(None)]
    if len(rest) == 1:
        return _converter(rest[0], bounded)(data, key)
    for option in rest:
        try:
            return _converter(option, bounded)(data, key)
        except StructureError:
            continue
    names = [getattr(option, "__name__", str(option)) for option in rest]
    raise StructureError(key, f"{_describe_value(data)} is not one of {', '.join(names)}")


def _convert_literal(options: tuple[Any, ...], data: object, key: str) -> object:
    if data not in options or isinstance(data, bool):
        raise StructureError(key, f"must be one of {', '.join(map(str, options))}, not {_describe_value(data)}")
    return data


def _convert_anything(data: object, _key: str) -> Any:
    return data


def _convert_scalar(hint: Any, data: object, key: str) -> Any:
    if type(data) is int and abs(data) > sys.float_info.max:
        raise StructureError(key, "is too large a number")
    if type(data) is hint:
        return data
    if hint is float:
        if isinstance(data, int | float) and not isinstance(data, bool):
            return float(data)
        raise StructureError(key, f"must be a number, not {_describe_value(data)}{_number_hint(data)}")
    if hint is int:
        if isinstance(data, int) and not isinstance(data, bool):
            return data
        raise StructureError(key, f"must be a whole number, not {_describe_value(data)}{_number_hint(data)}")
    if isinstance(data, hint):
        return data
    names = {bool: "true or false", str: "text"}
    raise StructureError(key, f"must be {names.get(hint, hint)}, not {_describe_value(data)}")


def _number_hint(data: object) -> str:
    """Explain how to write a number that YAML 1.1 reads as text, such as 1.0e-6 instead of 1e-6."""
    if not isinstance(data, str):
        return ""
    try:
        number = float(data)
    except ValueError:
        return ""
    if not math.isfinite(number):
        return ""
    written = str(int(number)) if number.is_integer() and abs(number) < 1e15 else format_yaml_number(number)
    if written == data:
        written += " without quotes"
    return f"; YAML reads {data} as text here, write {written}"


def format_yaml_number(number: float) -> str:
    """Format a finite float so that YAML 1.1 reads it as the same number."""
    mantissa, _, exponent = repr(number).partition("e")
    if exponent and "." not in mantissa:
        return f"{mantissa}.0e{exponent}"
    return repr(number)


def _describe_value(data: object) -> str:
    if data is None:
        return "empty"
    return f"the text '{data}'" if isinstance(data, str) else f"{data!r}"
