"""Define a figure with its caption, and the LaTeX float that puts both into a paper."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from harness.reporting.latex import CITE_MACROS, cite_source, escape_latex

if TYPE_CHECKING:  # matplotlib is slow to import
    from matplotlib.figure import Figure

IMAGE_FORMATS = ("svg", "png", "pdf")
FIGURE_SUFFIXES = (*IMAGE_FORMATS, "tex", "csv")
MAX_MAGNIFICATION = 1.15  # where a line has room for it, text that is drawn in 7 pt is printed in 8 pt


@dataclass(frozen=True, kw_only=True)
class Drawing:
    """A figure that is ready to be rendered. The picture has no title or notes; the document around it sets them.

    Attributes:
        figure: the id of the figure, or the name of its sweep; LaTeX's label is `fig:` and this.
        name: the name of the files without their endings.
        source: where the published numbers are from; empty if none is drawn.
        csv: the values that are drawn; empty if a table of the same name has them.

    """

    figure: str
    name: str
    draw: Callable[[], Figure]
    caption: str
    notes: tuple[str, ...] = ()
    source: str = ""
    csv: str = ""

    @property
    def float_suffix(self) -> str:
        """Return the ending of the float's file, which must not be that of a table of the same name."""
        return "tex" if self.csv else "figure.tex"


@dataclass(frozen=True, kw_only=True)
class FigureFile:
    """A figure that has been drawn; the first of its `paths` is the SVG file."""

    figure: str
    caption: str
    paths: tuple[Path, ...]
    notes: tuple[str, ...] = ()


def render_float(drawing: Drawing, width_in: float, is_wide: bool) -> str:
    """Return the float for the PDF file beside it, with caption, label and notes; a wide one takes both columns."""
    kind, widest = "figure*" if is_wide else "figure", f"{MAX_MAGNIFICATION * width_in:.2f}in"
    notes = " ".join([*map(escape_latex, drawing.notes), *([cite_source(drawing.source)] if drawing.source else [])])
    lines = [
        "% A float for one or two columns; \\input it where it belongs. It needs \\usepackage{graphicx,amssymb}.",
        f"\\begin{{{kind}}}[tbp]\\centering",
        drawing.source and CITE_MACROS.read_text(encoding="ascii").rstrip(),
        r"\edef\harnessfolder{\ifdefined\CurrentFilePath\ifx\CurrentFilePath\empty\else\CurrentFilePath/\fi\fi}%",
        f"\\includegraphics[width=\\ifdim\\linewidth>{widest} {widest}\\else\\linewidth\\fi]"
        f"{{\\harnessfolder {drawing.name}.pdf}}",
        f"\\caption{{{escape_latex(drawing.caption)}}}\\label{{fig:{drawing.figure}}}",
        notes and f"\\smallskip\\parbox{{\\linewidth}}{{\\fontsize{{8}}{{10}}\\selectfont\\raggedright {notes}}}",
        f"\\end{{{kind}}}",
    ]
    return "".join(f"{line}\n" for line in lines if line)
