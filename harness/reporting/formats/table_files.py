"""Write a table as CSV, Markdown and LaTeX, along with its details, number macros and notes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from harness.core.files import write_atomically
from harness.reporting.formats.csv_files import render_csv, render_details
from harness.reporting.formats.latex import BIBLIOGRAPHY_FILE, read_bibliography, render_latex, render_number_macros
from harness.reporting.formats.markdown import render_markdown, render_notes
from harness.reporting.table import Table, take_papers_shape

NOTES_SUFFIX = "notes.md"
FORMATS: dict[str, Callable[[Table], str]] = {"csv": render_csv, "md": render_markdown, "tex": render_latex}
RENDERERS = {**FORMATS, "details.csv": render_details, "numbers.tex": render_number_macros, NOTES_SUFFIX: render_notes}


def write_table(table: Table, folder: Path) -> list[Path]:
    """Write a table atomically in all formats, plus the bibliography if needed, and return the paths.

    A table with published numbers also gets `.ours` files, which omit the paper's columns.
    """
    name = table.layout.name
    texts = {folder / f"{name}.{suffix}": render(table) for suffix, render in RENDERERS.items()}
    for suffix, render in FORMATS.items():
        path = folder / f"{name}.ours.{suffix}"
        if table.layout.shows_paper:
            texts[path] = render(take_papers_shape(table))
        else:
            path.unlink(missing_ok=True)
    if table.layout.source:
        texts[folder / BIBLIOGRAPHY_FILE] = read_bibliography()
    for path, text in texts.items():
        write_atomically(path, text.encode())
    return list(texts)
