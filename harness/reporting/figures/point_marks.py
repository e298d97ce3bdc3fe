"""Show the marks of numbers in the figures of sweeps and searches."""

from __future__ import annotations

from matplotlib.axes import Axes

from harness.reporting.marks import format_marks
from harness.reporting.tables.aggregate import CellNumber

FONT_PT = 6


def draw_marks(axes: Axes, x: float, number: CellNumber) -> None:
    """Write the symbols of a number's marks beside its point."""
    if number.ours is not None and number.marks:
        axes.annotate(
            format_marks(number.marks, number.seeds_known),
            (x, number.ours),
            (1, 2),
            textcoords="offset points",
            fontsize=FONT_PT,
        )
