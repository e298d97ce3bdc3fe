"""Record where a value is stated: on a line of a file, or in an option."""

from dataclasses import dataclass
from pathlib import Path

from harness.config.yaml_document import YamlDocument
from harness.core.paths import definitions_root, display_path

_FOLDERS_OF_PROTOCOLS = ("recipes", "evaluations", "views", "tables")  # in experiments/


@dataclass(frozen=True, order=True)
class Place:
    """Where a value is stated.

    Attributes:
        text: how a message names the place, such as `mine.yaml:3` or `--seeds`. No code may depend on it.
        is_option: whether the value is from the command, and not from a file.
        built_in_file: the built-in file with the value, such as `tables/table5b.yaml`; empty for any other place.

    """

    text: str
    is_option: bool = False
    built_in_file: str = ""

    def __str__(self) -> str:
        return self.text


def list_places(document: YamlDocument) -> dict[str, Place]:
    """Return the place of each dotted key of a file."""
    built_in_file = name_built_in_file(document.path)
    file = display_path(document.path)
    return {key: Place(f"{file}:{line}", built_in_file=built_in_file) for key, line in document.lines.items()}


def name_built_in_file(path: Path) -> str:
    """Return the path below experiments/ of a built-in recipe, evaluation, views file or table; otherwise ""."""
    root = definitions_root() / "experiments"
    parts = path.relative_to(root).parts if path.is_relative_to(root) else ("",)
    return "/".join(parts) if parts[0] in _FOLDERS_OF_PROTOCOLS else ""
