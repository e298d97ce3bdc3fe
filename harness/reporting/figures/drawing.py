"""Give all figures one style and a legend, and write them as pictures with a LaTeX float."""

import io
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import matplotlib
import matplotlib.style
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.mathtext import MathTextParser

from harness.core.files import write_atomically
from harness.core.formulas import FORMULA, SCRIPT_SIGNS, Piece, split_scripts
from harness.reporting.figures.papers import COLUMN_WIDTH_IN
from harness.reporting.formats.latex import LATEX_PACKAGES, escape_latex, render_float_notes, restore_raw_latex

MAX_NAMES = 4  # the most cells that a note names
MAX_MAGNIFICATION = 1.15  # where a line has room for it, text that is drawn in 7 pt is printed in 8 pt
# The style starts from `default`, so that the user's matplotlibrc has no effect.
STYLE: list[Any] = [
    "default",
    {
        "figure.dpi": 300,
        "font.size": 7.5,
        "axes.titlesize": 7.5,
        "axes.titlelocation": "left",
        "axes.linewidth": 0.6,
        "axes.spines.top": False,
        "axes.spines.right": False,
        "axes.axisbelow": True,
        "axes.grid": True,
        "grid.color": "0.88",
        "grid.linewidth": 0.4,
        "xtick.labelsize": 7,
        "ytick.labelsize": 7,
        "xtick.major.width": 0.6,
        "ytick.major.width": 0.6,
        "legend.fontsize": 7,
        "legend.frameon": False,
        "legend.handlelength": 2.6,
        "legend.columnspacing": 1.2,
        "legend.labelspacing": 0.3,
        "lines.linewidth": 1.2,
        "lines.markersize": 4,
        "lines.markeredgewidth": 0.8,
        "pdf.fonttype": 42,  # TrueType; publishers refuse matplotlib's default, Type 3
    },
]
# Without dates and versions, equal figures give identical files.
IMAGE_METADATA = {
    "svg": dict.fromkeys(("Creator", "Date", "Format", "Type")),
    "png": {"Software": None},
    "pdf": dict.fromkeys(("Creator", "Producer", "CreationDate")),
}
IMAGE_FORMATS = tuple(IMAGE_METADATA)


@dataclass(frozen=True, kw_only=True)
class Drawing:
    """A matplotlib figure with its caption and notes.

    Attributes:
        figure: the id of the figure, or the name of its sweep; the LaTeX label is `fig:<figure>`.
        name: the file name without an extension.
        source: where the published numbers are from; empty if none is drawn.
        raw_latex: the parts of the caption that are not escaped, as in `TableLayout`.
        csv: the values that are drawn; empty if a table of the same name has them.

    """

    figure: str
    name: str
    picture: Figure
    caption: str
    notes: tuple[str, ...] = ()
    source: str = ""
    raw_latex: tuple[str, ...] = ()
    csv: str = ""

    @property
    def float_suffix(self) -> str:
        """Return the extension of the LaTeX float, chosen so that it does not overwrite a table of the same name."""
        return "tex" if self.csv else "figure.tex"


@dataclass(frozen=True, kw_only=True)
class FigureFile:
    """A figure that has been written; the first of its `paths` is the SVG file."""

    figure: str
    caption: str
    paths: tuple[Path, ...]
    notes: tuple[str, ...] = ()


def describe_error_bars(shows_std: bool) -> str:
    return "± one standard deviation" if shows_std else "the range over seeds"


def list_notes(names_by_reason: Mapping[str, Sequence[str]]) -> list[str]:
    """Return a note for each reason that applies to a cell, with the names of the first few cells."""
    notes = []
    for reason, names in names_by_reason.items():
        listed = list(names)
        if len(listed) > MAX_NAMES:
            listed[MAX_NAMES:] = [f"and {len(listed) - MAX_NAMES} more"]
        if listed:
            notes.append(f"{reason}: {'; '.join(listed)}.")
    return notes


def make_figure(width_in: float, height_in: float) -> Figure:
    figure = Figure(figsize=(width_in, height_in), layout="constrained")
    FigureCanvasAgg(figure)
    return figure


def fit_label(label: object) -> str:
    """Prepare a label for matplotlib, which knows LaTeX only in formulas, and has no use for citations."""
    text = re.sub(r"[~ ]?\\cite\w*\{.*?\}", "", str(label))
    fitted = ""
    for part in FORMULA.split(text):
        fitted += part if _is_mathtext(part) else "".join(map(_write_mathtext, split_scripts(part)))
    return fitted


def _is_mathtext(formula: str) -> bool:
    if not FORMULA.fullmatch(formula):
        return False
    try:
        MathTextParser("path").parse(formula.replace("\n", " "))
    except ValueError, RecursionError:
        return False
    return True


def _write_mathtext(piece: Piece) -> str:
    if not piece.script:
        return piece.text.replace("$", r"\$")
    sign = SCRIPT_SIGNS[piece.script]
    formula = rf"${sign}{{\mathrm{{{piece.text}}}}}$"
    return formula if _is_mathtext(formula) else _write_mathtext(Piece(sign + piece.text))


def add_legend(figure: Figure, lines: Sequence[Line2D]) -> None:
    """Put a legend below the panels, in as few rows as fit, and increase the figure's height to hold it."""
    labels = [fit_label(line.get_label()) for line in lines]
    for columns in range(len(lines), 0, -1):
        legend = figure.legend(lines, labels, loc="outside lower center", ncols=columns)
        box = legend.get_window_extent()
        if columns == 1 or box.width < figure.bbox.width:
            figure.set_figheight(figure.get_figheight() + box.height / figure.dpi)
            return
        legend.remove()


@matplotlib.style.context(STYLE)
def render_drawing(drawing: Drawing, formats: Sequence[str] = IMAGE_FORMATS) -> dict[str, bytes]:
    """Return the contents of a figure's images, LaTeX float and CSV file, by file extension."""
    _freeze_layout(drawing.picture)
    contents = {}
    with matplotlib.rc_context({"svg.hashsalt": drawing.name}):  # or else the ids in the SVG file are random
        for suffix in formats:
            out = io.BytesIO()
            drawing.picture.savefig(out, format=suffix, metadata=IMAGE_METADATA[suffix])
            contents[suffix] = out.getvalue()
    contents[drawing.float_suffix] = render_float(drawing).encode()
    if drawing.csv:
        contents["csv"] = drawing.csv.encode()
    return contents


def _freeze_layout(figure: Figure) -> None:
    """Place the panels once for all formats, at rounded positions: varying last digits would change the SVG file."""
    if engine := figure.get_layout_engine():
        engine.execute(figure)
    figure.set_layout_engine(None)
    for axes in figure.axes:
        left, bottom, width, height = (round(edge, 9) for edge in axes.get_position(original=True).bounds)
        axes.set_position((left, bottom, width, height))


def render_float(drawing: Drawing) -> str:
    """Return the LaTeX float that includes the figure's PDF file. A wide figure spans both columns."""
    width_in = drawing.picture.get_figwidth()
    kind = "figure*" if width_in > COLUMN_WIDTH_IN else "figure"
    widest = f"{MAX_MAGNIFICATION * width_in:.2f}in"
    notes = list(drawing.notes)
    if drawing.source:
        notes.append(f"Published numbers: {drawing.source}.")
    lines = [
        rf"% Needs \usepackage{{{LATEX_PACKAGES}}}",
        rf"\begin{{{kind}}}[tbp]\centering",
        r"\edef\harnessfolder{\ifdefined\CurrentFilePath\ifx\CurrentFilePath\empty\else\CurrentFilePath/\fi\fi}%",
        rf"\includegraphics[width=\ifdim\linewidth>{widest} {widest}\else\linewidth\fi]"
        rf"{{\harnessfolder {drawing.name}.pdf}}",
        rf"\caption{{{escape_latex(drawing.caption)}}}\label{{fig:{drawing.figure}}}",
        r"\footnotesize",
        *render_float_notes(notes),
        rf"\end{{{kind}}}",
    ]
    return restore_raw_latex("\n".join(lines) + "\n", drawing.raw_latex)


def write_drawing(drawing: Drawing, folder: Path) -> FigureFile:
    """Write the files of a figure."""
    files = {folder / f"{drawing.name}.{suffix}": content for suffix, content in render_drawing(drawing).items()}
    for path, content in files.items():
        write_atomically(path, content)
    return FigureFile(figure=drawing.figure, caption=drawing.caption, notes=drawing.notes, paths=tuple(files))


def delete_drawing(name: str, folder: Path, *, has_table: bool = False) -> None:
    """Delete the files of a figure that no longer has results, but keep the files of a table of the same name."""
    texts = ("figure.tex",) if has_table else ("tex", "csv")
    for suffix in (*IMAGE_FORMATS, *texts):
        (folder / f"{name}.{suffix}").unlink(missing_ok=True)
