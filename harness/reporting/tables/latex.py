"""Render a table as LaTeX: as a float that fits the paper into which it is put, and as a bare tabular."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from pathlib import Path

from harness.reporting.tables.citations import CITE_MACROS, SOURCE_HEADING, cite_source, cite_works, join_keys
from harness.reporting.tables.footer import legend_lines
from harness.reporting.tables.latex_blocks import (
    LINE_HEIGHT,
    Block,
    arrange_blocks,
    measure_height,
    render_block,
    split_into_pages,
)
from harness.reporting.tables.latex_text import escape_latex, estimate_width
from harness.reporting.tables.table import Table
from harness.reporting.tables.text_table import build_text_table

LATEX_PACKAGES = "booktabs,amssymb"
FLOAT_MACROS = Path(__file__).parents[1] / "templates" / "table_float.tex"
# in points, a little less than the class `article` has: both columns, its single column, one of two, and the height
WIDE_TEXT, ONE_COLUMN, NARROW_COLUMN, TEXT_HEIGHT = 466.0, 342.0, 227.0, 530.0


def render_latex(table: Table) -> str:
    """Return a table as a float with caption, label and legend, or as several floats if it is longer than a page.

    The text holds the table arranged for up to three widths. The macros at its beginning measure them in the paper's
    own font, and print the first that fits.
    """
    layout, text_table, explanations = table.layout, build_text_table(table), legend_lines(table)
    caption = escape_latex(table.caption.replace("± ", "±\u00a0"))
    legend = [escape_latex(re.sub(r"^(\W+) ", "\\1\u00a0", line)) for line in explanations]
    if layout.source:
        legend.append(cite_source(layout.source))
    cited = {label: cite_works(keys, layout.title) for label, keys in layout.citations.items()}
    quoted = "; ".join(escape_latex(label) + citation for label, citation in cited.items())
    in_rows = {label: f"\\harnessinrow{{{citation}}}" for label, citation in cited.items()}
    wide, usual, narrow = (
        arrange_blocks(text_table, bool(layout.merged), in_rows, width)
        for width in (WIDE_TEXT, ONE_COLUMN, NARROW_COLUMN)
    )
    # a table that is cut up for a narrow column reads worse than one across both columns
    suits_column = len(narrow) == 1 and measure_height(narrow) <= 1.3 * measure_height(usual)
    arrangements = [_render_floats(table, explanations, blocks) for blocks in (wide, usual, narrow)[: 2 + suits_column]]
    return "\n".join(
        [
            f"% {escape_latex(layout.title)} as a float for one or two columns; \\input it where it belongs.",
            _require_packages(f"{layout.name}.tex"),
            "\\begingroup",
            *(macros.read_text(encoding="ascii").rstrip() for macros in (CITE_MACROS, FLOAT_MACROS)),
            f"\\def\\harnesscaption{{\\caption{{{caption}}}\\label{{tab:{layout.table}}}}}%",
            "\\def\\harnesslegend{" + "\\enskip\n".join(legend) + "}%",
            f"\\def\\harnessquoted{{{quoted and f' Quoted: {quoted}.'}}}%",
            "\\harnesstable{%",
            *dict.fromkeys(arrangements),
            "}%",
            "\\endgroup",
            "",
        ]
    )


def _render_floats(table: Table, explanations: Sequence[str], blocks: list[Block]) -> str:
    """Return one arrangement of a table, with as many floats as the blocks need beside caption and legend."""
    # even a table that is a little wider than a narrow column may fit it in another font
    width = NARROW_COLUMN if max(block.width for block in blocks) < 1.25 * NARROW_COLUMN else ONE_COLUMN
    legend = " ".join((*explanations, SOURCE_HEADING, table.layout.source))
    caption_lines = math.ceil(1.3 * estimate_width(table.caption) / width) + 1
    legend_height = LINE_HEIGHT * (math.ceil(1.1 * estimate_width(legend) / width) + len(table.layout.citations) / 2)
    lines = ["\\harnessarrangement{%"]
    for page in split_into_pages(blocks, TEXT_HEIGHT - 1.2 * LINE_HEIGHT * caption_lines - legend_height):
        tabulars = (f"\\harnessblock{{{len(block.columns)}}}{{%\n{render_block(block)}}}%" for block in page)
        lines += ["\\harnessfloat{%", *tabulars, "}%"]
    return "\n".join([*lines, "}%"])


def render_tabular(table: Table) -> str:
    """Return a table as a tabular alone, for a float of one's own; comments hold the caption and the legend.

    A table that is too wide for one column in a font of 10 pt is set in 8 pt, and if necessary in blocks.
    """
    citations = {label: f"~\\cite{{{join_keys(keys)}}}" for label, keys in table.layout.citations.items()}
    blocks = arrange_blocks(build_text_table(table), bool(table.layout.merged), citations, ONE_COLUMN)
    tabular = "\\\\\\addlinespace[2ex]\n".join(map(render_block, blocks))
    if len(blocks) > 1:
        tabular = f"\\begin{{tabular}}{{@{{}}l@{{}}}}\n{tabular}\n\\end{{tabular}}"
    if len(blocks) > 1 or 1.2 * blocks[0].width + 5 * len(blocks[0].columns) > ONE_COLUMN:
        tabular = f"{{\\fontsize{{8}}{{10}}\\selectfont\\setlength{{\\tabcolsep}}{{3pt}}%\n{tabular}}}"
    comments = (f"% {escape_latex(line)}" for line in (table.caption, *legend_lines(table)))
    return "\n".join([*comments, _require_packages(f"{table.layout.name}.tabular.tex"), f"{tabular}%", ""])


def _require_packages(file: str) -> str:
    """Return a line that ends the file with one error if a package is missing, instead of an error for each rule."""
    message = f"\\detokenize{{{file}}} needs \\string\\usepackage{{{LATEX_PACKAGES}}} in the preamble"
    missing = "\\ifnum0\\ifdefined\\toprule\\ifdefined\\triangledown1\\fi\\fi=0"
    return f"{missing} \\PackageError{{harness}}{{{message}}}{{}}\\endinput\\fi"
