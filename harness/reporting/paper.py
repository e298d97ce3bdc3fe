"""Typeset the findings, tables and figures as one PDF file, in a folder that compiles without this project."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from string import Template

from harness.core.errors import UserError
from harness.core.files import write_atomically
from harness.core.paths import display_path
from harness.reporting.figures.drawing import Drawing, render_drawing
from harness.reporting.findings import Judgement, number_in_paper, render_findings_latex
from harness.reporting.formats.citations import name_cited_works, read_bibliography
from harness.reporting.formats.latex import LATEX_PACKAGES, escape_latex, render_latex
from harness.reporting.table import Table

TEMPLATE = Path(__file__).parent / "templates" / "paper.tex"
# files that depend on the results, and are deleted before each new report
SOURCE_SUFFIXES = (".tex", ".bib", ".pdf")
GENERATED_FILES = ("paper.pdf", "paper.log", "findings.tex", "tables/*.tex", "figures/*.tex", "figures/*.pdf")
PDFLATEX = ("pdflatex", "-no-shell-escape", "-interaction=nonstopmode", "-halt-on-error", "-file-line-error")
DEBIAN_PACKAGE = "texlive-latex-extra"
TIMEOUT_SECONDS = 600


class LatexTemplate(Template):
    """A template with fields such as `@profile`, because LaTeX needs the dollar sign."""

    delimiter = "@"


@dataclass(frozen=True, kw_only=True)
class Paper:
    """The contents of the PDF file; `origin` names the source of the results, if it is not HARNESS_HOME."""

    profile: str
    origin: str
    judgements: Sequence[Judgement]
    tables: Sequence[Table]
    figures: Sequence[Drawing]
    two_columns: bool


def write_sources(paper: Paper, folder: Path) -> Path:
    """Write the main LaTeX file and all files that it includes, and return its path."""
    files = {"references.bib": read_bibliography().encode()}
    if paper.judgements:
        files["findings.tex"] = render_findings_latex(paper.judgements, paper.profile).encode()

    floats = []
    further_tables = count(1)
    for table in paper.tables:
        name = f"tables/{table.layout.name}.tex"
        files[name] = render_latex(table).encode()
        floats.append(_input_float("table", table.layout.table, name, further_tables))
    further_figures = count(1)
    for figure in paper.figures:
        contents = render_drawing(figure, ["pdf"])
        name = f"figures/{figure.name}.{figure.float_suffix}"
        files[name] = contents[figure.float_suffix]
        files[f"figures/{figure.name}.pdf"] = contents["pdf"]
        floats.append(_input_float("figure", figure.figure, name, further_figures))

    cited = ["grill2020"]  # BibTeX needs at least one citation
    for key, work in name_cited_works().items():
        if any(escape_latex(work).encode() in content for content in files.values()):
            cited.append(key)
    main_text = LatexTemplate(TEMPLATE.read_text(encoding="utf-8")).substitute(
        columns="twocolumn" if paper.two_columns else "onecolumn",
        packages=LATEX_PACKAGES,
        profile=escape_latex(paper.profile),
        origin=escape_latex(paper.origin),
        findings=r"\input{findings.tex}" if paper.judgements else "",
        floats="\n".join(floats),
        cited=",".join(dict.fromkeys(cited)),
    )
    files["paper.tex"] = main_text.encode()

    for pattern in GENERATED_FILES:
        for earlier in folder.glob(pattern):
            earlier.unlink()
    for name, content in files.items():
        write_atomically(folder / name, content)
    return folder / "paper.tex"


def _input_float(kind: str, name: str, file: str, further: Iterator[int]) -> str:
    """Return the line that includes a table or figure. Floats that are not in the papers are numbered by `further`."""
    number = number_in_paper(name) or f"S{next(further)}"
    return rf"\renewcommand{{\the{kind}}}{{{number}}}\input{{{file}}}"


def find_missing_program() -> str | None:
    for program in ("pdflatex", "bibtex"):
        if shutil.which(program) is None:
            return program
    return None


def compile_pdf(source: Path) -> Path:
    """Write the PDF file and LaTeX's log beside `source`, and return the path of the PDF file.

    LaTeX works in a copy of the folder, so that the files of an interrupted call cannot disturb the next one. Raises
    UserError if a package is missing or the sources have an error.
    """
    pdf = source.with_suffix(".pdf")
    draft = (*PDFLATEX, "-draftmode", source.name)
    with tempfile.TemporaryDirectory() as temporary:
        copy = shutil.copytree(source.parent, Path(temporary, "paper"), ignore=_list_foreign_files)
        # The second pass reads the bibliography, and the third the numbers of its entries.
        for command in (draft, ("bibtex", source.stem), draft, (*PDFLATEX, source.name)):
            _run_program(command, copy, source)
        for path in (source.with_suffix(".log"), pdf):
            write_atomically(path, (copy / path.name).read_bytes())
    return pdf


def _list_foreign_files(folder: str, names: list[str]) -> list[str]:
    """Return the files that are not sources. LaTeX would prefer a downloaded .sty or .cls file to the installed one."""
    return [name for name in names if Path(name).suffix not in SOURCE_SUFFIXES and Path(folder, name).is_file()]


def _run_program(command: Sequence[str], folder: Path, source: Path) -> None:
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env={**os.environ, "max_print_line": "1000"},  # TeX would break its messages after 79 characters
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        problem = f"{command[0]} did not finish {display_path(source)} within {TIMEOUT_SECONDS} s"
        raise UserError(problem, "run it in that folder to see where it stops") from None
    if done.returncode == 0:
        return

    log = source.with_suffix(".log")
    write_atomically(log, done.stdout + done.stderr)
    output = done.stdout.decode(errors="replace")
    if missing := re.search(r"File `(\S+\.(?:sty|cls))' not found|open style file (\S+)", output):
        raise UserError(
            f"LaTeX cannot find {missing[1] or missing[2]}, which {display_path(source)} needs",
            f"install it (Debian: {DEBIAN_PACKAGE}), or compile that folder elsewhere",
        )
    first = re.search(r"^(?:! ?|(?=\S+:\d+: ))(.+?)\.?$", output, re.MULTILINE)
    reason = f" ({first[1]})" if first else ""
    raise UserError(f"{command[0]} cannot compile {display_path(source)}{reason}", f"see {display_path(log)}")
