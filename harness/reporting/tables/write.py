"""Write a table to a folder, in all formats."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.reporting.latex import (
    BIBLIOGRAPHY_FILE,
    read_bibliography,
    render_latex,
    render_number_macros,
    render_our_latex,
)
from harness.reporting.markdown import render_markdown, render_notes
from harness.reporting.tables.csv import render_csv
from harness.reporting.tables.table import Table

NOTES_SUFFIX = "notes.md"
RENDERERS: dict[str, Callable[[Table], str]] = {
    "csv": render_csv,
    "md": render_markdown,
    "tex": render_latex,
    "numbers.tex": render_number_macros,
    NOTES_SUFFIX: render_notes,
}


def write_table(table: Table, folder: Path) -> list[Path]:
    """Write a file table<ID>.* for each of RENDERERS atomically to `folder`, and return their paths.

    One of a paper's tables gets table<ID>.ours.tex, and a table that cites a paper gets the bibliography beside it.
    """
    written = []
    for suffix, render in RENDERERS.items():
        path = folder / f"{table.layout.name}.{suffix}"
        write_atomically(path, render(table).encode())
        written.append(path)
    if table.layout.has_paper:
        path = folder / f"{table.layout.name}.ours.tex"
        write_atomically(path, render_our_latex(table).encode())
        written.append(path)
    if table.layout.source:
        write_atomically(folder / BIBLIOGRAPHY_FILE, read_bibliography().encode())
        written.append(folder / BIBLIOGRAPHY_FILE)
    return written
