"""Generate the parts of docs/deviations.md that can be derived from the files in experiments/ and tables/.

The generated parts are the comparison of hyper-parameters, and the list of places where the paper contradicts itself.
The command `python -m tools.deviation_docs` updates docs/deviations.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.config.expand import declared_cell_ids
from harness.config.table_file import table_ids
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.core.paths import display_path, project_root
from harness.reporting.layouts.table_yaml import read_table_layout, table_layout_ids


@dataclass(frozen=True, kw_only=True)
class ReleasedSetting:
    """A setting of a recipe or evaluation, with its values in the paper and in the released code."""

    of: str
    field: str
    paper: Any = None
    released: Any = None


@dataclass(frozen=True, kw_only=True)
class ReleasedFile:
    """The content of tables/released.yaml: the settings that the paper and the released code use."""

    code: str
    settings: tuple[ReleasedSetting, ...]


def hyper_parameter_lines() -> Iterator[str]:
    release = document_to_dataclass(ReleasedFile, read_yaml(project_root() / "tables" / "released.yaml"))
    yield f"Released code: {release.code}. Our value is bold if it differs from the paper's or the released code's."
    yield ""
    yield "| run | setting | paper | released code | ours |"
    yield "| --- | --- | --- | --- | --- |"
    for setting in release.settings:
        ours = our_value(setting)
        text = _text(ours)
        if any(stated is not None and stated != ours for stated in (setting.paper, setting.released)):
            text = f"**{text}**"
        paper = "not stated" if setting.paper is None else _text(setting.paper)
        released = "absent" if setting.released is None else _text(setting.released)
        name = setting.of.rpartition("/")[2]
        yield f"| `{name}` | `{setting.field}` | {paper} | {released} | {text} |"


def our_value(setting: ReleasedSetting) -> Any:
    """Return the value of a setting in experiments/; raise ConfigError if the file does not contain the setting."""
    document = read_yaml(project_root() / "experiments" / f"{setting.of}.yaml")
    value: Any = document.data
    for name in setting.field.split("."):
        if not isinstance(value, dict) or name not in value:
            raise document.error(setting.field, "is missing, but tables/released.yaml names it")
        value = value[name]
    return value


def _text(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(_text(item) for item in value)
    return f"{value:g}" if isinstance(value, float) else str(value)


def contradiction_lines() -> Iterator[str]:
    declared = table_ids()
    for table in table_layout_ids():
        for doubt in read_table_layout(table, declared_cell_ids(table) if table in declared else ()).doubts:
            yield f"- Table {table}: {doubt}"


GENERATED_PARTS: dict[str, Callable[[], Iterator[str]]] = {
    "hyper-parameters": hyper_parameter_lines,
    "contradictions": contradiction_lines,
}


def regenerate_parts(text: str, path: Path) -> str:
    """Return a document in which the generated parts are up to date.

    Comments in the document mark the beginning and end of each generated part.
    """
    for name, lines in GENERATED_PARTS.items():
        begin, end = f"<!-- generated: {name} -->\n", f"<!-- end of {name} -->"
        before, begun, rest = text.partition(begin)
        _, ended, after = rest.partition(end)
        if not (begun and ended):
            raise ConfigError(
                f"{display_path(path)}: needs the lines '{begin.strip()}' and '{end}' around the generated part"
            )
        text = "".join([before, begin, *(f"{line}\n" for line in lines()), end, after])
    return text


def write_deviations() -> Path:
    path = project_root() / "docs" / "deviations.md"
    path.write_text(regenerate_parts(path.read_text(encoding="utf-8"), path), encoding="utf-8")
    return path


if __name__ == "__main__":
    print(display_path(write_deviations()))
