"""Read where this project differs from the papers and the released code, for the documentation and the PDF report."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.paths import definitions_root


@dataclass(frozen=True, kw_only=True)
class Deviation:
    """A point that a paper leaves open or in which it differs from the released code; the texts are Markdown.

    The PDF report lists it if the name of a table, recipe, evaluation or dataset of its runs matches a pattern in `of`.
    """

    of: tuple[str, ...] = ("*",)
    what: str
    paper: str
    released: str
    ours: str


@dataclass(frozen=True, kw_only=True)
class DeviationsFile:
    """The content of tables/deviations.yaml: the deviations under the title of each topic."""

    topics: dict[str, tuple[Deviation, ...]]


@dataclass(frozen=True, kw_only=True)
class ReleasedSetting:
    """A setting of a recipe or evaluation, with its values in the paper and in the released code."""

    of: str
    field: str
    paper: Any = None
    released: Any = None

    def differs_from(self, ours: Any) -> bool:
        """Return whether the paper or the released code states another value than ours."""
        return any(stated is not None and stated != ours for stated in (self.paper, self.released))


@dataclass(frozen=True, kw_only=True)
class ReleasedFile:
    """The content of tables/released.yaml: the settings that the paper and the released code use."""

    code: str
    settings: tuple[ReleasedSetting, ...]


def read_deviations_by_topic() -> dict[str, tuple[Deviation, ...]]:
    return document_to_dataclass(DeviationsFile, read_yaml(definitions_root() / "tables" / "deviations.yaml")).topics


def read_deviations() -> tuple[Deviation, ...]:
    return tuple(deviation for topic in read_deviations_by_topic().values() for deviation in topic)


def read_released_settings() -> ReleasedFile:
    return document_to_dataclass(ReleasedFile, read_yaml(definitions_root() / "tables" / "released.yaml"))


def our_value(setting: ReleasedSetting) -> Any:
    """Return the value of a setting in experiments/; raise ConfigError if the file does not contain the setting."""
    document = read_yaml(definitions_root() / "experiments" / f"{setting.of}.yaml")
    value: Any = document.data
    for name in setting.field.split("."):
        if not isinstance(value, dict) or name not in value:
            raise document.error(setting.field, "is missing, but tables/released.yaml names it")
        value = value[name]
    return value


def format_setting(value: Any) -> str:
    if isinstance(value, list | tuple):
        return ", ".join(format_setting(item) for item in value)
    return f"{value:g}" if isinstance(value, float) else str(value)
