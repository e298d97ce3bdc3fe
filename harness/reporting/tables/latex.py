"""Render a table as LaTeX."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import groupby

from harness.reporting.tables.footer import footer
from harness.reporting.tables.number_text import COLLAPSED, DIVERGED, NOT_FINITE, UNRECORDED
from harness.reporting.tables.table import Table
from harness.reporting.tables.text_table import Entry, Grid, grid

PACKAGES = "booktabs,amssymb,graphicx"
SIDEWAYS = 16  # in LaTeX, a table with more than 16 columns of numbers is rotated by 90 degrees


def render_latex(table: Table) -> str:
    """Return a table in LaTeX that is no wider than the text of a page.

    Tables with more than SIDEWAYS columns of numbers are rotated and get their own page.
    """
    made = grid(table)
    wide = len(made.headings) > SIDEWAYS
    lines = [
        f"% needs \\usepackage{{{PACKAGES}}}",
        "\\begin{table}[p]" if wide else "\\begin{table}",
        *(["\\rotatebox{90}{\\begin{minipage}{0.95\\textheight}\\setlength{\\tabcolsep}{3pt}"] if wide else []),
        "\\centering",
        # By default, LaTeX sets the space around a caption as if the caption were below the table.
        "\\setlength{\\abovecaptionskip}{0pt}\\setlength{\\belowcaptionskip}{1ex}",
        f"\\caption{{{tex(table.caption)}}}",
        "\\resizebox{\\ifdim\\width>\\linewidth\\linewidth\\else\\width\\fi}{!}{%",
        f"\\begin{{tabular}}{{{'l' * len(made.labels)}{'r' * len(made.headings)}}}",
        "\\toprule",
        *_head(made),
        "\\midrule",
        *_body(made, bool(table.layout.merged)),
        "\\bottomrule",
        "\\end{tabular}}",
        "\\\\[1ex]",
        "\\begin{minipage}{\\linewidth}\\footnotesize\\raggedright",
        *(tex(line) + "\\par" for line in footer(table)),
        "\\end{minipage}",
        *(["\\end{minipage}}"] if wide else []),
        "\\end{table}",
        "",
    ]
    return "\n".join(lines)


def _head(made: Grid) -> Iterator[str]:
    """Yield a line for each header row of the table.

    Neighbouring columns share a heading if they have the same heading in this row and in all rows above it. In all
    header rows but the last, a line is drawn below each heading.
    """
    labels, levels = len(made.labels), len(made.headings[0])
    for level in range(levels - 1):
        parts, rules, first = [""] * labels, [], labels + 1
        for headings, columns in groupby(made.headings, key=lambda headings: headings[: level + 1]):
            span = len(list(columns))
            parts.append(f"\\multicolumn{{{span}}}{{c}}{{{tex(headings[-1])}}}")
            rules.append(f"\\cmidrule(lr){{{first}-{first + span - 1}}}")
            first += span
        yield " & ".join(parts) + " \\\\"
        yield "".join(rules)
    yield " & ".join(tex(text) for text in (*made.labels, *(headings[-1] for headings in made.headings))) + " \\\\"


def _body(made: Grid, blocks: bool) -> Iterator[str]:
    """Yield the rows; a label that applies to several rows is printed once, and lines separate such groups of rows."""
    for number, row in enumerate(made.body):
        if blocks and number and row[0].rows:
            yield "\\midrule"
        yield " & ".join(_tex_cell(entry) for entry in row) + " \\\\"


def _tex_cell(entry: Entry) -> str:
    """Return the text of a cell; a mark such as † takes no space, so that the numbers of a column stay aligned."""
    text = tex(entry.text) if entry.rows else ""
    if entry.text[-2:-1] == " " and entry.text[-1] in (COLLAPSED, DIVERGED, NOT_FINITE, UNRECORDED):
        text = f"{tex(entry.text[:-2])}\\rlap{{ {tex(entry.text[-1])}}}"
    return f"\\textbf{{{text}}}" if entry.bold else text


_TEX = {
    "\\": "\\textbackslash{}",
    "&": "\\&",
    "%": "\\%",
    "$": "\\$",
    "#": "\\#",
    "_": "\\_",
    "{": "\\{",
    "}": "\\}",
    "~": "\\textasciitilde{}",
    "^": "\\textasciicircum{}",
    "<": "\\textless{}",
    ">": "\\textgreater{}",
    "|": "\\textbar{}",
    "\u2212": "$-$",
    "✓": "$\\checkmark$",
    "±": "$\\pm$",
    "\u00d7": "$\\times$",
    "²": "$^2$",
    "³": "$^3$",
    "†": "$\\dagger$",
    "‡": "$\\ddagger$",
    "§": "\\S{}",
    "¶": "\\P{}",
    "◊": "$\\Diamond$",
    "β": "$\\beta$",
    "λ": "$\\lambda$",
    "μ": "$\\mu$",
    "τ": "$\\tau$",
}


def tex(text: str) -> str:
    """Escape a text for LaTeX; a hyphen that begins a number becomes a minus sign."""
    return "".join(_TEX.get(letter, letter) for letter in re.sub(r"(?<![\w.-])-(?=\d)", "\u2212", text))
