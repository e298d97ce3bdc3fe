"""Generate the parts of docs/deviations.md that can be derived from the files in experiments/ and tables/.

The generated parts are our choices, the comparison of hyper-parameters, and the list of places where the paper
contradicts itself. The command `python -m tools.deviation_docs` updates docs/deviations.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

from harness.config.expand import declared_cell_ids
from harness.config.experiment import table_ids
from harness.core.errors import ConfigError
from harness.core.paths import display_path, project_root
from harness.reporting.deviations import format_setting, our_value, read_deviations_by_topic, read_released_settings
from harness.reporting.layouts.table_yaml import read_table_layout, table_layout_ids


def choice_lines() -> Iterator[str]:
    """Yield a table for each topic, with a column for the released code only if that code has a part in the topic."""
    for topic, deviations in read_deviations_by_topic().items():
        rows = [["what", "paper", "released code", "ours"], ["---"] * 4]
        rows += [[one.what, one.paper, one.released, one.ours] for one in deviations]
        if all(one.released == "absent" for one in deviations):
            rows = [[what, paper, ours] for what, paper, _, ours in rows]
        yield from (f"## {topic}", "", *(f"| {' | '.join(row)} |" for row in rows), "")


def hyper_parameter_lines() -> Iterator[str]:
    release = read_released_settings()
    yield f"Released code: {release.code}. Our value is bold if it differs from the paper's or the released code's."
    yield ""
    yield "| run | setting | paper | released code | ours |"
    yield "| --- | --- | --- | --- | --- |"
    for setting in release.settings:
        ours = our_value(setting)
        text = format_setting(ours)
        if setting.differs_from(ours):
            text = f"**{text}**"
        paper = "not stated" if setting.paper is None else format_setting(setting.paper)
        released = "absent" if setting.released is None else format_setting(setting.released)
        name = setting.of.rpartition("/")[2]
        yield f"| `{name}` | `{setting.field}` | {paper} | {released} | {text} |"


def contradiction_lines() -> Iterator[str]:
    """Yield each contradiction once, with all tables that it concerns."""
    declared = table_ids()
    tables_by_doubt: dict[str, list[str]] = {}
    for table in table_layout_ids():
        for doubt in read_table_layout(table, declared_cell_ids(table) if table in declared else ()).doubts:
            tables_by_doubt.setdefault(doubt, []).append(table)
    for doubt, tables in tables_by_doubt.items():
        yield f"- {'Table' if len(tables) == 1 else 'Tables'} {' and '.join(tables)}: {doubt}"


GENERATED_PARTS: dict[str, Callable[[], Iterator[str]]] = {
    "choices": choice_lines,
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
