"""Typeset the findings, tables and figures as one PDF file, in a folder that compiles without this project."""

import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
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
BIBLIOGRAPHY = r"\bibliographystyle{plain}\small\bibliography{references}"
PDFLATEX = ("pdflatex", "-no-shell-escape", "-interaction=nonstopmode", "-halt-on-error", "-file-line-error")
DEBIAN_PACKAGE = "texlive-latex-extra"
TIMEOUT_SECONDS = 600


class LatexTemplate(Template):
    """A template with fields such as `@title`, because LaTeX needs the dollar sign."""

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
        files["findings.tex"] = _cite_works(render_findings_latex(paper.judgements, paper.profile)).encode()

    floats = []
    further_tables = count(1)
    for table in paper.tables:
        name = f"tables/{table.layout.name}.tex"
        shown = _cite_sources(_mention_findings(table, paper.judgements))
        files[name] = _cite_works(render_latex(shown)).encode()
        floats.append(_input_float("table", table.layout.table, name, further_tables))
    further_figures = count(1)
    for figure in paper.figures:
        contents = render_drawing(figure, ["pdf"])
        name = f"figures/{figure.name}.{figure.float_suffix}"
        files[name] = _cite_works(contents[figure.float_suffix].decode()).encode()
        files[f"figures/{figure.name}.pdf"] = contents["pdf"]
        floats.append(_input_float("figure", figure.figure, name, further_figures))

    has_citations = any(rb"\cite" in content for name, content in files.items() if name.endswith(".tex"))
    main_text = LatexTemplate(TEMPLATE.read_text(encoding="utf-8")).substitute(
        columns="twocolumn" if paper.two_columns else "onecolumn",
        packages=LATEX_PACKAGES,
        title=escape_latex(f"Results with the {paper.profile} profile" if paper.profile else "Results"),
        origin=escape_latex(paper.origin),
        findings=r"\input{findings.tex}" if paper.judgements else "",
        floats="\n".join(floats),
        bibliography=BIBLIOGRAPHY if has_citations else "",
    )
    files["paper.tex"] = main_text.encode()

    for pattern in GENERATED_FILES:
        for earlier in folder.glob(pattern):
            earlier.unlink()
    for name, content in files.items():
        write_atomically(folder / name, content)
    return folder / "paper.tex"


def _mention_findings(table: Table, judgements: Sequence[Judgement]) -> Table:
    """Add a note to a table whose cells the findings compare with more seeds than the table shows."""
    shown = max((number.seeds for number in table.numbers.values()), default=0)
    judged = [judgement.seeds for judgement in judgements if table.layout.table in dict(judgement.finding.places)]
    if max(judged, default=0) <= shown:
        return table
    note = f"The findings on page 1 use {max(judged)} seeds, so they can disagree with this table."
    return replace(table, layout=replace(table.layout, legend=(*table.layout.legend, note)))


def _cite_sources(table: Table) -> Table:
    """Cite the sources of quoted numbers by their keys in the bibliography, instead of by author and year."""
    layout = table.layout
    if not layout.citations:
        return table
    commands = {label: rf"\cite{{{','.join(keys)}}}" for label, keys in layout.citations.items()}
    note = f"Sources: {', '.join(f'{label} {command}' for label, command in commands.items())}."
    raw_latex = (*layout.raw_latex, *commands.values())
    return replace(table, layout=replace(layout, citations={}, legend=(*layout.legend, note), raw_latex=raw_latex))


def _cite_works(latex: str) -> str:
    """Add a citation wherever a text names a work by author and year, unless several works have that name."""
    works = name_cited_works()
    uses = Counter(works.values())
    for key, work in works.items():
        if uses[work] == 1:
            name = escape_latex(work)
            latex = latex.replace(name, rf"{name}~\cite{{{key}}}")
    return latex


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
        _run_program(draft, copy, source)
        if rb"\bibliography{" in source.read_bytes():  # BibTeX fails without one
            _run_program(("bibtex", source.stem), copy, source)
            _run_program(draft, copy, source)  # numbers the entries
        _run_program((*PDFLATEX, source.name), copy, source)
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
