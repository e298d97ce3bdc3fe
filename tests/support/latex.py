"""Compile a document with pdflatex, and read from its log what a publisher would object to."""

import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.reporting.formats.latex import LATEX_PACKAGES

# the text widths of NeurIPS and CVPR
ONE_COLUMN = r"\documentclass{article}\usepackage[textwidth=5.5in,textheight=9in]{geometry}"
TWO_COLUMNS = (
    r"\documentclass[twocolumn]{article}"
    r"\usepackage[textwidth=6.875in,textheight=8.875in,columnsep=0.3125in]{geometry}"
)
needs_pdflatex = pytest.mark.skipif(shutil.which("pdflatex") is None, reason="pdflatex is not installed")


@dataclass(frozen=True)
class CompiledDocument:
    """The outcome of pdflatex.

    Attributes:
        errors: the log's error messages.
        overfull: the log's lines about overfull boxes, and about floats that are too large for a page.

    """

    pdf: Path
    log: str
    errors: list[str]
    overfull: list[str]
    pages: int

    @property
    def table_type_sizes(self) -> list[float]:
        """Return the size in points of each table's type, after shrinking; only for `compile_page`."""
        widths = re.findall(r"TABLE ([\d.]+)pt ROOM ([\d.]+)pt", self.log)
        return [8 * min(1, float(room) / float(width)) for width, room in widths]


def compile_page(folder: Path, page: str, body: str) -> CompiledDocument:
    """Compile a paper in the layout ONE_COLUMN or TWO_COLUMNS, and log the width of each table before it shrinks."""
    measure = (
        r"\newsavebox\measured\RenewDocumentEnvironment{adjustbox}{m+b}{\sbox\measured{#2}"
        r"\typeout{TABLE \the\wd\measured\space ROOM \the\linewidth}"
        r"\ifdim\wd\measured>\linewidth\resizebox{\linewidth}{!}{\usebox\measured}\else\usebox\measured\fi}{}"
    )
    preamble = rf"{page}\usepackage{{{LATEX_PACKAGES}}}{measure}"
    (folder / "main.tex").write_text(rf"{preamble}\begin{{document}}{body}\end{{document}}")
    return compile_latex(folder / "main.tex")


def compile_latex(main_tex: Path, passes: int = 1, bibtex: bool = False, check: bool = True) -> CompiledDocument:
    """Run pdflatex in the folder of a file, and BibTeX after the first pass if asked; with `check`, errors fail."""
    source = rf"\pdfcompresslevel=0 \pdfobjcompresslevel=0 \input{{{main_tex.name}}}"
    command = ["pdflatex", "-interaction=nonstopmode", "-no-shell-escape", f"-jobname={main_tex.stem}", source]
    environment = {**os.environ, "max_print_line": "1000"}
    for number in range(passes):
        subprocess.run(command, cwd=main_tex.parent, env=environment, capture_output=True, timeout=300, check=False)
        if bibtex and number == 0:
            subprocess.run(["bibtex", main_tex.stem], cwd=main_tex.parent, capture_output=True, timeout=60, check=True)
    log = main_tex.with_suffix(".log").read_text(errors="replace")
    pdf = main_tex.with_suffix(".pdf")
    assert not check or "\n! " not in log, log[log.find("\n! ") :][:2000]
    pages = re.search(r"Output written on .*\((\d+) pages?", log)
    return CompiledDocument(
        pdf=pdf,
        log=log,
        errors=re.findall(r"^! (.*)", log, re.MULTILINE),
        overfull=re.findall(r"^(?:Overfull|.*Float too large).*", log, re.MULTILINE),
        pages=int(pages[1]) if pages else 0,
    )
