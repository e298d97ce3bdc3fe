"""Write the sources of the PDF report to one folder, which compiles without this project."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined, select_autoescape

from harness.config.expanded_table import ExpandedTable
from harness.config.profile import read_profile
from harness.core.atomic_write import write_atomically
from harness.core.version import VERSION
from harness.core.wording import join_words
from harness.reporting.deviations import format_setting
from harness.reporting.figures.drawing import Drawing
from harness.reporting.figures.style import render_drawing
from harness.reporting.latex import (
    BIBLIOGRAPHY_FILE,
    LATEX_PACKAGES,
    escape_latex,
    join_keys,
    read_bibliography,
    render_latex,
)
from harness.reporting.page import TEMPLATE_FOLDER
from harness.reporting.paper.abstract import state_results
from harness.reporting.paper.protocol import describe_protocol
from harness.reporting.paper.runs import RunSummary
from harness.reporting.paper.sections import build_sections
from harness.reporting.tables.csv import render_csv
from harness.reporting.tables.notes import MISPRINTS_HEADING, note_sections
from harness.reporting.tables.table import Table

MAIN_FILE = "paper.tex"
# the files that depend on the results; those of an earlier report must not outlast it
GENERATED_FILES = (
    "paper.pdf",
    "paper.log",
    "tables/*.tex",
    "tables/*.csv",
    "figures/*.pdf",
    "figures/*.tex",
    "figures/*.csv",
)


@dataclass(frozen=True, kw_only=True)
class Paper:
    """Everything that the PDF report shows.

    Attributes:
        missing_tables: the ids of the tables that the user has named, but that have no result.

    """

    profile: str
    tables: Sequence[Table]
    figures: Sequence[Drawing]
    missing_tables: Sequence[str]
    expansions: Sequence[ExpandedTable]
    runs: RunSummary
    two_columns: bool


class Latex(str):
    """A text that is LaTeX already; the template escapes every other value."""

    __slots__ = ()


def write_sources(paper: Paper, folder: Path) -> Path:
    """Write the main file, the tables, the figures and the bibliography, and return the path of the main file."""
    texts = {MAIN_FILE: render_main_file(paper), BIBLIOGRAPHY_FILE: read_bibliography()}
    for table in paper.tables:
        texts[f"tables/{table.layout.name}.tex"] = render_latex(table)
        texts[f"tables/{table.layout.name}.csv"] = render_csv(table)
    files = {name: text.encode() for name, text in texts.items()}
    for figure in paper.figures:
        files |= {f"figures/{figure.name}.{end}": content for end, content in render_drawing(figure, ["pdf"]).items()}
    for pattern in GENERATED_FILES:
        for earlier in folder.glob(pattern):
            earlier.unlink()
    for name, content in files.items():
        write_atomically(folder / name, content)
    return folder / MAIN_FILE


def render_main_file(paper: Paper) -> str:
    sections = build_sections(paper.tables, paper.figures)
    shown = [table for section in sections for table in section.tables]
    numbers = [number for table in paper.tables for number in table.numbers.values() if number.ours is not None]
    # the report names the origin of its numbers only once
    notes = {one.layout.table: _list_our_notes(replace(one, origin="")) for one in shown}
    first_notes = next(iter(notes.values())) if len(notes) > 1 else []
    return (
        _template_environment()
        .get_template(MAIN_FILE)
        .render(
            paper=paper,
            runs=paper.runs,
            profile=read_profile(paper.profile)[0],
            sections=sections,
            tables=shown,
            results=state_results(shown),
            notes=notes,
            common_notes=[note for note in first_notes if all(note in others for others in notes.values())],
            numbers=numbers,
            statuses=Counter(number.status for number in numbers),
            verdicts=Counter(number.verdict.name for number in numbers if number.verdict),
            seeds=sorted({number.seeds for number in numbers if number.seeds_required}),
            stand_in=any(table.stand_in for table in shown),
            protocol=describe_protocol(paper.expansions, paper.runs.finished),
        )
    )


def _list_our_notes(table: Table) -> list[str]:
    sections = note_sections(table)
    return [note for heading, notes in sections.items() if heading != MISPRINTS_HEADING for note in notes]


def _template_environment() -> Environment:
    """Return the templates with delimiters that LaTeX does not use: `<% statement %>` and `<< value >>`."""
    templates = Environment(
        loader=FileSystemLoader(TEMPLATE_FOLDER),
        block_start_string="<%",
        block_end_string="%>",
        variable_start_string="<<",
        variable_end_string=">>",
        comment_start_string="<#",
        comment_end_string="#>",
        autoescape=select_autoescape(),
        finalize=_escape_value,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    templates.filters |= {
        "latex": Latex,
        "markdown": _convert_markdown,
        "cited": lambda keys: Latex(f"~\\cite{{{join_keys(keys)}}}" if keys else ""),
        "listed": join_words,
        "counted": _count_noun,
        "agreeing": _conjugate_verb,
        "hours": _format_hours,
        "setting": format_setting,
    }
    templates.globals |= {
        "bibliography": Path(BIBLIOGRAPHY_FILE).stem,
        "packages": LATEX_PACKAGES,
        "version": VERSION,
    }
    return templates


def _escape_value(value: object) -> str:
    """Escape a value of the template, with typographic quotation marks."""
    if isinstance(value, Latex):
        return value
    parts = re.split(r'"([^"]*)"', str(value))
    return "".join(f"``{escape_latex(part)}''" if at % 2 else escape_latex(part) for at, part in enumerate(parts))


def _convert_markdown(text: str) -> Latex:
    """Convert code in backticks to a typewriter font, and links to their text."""
    parts = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", text).replace(" * ", " \u00d7 ").split("`")
    escaped = map(_escape_value, parts)
    return Latex("".join(f"\\texttt{{{part}}}" if at % 2 else part for at, part in enumerate(escaped)))


def _count_noun(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"


def _conjugate_verb(count: int, verb: str) -> str:
    return f"{count or 'none'} {verb}{'s' * (count < 2)}"


def _format_hours(hours: float) -> str:
    return f"{hours:,.0f}" if hours >= 100 else f"{hours:.2f}"
