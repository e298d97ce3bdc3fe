"""Write a table as CSV, Markdown and LaTeX, and its details, number macros and notes in a subfolder."""

from collections.abc import Callable
from pathlib import Path

from harness.core.files import write_atomically
from harness.reporting.formats.csv_files import render_csv, render_details
from harness.reporting.formats.latex import render_latex, render_number_macros
from harness.reporting.formats.markdown import render_markdown, render_notes
from harness.reporting.table import Table, take_papers_shape

SUPPORTING_FOLDER = "supporting"
NOTES_SUFFIX = "notes.md"
DETAILS_SUFFIX = "details.csv"
FORMATS: dict[str, Callable[[Table], str]] = {"csv": render_csv, "md": render_markdown, "tex": render_latex}
RENDERERS = {**FORMATS, NOTES_SUFFIX: render_notes, "numbers.tex": render_number_macros, DETAILS_SUFFIX: render_details}
IN_PAPERS_SHAPE = {"ours.md": render_markdown, "ours.tex": render_latex}
SUFFIXES = (*IN_PAPERS_SHAPE, *RENDERERS)


def locate_file(folder: Path, name: str, suffix: str) -> Path:
    """Return the path of one of a table's files. Only the table itself lies directly in `folder`."""
    if suffix in FORMATS:
        return folder / f"{name}.{suffix}"
    return folder / SUPPORTING_FOLDER / f"{name}.{suffix}"


def list_table_files(folder: Path, name: str) -> list[Path]:
    """Return the paths of all files that belong to a table, whether or not they exist."""
    return [locate_file(folder, name, suffix) for suffix in SUFFIXES]


def write_table(table: Table, folder: Path) -> list[Path]:
    """Write a table atomically in all formats, and return the paths.

    A table with published numbers also gets `.ours` files, which omit the paper's columns.
    """
    name = table.layout.name
    texts = {locate_file(folder, name, suffix): render(table) for suffix, render in RENDERERS.items()}
    for suffix, render in IN_PAPERS_SHAPE.items():
        path = locate_file(folder, name, suffix)
        if table.layout.shows_paper:
            texts[path] = render(take_papers_shape(table))
        else:
            path.unlink(missing_ok=True)
    for path, text in texts.items():
        write_atomically(path, text.encode())
    return list(texts)
