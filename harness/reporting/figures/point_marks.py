"""Show the marks of numbers in the figures of sweeps and searches."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from harness.reporting.figures.style import GREY
from harness.reporting.marks import explain_marks, format_marks
from harness.reporting.tables.aggregate import CellNumber

FONT_PT, LETTERS_PER_INCH = 6, 19


def draw_marks(axes: Axes, x: float, number: CellNumber) -> None:
    """Write the symbols of a number's marks beside its point."""
    if number.ours is not None and number.marks:
        axes.annotate(
            format_marks(number.marks, number.seeds_required),
            (x, number.ours),
            (1, 2),
            textcoords="offset points",
            fontsize=FONT_PT,
        )


def draw_mark_notes(figure: Figure, numbers: Iterable[CellNumber]) -> None:
    """Explain the symbols below the panels, and make the figure higher by the space that this takes."""
    width, height = figure.get_size_inches()
    notes = explain_marks([number for number in numbers if number.ours is not None])
    if lines := [line for note in notes for line in textwrap.wrap(note, int(LETTERS_PER_INCH * width))]:
        figure.set_size_inches(width, height + 1.2 * FONT_PT / 72 * len(lines))
        figure.supxlabel("\n".join(lines), x=0.01, ha="left", fontsize=FONT_PT, color=GREY)
