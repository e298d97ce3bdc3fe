"""Typeset docs/results/table5b.tex as the README's picture, docs/results/table5b.png."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

from PIL import Image, ImageOps

from harness.core.paths import project_root
from harness.reporting.paper import PDFLATEX

PROGRAMS = ("pdflatex", "pdftoppm")
MARGIN_PX = 24
DOCUMENT = r"""
\documentclass{article}
\usepackage[textwidth=4.9in]{geometry}
\usepackage{adjustbox,amssymb,booktabs,threeparttable}
\usepackage[font=small,labelfont=bf,labelsep=period]{caption}
\pagestyle{empty}
\renewcommand{\thetable}{5b}
\begin{document}
\input{table5b}
\end{document}
"""


def typeset_table(table: Path) -> Image.Image:
    """Return the table as LaTeX sets it, with its caption and legend."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        shutil.copy(table, folder)
        (folder / "picture.tex").write_text(DOCUMENT)
        subprocess.run([*PDFLATEX, "picture.tex"], cwd=folder, stdout=subprocess.DEVNULL, check=True)
        pdf = folder / "picture.pdf"
        subprocess.run(["pdftoppm", "-r", "150", "-gray", "-singlefile", pdf, folder / "page"], check=True)
        page = Image.open(folder / "page.pgm")
        return ImageOps.expand(page.crop(ImageOps.invert(page).getbbox()), MARGIN_PX, fill="white")


if __name__ == "__main__":
    source = project_root() / "docs" / "results" / "table5b.tex"
    if all(map(shutil.which, PROGRAMS)):
        typeset_table(source).save(source.with_suffix(".png"))
    else:
        print(f"docs/results/table5b.png was not updated: typesetting needs {', '.join(PROGRAMS)}")
