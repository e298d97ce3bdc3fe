"""Write a figure of the papers to a folder, in all formats."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from harness.core.atomic_write import write_atomically
from harness.reporting.figures.build import build_figure
from harness.reporting.figures.csv import render_figure_csv
from harness.reporting.figures.figure_data import FigureData
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.layouts.figure_layout import FigureLayout
from harness.reporting.tables.table import Table


def write_figure(layout: FigureLayout, tables: Mapping[str, Table], curves: CurveReader, folder: Path) -> list[Path]:
    """Write the files figure<ID>.svg, .png and .csv atomically to `folder`, and return their paths.

    `tables` must contain all tables to which the figure refers. If one of the files cannot be created, no file is
    written. If we have no numbers for the figure, it is not drawn, and its files from earlier reports are deleted.
    """
    from harness.reporting.figures.paper_figure import render_paper_figure  # noqa: PLC0415  # matplotlib is slow to import

    figure_data = read_figure_data(layout, tables, curves)
    if figure_data is None:
        for suffix in ("svg", "png", "csv"):
            (folder / f"figure{layout.figure}.{suffix}").unlink(missing_ok=True)
        return []
    contents = {**render_paper_figure(figure_data), "csv": render_figure_csv(figure_data).encode()}
    return write_figure_files(contents, folder, f"figure{layout.figure}")


def write_figure_files(contents: Mapping[str, bytes], folder: Path, stem: str) -> list[Path]:
    """Write a file for each ending in `contents` atomically, and return their paths."""
    written = {folder / f"{stem}.{suffix}": content for suffix, content in contents.items()}
    for path, content in written.items():
        write_atomically(path, content)
    return list(written)


def read_figure_data(layout: FigureLayout, tables: Mapping[str, Table], curves: CurveReader) -> FigureData | None:
    """Return everything that a figure shows; None if we have no numbers for it."""
    figure_data = build_figure(layout, tables, curves)
    traces = (trace for panel in figure_data.panels for trace in panel.traces)
    return figure_data if any(trace.side == "ours" and trace.has_values for trace in traces) else None
