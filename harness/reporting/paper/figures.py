"""Draw the figures of the PDF report as vector graphics, whose titles and notes LaTeX sets as captions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from harness.reporting.figures.agreement_figure import draw_agreement_figure, rank_tables
from harness.reporting.figures.learning_curves import CurveReader
from harness.reporting.figures.paper_figure import draw_paper_figure
from harness.reporting.figures.style import COLUMN_WIDTH_IN, PAGE_WIDTH_IN, render_images
from harness.reporting.figures.sweep_figure import render_sweep_figure
from harness.reporting.figures.write import read_figure_data
from harness.reporting.layouts.figure_layout import FigureLayout
from harness.reporting.tables.table import Table

# Figures are drawn smaller than they are printed, so that their text of 7 pt is printed at 8 pt.
MAGNIFICATION = 1.15
SINGLE_PANEL_WIDTH_IN = 4.6  # the printed width of a single panel in a report with one column


@dataclass(frozen=True, kw_only=True)
class PrintedFigure:
    """A figure as a PDF file, with the texts of its caption.

    Attributes:
        figure: the id of the figure, or the name of its sweep.
        name: the name of the file without its ending.
        profile_notes: the long lists of what the profile has changed, which go to the appendix.
        wide: whether the figure needs the width of the page.

    """

    figure: str
    name: str
    pdf: bytes
    caption: str
    notes: tuple[str, ...] = ()
    profile_notes: tuple[str, ...] = ()
    wide: bool = True


def print_paper_figures(
    figures: Iterable[FigureLayout], tables: Mapping[str, Table], curves: CurveReader, two_columns: bool
) -> Iterator[PrintedFigure]:
    """Yield those of the papers' figures for which we have results."""
    narrow_in = COLUMN_WIDTH_IN if two_columns else SINGLE_PANEL_WIDTH_IN
    # the report names the origin of its numbers once, and not in every caption
    tables = {name: replace(table, origin="") for name, table in tables.items()}
    for figure in figures:
        data = read_figure_data(figure, tables, curves)
        if data is None:
            continue
        wide, name = data.layout.columns > 1, f"figure{figure.figure}"
        draw = partial(draw_paper_figure, data, bare_width_in=(PAGE_WIDTH_IN if wide else narrow_in) / MAGNIFICATION)
        yield PrintedFigure(
            figure=figure.figure,
            name=name,
            pdf=render_images(draw, name, ("pdf",))["pdf"],
            caption=f"{data.layout.caption}. {data.subtitle}",
            notes=tuple(note for note in data.footnotes if note not in data.profile_notes),
            profile_notes=data.profile_notes,
            wide=wide,
        )


def print_sweep_figures(tables: Iterable[Table]) -> Iterator[PrintedFigure]:
    """Yield the figures of those tables that are sweeps with results."""
    for table in tables:
        if files := render_sweep_figure(table, ("pdf",)):
            name = table.layout.name
            yield PrintedFigure(figure=name, name=f"sweep-{name}", pdf=files["pdf"], caption=table.caption)


def print_agreement_figure(tables: Sequence[Table]) -> PrintedFigure | None:
    """Return the figure of our numbers against the paper's; None if no number can be compared."""
    ranked = rank_tables(tables)
    if not ranked:
        return None
    draw = partial(draw_agreement_figure, ranked, PAGE_WIDTH_IN / MAGNIFICATION)
    caption = (
        "Left: each of our numbers in percent against the paper's. Right: the tables, ranked by how similar our order "
        "of their rows is to the paper's."
    ) + " Our numbers come from small runs on stand-in data." * any(table.stand_in for table in ranked)
    pdf = render_images(draw, "agreement", ("pdf",))["pdf"]
    return PrintedFigure(figure="A", name="agreement", pdf=pdf, caption=caption)
