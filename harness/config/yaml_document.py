"""Read a YAML file as plain data, together with the line number of each value, and the values of an option."""

import math
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import yaml

from harness.core.errors import ConfigError, first_line
from harness.core.files import read_file
from harness.core.from_dict import StructureError, from_dict
from harness.core.paths import display_path

# the largest allowed number of values in a file; values that are used again through an alias count each time
_MAX_VALUES = 100_000
# the deepest allowed nesting; some tens of thousands of levels would crash PyYAML's C code
_MAX_DEPTH = 100
# the largest allowed number of characters in a number, because Python parses very long numbers slowly
_MAX_NUMBER_CHARS = 100

# use the C version of PyYAML's loader if it is available: it is much faster, and a report reads a hundred files
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_COLLECTION_TAGS = (yaml.resolver.Resolver.DEFAULT_MAPPING_TAG, yaml.resolver.Resolver.DEFAULT_SEQUENCE_TAG)
_DATE_TAG = "tag:yaml.org,2002:timestamp"
_NUMBER_TAGS = ("tag:yaml.org,2002:int", "tag:yaml.org,2002:float")
# PyYAML accepts these tags on a scalar, and returns bytes or an empty collection
_REFUSED_TAGS = [f"tag:yaml.org,2002:{name}" for name in ("binary", "map", "omap", "pairs", "seq", "set")]


class _DecimalLoader(yaml.SafeLoader):
    """A safe loader that reads 010 as 10, as in YAML 1.2. PyYAML reads it as the octal number 8."""

    def construct_decimal(self, node: yaml.ScalarNode) -> int:
        digits = str(node.value).replace("_", "")
        return int(digits if digits.lstrip("+-").isdigit() else self.construct_yaml_int(node))


_DecimalLoader.add_constructor("tag:yaml.org,2002:int", _DecimalLoader.construct_decimal)


@dataclass(frozen=True)
class YamlDocument:
    """The content of a YAML file. All callers of `read_yaml` share this object, so they must not modify it.

    `lines` gives the line number of every value by its dotted path; the path of a list item ends in its position, as in
    `cells[0]`.
    """

    path: Path
    data: dict[str, Any]
    lines: dict[str, int]

    def where(self, key: str) -> str:
        """Return the file and line of the value at a dotted path.

        If the file does not contain the value, return the line of the nearest section in which the value would be.
        """
        line = self.lines.get(find_nearest_key(key, self.lines), 1)
        return f"{display_path(self.path)}:{line}"

    def error(self, key: str, problem: str) -> ConfigError:
        return ConfigError(f"{self.where(key)}: {key}: {problem}" if key else f"{self.where(key)}: {problem}")


def find_nearest_key(key: str, known: Container[str]) -> str:
    """Return a dotted key if it is known, or else its nearest known parent, such as `cells` for `cells[0].id`."""
    while key and key not in known:
        key = key[: max(key.rfind("."), key.rfind("["), 0)]
    return key


def read_yaml(path: Path) -> YamlDocument:
    """Read a YAML file that contains a mapping; raise ConfigError if the file is missing or invalid.

    A key that occurs twice is an error, whereas PyYAML would silently keep the last value.
    """
    try:
        return _parse_yaml(path, read_file(path).decode("utf-8"))
    except FileNotFoundError:
        raise ConfigError(f"{display_path(path)} does not exist") from None
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ConfigError(f"{display_path(path)}:{line}: not valid YAML: {error.problem}") from None
    # a UnicodeDecodeError means that the file contains characters that YAML does not allow
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        raise ConfigError(f"{display_path(path)}: not valid YAML: {first_line(error)}") from None
    except RecursionError:
        raise ConfigError(f"{display_path(path)}: nests too deeply") from None


def parse_option_values(text: str, option: str, key: str) -> list[Any]:
    """Read the comma-separated values that an option gives to `key`, by the same rules as values in a file."""
    with suppress(yaml.YAMLError, RecursionError, UnicodeError):
        node = _compose(f"[{text}]")
        if isinstance(node, yaml.SequenceNode):
            converter = _NodeConverter(lambda _line: option)
            return [converter.convert(item, key) for item in node.value]
    raise ConfigError(f"{option} {key}={text}: must be values separated by commas")


def document_to_dataclass[T](cls: type[T], document: YamlDocument) -> T:
    """Convert the content of a YAML file to a dataclass; errors name the file and line."""
    try:
        return from_dict(cls, document.data)
    except StructureError as error:
        raise document.error(error.key, error.problem) from None


@lru_cache(maxsize=256)  # room for all YAML files of the project, because many cells read the same files
def _parse_yaml(path: Path, text: str) -> YamlDocument:
    node = _compose(text)
    if not isinstance(node, yaml.MappingNode):
        raise ConfigError(f"{display_path(path)}:1: must hold a mapping of keys to values")
    converter = _NodeConverter(lambda line: f"{display_path(path)}:{line}")
    data = converter.convert(node, "")
    return YamlDocument(path, data, converter.lines)


def _compose(text: str) -> object:
    """Parse YAML into nodes; raise RecursionError if it nests so deeply that PyYAML's own reader might crash."""
    depth = 0
    for event in yaml.parse(text, Loader=_LOADER):
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        if depth > _MAX_DEPTH:
            raise RecursionError
    return yaml.compose(text, Loader=_LOADER)


class _NodeConverter:
    """Converts parsed YAML to plain values, and records the line of each value in `lines`.

    `locate` returns the place that an error names for a line.
    """

    def __init__(self, locate: Callable[[int], str]) -> None:
        self.lines: dict[str, int] = {}
        self._locate = locate
        self._loader = _DecimalLoader("")
        self._values = 0

    def convert(self, node: yaml.Node, key: str) -> Any:
        self._values += 1
        if self._values > _MAX_VALUES:
            raise self._error(node, f"holds more than {_MAX_VALUES} values; shorten it, or use fewer aliases")
        self.lines.setdefault(key, node.start_mark.line + 1)
        if not isinstance(node, yaml.ScalarNode) and node.tag not in _COLLECTION_TAGS:
            raise self._error(node, f"{key}: must not have the tag {node.tag}")
        if isinstance(node, yaml.MappingNode):
            return self._convert_mapping(node, key)
        if isinstance(node, yaml.SequenceNode):
            return [self.convert(item, f"{key}[{i}]") for i, item in enumerate(node.value)]
        return self._convert_scalar(node, key)

    def _convert_mapping(self, node: yaml.MappingNode, key: str) -> dict[Any, Any]:
        result: dict[Any, Any] = {}
        for name_node, value_node in node.value:
            if not isinstance(name_node, yaml.ScalarNode):
                raise self._error(name_node, "a key must be a name or a number")
            name = self._convert_scalar(name_node, key)
            if name in result:
                raise self._error(name_node, f"'{name}' is repeated in this mapping")
            child = f"{key}.{name}" if key else str(name)
            self.lines[child] = name_node.start_mark.line + 1
            result[name] = self.convert(value_node, child)
        return result

    def _convert_scalar(self, node: yaml.Node, key: str) -> Any:
        if len(node.value) > _MAX_NUMBER_CHARS and node.tag != yaml.resolver.Resolver.DEFAULT_SCALAR_TAG:
            raise self._error(node, f"{key}: is too long for a number; quote it if it is text")
        if "\0" in node.value:  # no path or name can contain it
            raise self._error(node, f"{key}: must not contain a null character")
        if node.tag in _REFUSED_TAGS:
            raise self._error(node, f"{key}: must not have the tag {node.tag}")
        is_time = node.tag in _NUMBER_TAGS and ":" in node.value  # PyYAML would read 10:50 as 650
        if is_time or node.tag == _DATE_TAG:  # as in YAML 1.2, both are text
            return node.value
        try:
            value = self._loader.construct_object(node)
        except LookupError, ValueError:  # the text does not fit its tag, as in `!!bool x`
            raise self._error(node, f"{key}: cannot read '{node.value}'; quote it if it is text") from None
        if isinstance(value, float) and not math.isfinite(value):
            raise self._error(node, f"{key}: must be a finite number, not {node.value}")
        return value

    def _error(self, node: yaml.Node, problem: str) -> ConfigError:
        return ConfigError(f"{self._locate(node.start_mark.line + 1)}: {problem}")
