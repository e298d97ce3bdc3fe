"""Render a table and its notes as Markdown, and a table in the same layout for a terminal."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence

from harness.core.formulas import split_scripts, to_plain_text
from harness.core.text import escape_controls
from harness.reporting.captions import describe_table, write_caption
from harness.reporting.formats.citations import cite_sources
from harness.reporting.formats.notes import note_sections
from harness.reporting.formats.text_table import Column, legend_lines, list_columns, split_at_point
from harness.reporting.table import Table

# Characters that would end a cell, or begin a formula, code, emphasis or a link. Harmless uses, as in
# `tau_base` or `[64, 32]`, are not escaped, so that the source stays readable.
_MARKUP = re.compile(r"[|$*`~]|\\(?![^\W_])|(?<![^\W_])_|_(?![^\W_])|(?<=\])\(")
_COMMAND = re.compile(r"(`harness [\w -]+`)")  # the notes show a command as code

Write = Callable[[str], str]  # prepares a text for a file or for a terminal


def render_markdown(table: Table) -> str:
    """Return a table with its caption above and its legend below."""
    return _render_table(table, escape_markdown)


def render_for_terminal(table: Table) -> list[str]:
    """Return the lines of `render_markdown` without the escapes and tags, which a terminal would show."""
    return _render_table(table, lambda text: escape_controls(to_plain_text(text))).split("\n")


def _render_table(table: Table, write: Write) -> str:
    labels, numbers = list_columns(table)
    columns = [_pad_column(write(column.title), _render_entries(column, write)) for column in labels]
    columns += [_pad_column(write(column.title), _align_points(column, write)) for column in numbers]

    paragraphs = [f"**{write(table.layout.title)}.** {write(write_caption(table))}", _join_columns(columns)]
    legend = legend_lines(table)
    if table.in_papers_shape:  # the side-by-side view has its source in the notes
        legend += cite_sources(table.layout)
    if legend:
        paragraphs.append("  \n".join(map(write, legend)))
    return "\n\n".join(paragraphs) + "\n"


def render_rows(rows: Iterable[Sequence[str]]) -> str:
    """Return a table of plain texts, whose first row has the headings."""
    columns = [map(escape_markdown, column) for column in zip(*rows, strict=True)]
    return _join_columns(_pad_column(heading, texts) for heading, *texts in columns)


def _join_columns(columns: Iterable[list[str]]) -> str:
    """Return the lines of a table with these padded columns."""
    return "\n".join(f"| {' | '.join(cells)} |" for cells in zip(*columns, strict=True))


def _pad_column(heading: str, texts: Iterable[str]) -> list[str]:
    """Return the heading, the rule and the texts of a column, all of one width."""
    typeset = [heading, *texts]
    width = max(map(len, typeset))
    typeset.insert(1, "-" * width)
    return [source.ljust(width) for source in typeset]


def _align_points(column: Column, write: Write) -> list[str]:
    """Indent numbers so that their decimal points, or the ends of whole numbers and dashes, line up."""
    widths = []
    for entry in column.entries:
        whole, decimals, _ = split_at_point(entry.text)
        stars = "**" if entry.bold else ""
        widths.append(len(stars + (whole or decimals)))
    texts = _render_entries(column, write)
    return [" " * (max(widths) - width) + text for text, width in zip(texts, widths, strict=True)]


def _render_entries(column: Column, write: Write) -> Iterator[str]:
    for entry in column.entries:
        if entry.repeated:
            yield ""
        else:
            yield f"**{write(entry.text)}**" if entry.bold else write(entry.text)


def render_notes(table: Table) -> str:
    """Return the notes on a table as a Markdown document, with a list under each heading."""
    lines = [f"# Notes on {escape_markdown(table.layout.title)}", "", _escape_block(describe_table(table))]
    if rows := table.layout.differing_settings:
        lines += ["", "## How the rows differ", "", render_rows(rows)]
    for heading, sentences in note_sections(table).items():
        lines += ["", f"## {heading}", ""]
        lines += [f"- {_escape_block(sentence)}" for sentence in sentences]
    return "\n".join(lines) + "\n"


def _escape_block(text: str) -> str:
    """Escape text at the start of a line, where it could also be parsed as a heading, list, quote or link target."""
    escaped = ""
    for part in _COMMAND.split(text):
        escaped += part if _COMMAND.fullmatch(part) else escape_markdown(part)
    return re.sub(r"^(\d+(?=[.)](?:\s|$))|(?=[-+#>\[]))", r"\1\\", escaped.lstrip())


def escape_markdown(text: str) -> str:
    """Typeset the formulas in a text, and escape the rest so that Markdown never reads it as HTML or a link."""
    markdown = ""
    for piece, script in split_scripts(text):
        escaped = _escape_markup(piece)
        markdown += f"<{script}>{escaped}</{script}>" if script else escaped
    return markdown


def _escape_markup(text: str) -> str:
    text = re.sub(r"&(?=#?\w+;)", "&amp;", escape_controls(text))
    return _MARKUP.sub(r"\\\g<0>", re.sub(r"<(?=\S)", "&lt;", text))
