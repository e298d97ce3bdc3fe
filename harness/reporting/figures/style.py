"""Define the colours, sizes and fonts of all figures, and render a figure in this style.

The global settings of matplotlib are not used, so equal numbers always give identical files. The colours differ in
lightness too (Paul Tol's high-contrast scheme), so figures can be read in greyscale and by people who do not
distinguish all colours.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import Any

import matplotlib
import matplotlib.style
from matplotlib.colors import Colormap, LinearSegmentedColormap, to_rgb

from harness.reporting.figures.drawing import IMAGE_FORMATS, Drawing, render_float

PALETTE = ("#004488", "#BB5566", "#DDAA33", "#000000")
MARKERS = ("o", "s", "^", "D", "v", "P", "X", "<", ">", "p", "h", "*")
GREY = "0.35"
COLUMN_WIDTH_IN, PAGE_WIDTH_IN = 3.35, 6.9  # the width of a text column and of a whole page, in inches
PANEL_HEIGHT_IN = 2.2
DPI = 300
LOG_AXIS_RATIO = 20  # an axis is logarithmic if its largest value is at least this many times its smallest one

MATPLOTLIB_STYLE: dict[str, Any] = {
    "font.family": "DejaVu Sans",  # matplotlib contains this font, so it is always available
    "font.size": 7.5,
    "axes.labelsize": 7.5,
    "axes.titlesize": 7.5,
    "axes.linewidth": 0.6,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.axisbelow": True,
    "axes.unicode_minus": True,
    "grid.color": "0.88",
    "grid.linewidth": 0.4,
    "xtick.labelsize": 7,
    "ytick.labelsize": 7,
    "xtick.major.width": 0.6,
    "ytick.major.width": 0.6,
    "legend.fontsize": 7,
    "lines.linewidth": 1.2,
    # Text is stored as outlines, so that the font need not be installed where the figure is shown.
    "svg.fonttype": "path",
    "pdf.fonttype": 42,  # TrueType; publishers refuse matplotlib's default, Type 3
}


# Do not write dates and versions into the files, so that equal figures always give identical files.
IMAGE_METADATA = {
    "svg": dict.fromkeys(("Creator", "Date", "Format", "Type")),
    "png": {"Software": None},
    "pdf": dict.fromkeys(("Creator", "Producer", "CreationDate")),
}


def shade_colour(colour: str) -> Colormap:
    """Return a scale from light to dark in the hue of a colour; with more steps, its bar would be stored as pixels."""
    light, dark = (tuple(base + share * part for part in to_rgb(colour)) for base, share in ((0.85, 0.15), (0, 0.7)))
    return LinearSegmentedColormap.from_list(colour, [light, dark], N=48)


def plain_text(label: object) -> str:
    """Return a label in the form that matplotlib draws as it is; it would read text between two $ as a formula."""
    return str(label).replace("$", r"\$")


def render_drawing(drawing: Drawing, formats: Sequence[str] = IMAGE_FORMATS) -> dict[str, bytes]:
    """Draw a figure in the style of this project, and return its pictures, float and values by their files' endings."""
    contents = {}
    # `svg.hashsalt` makes the ids inside the SVG file reproducible. Matplotlib does not allow this setting in a style.
    salt: dict[Any, Any] = {"svg.hashsalt": drawing.name}
    with matplotlib.style.context(["default", MATPLOTLIB_STYLE]), matplotlib.rc_context(salt):
        figure = drawing.draw()
        for suffix in formats:
            out = io.BytesIO()
            figure.savefig(out, format=suffix, metadata=IMAGE_METADATA[suffix])
            contents[suffix] = out.getvalue()
    width_in = figure.get_figwidth()
    contents[drawing.float_suffix] = render_float(drawing, width_in, is_wide=width_in > COLUMN_WIDTH_IN).encode()
    return contents | ({"csv": drawing.csv.encode()} if drawing.csv else {})
