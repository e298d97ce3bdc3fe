"""Write a figure to a folder, in all formats."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.reporting.figures.drawing import FIGURE_SUFFIXES, Drawing, FigureFile
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.paper_figure import plan_paper_figure
from harness.reporting.figures.style import render_drawing
from harness.reporting.latex import BIBLIOGRAPHY_FILE, read_bibliography
from harness.reporting.layouts.figure_layout import FigureLayout
from harness.reporting.tables.table import Table


def write_figure(
    layout: FigureLayout, tables: Mapping[str, Table], curves: CurveReader, folder: Path
) -> FigureFile | None:
    """Write a figure of the papers; if we have no numbers for it, delete its earlier files and return None."""
    if drawing := plan_paper_figure(layout, tables, curves):
        return write_drawing(drawing, folder)
    for suffix in FIGURE_SUFFIXES:
        (folder / f"figure{layout.figure}.{suffix}").unlink(missing_ok=True)
    return None


def write_drawing(drawing: Drawing, folder: Path) -> FigureFile:
    """Write the files of a figure atomically, and the bibliography that it cites; nothing if it cannot be drawn."""
    files = {folder / f"{drawing.name}.{suffix}": content for suffix, content in render_drawing(drawing).items()}
    for path, content in files.items():
        write_atomically(path, content)
    if drawing.source:
        write_atomically(folder / BIBLIOGRAPHY_FILE, read_bibliography().encode())
    return FigureFile(figure=drawing.figure, caption=drawing.caption, notes=drawing.notes, paths=tuple(files))
