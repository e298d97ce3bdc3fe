"""Set the columns of a table in LaTeX: numbers aligned at the decimal point, long labels broken into lines."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import groupby

from harness.reporting.tables.citations import KEY_PREFIX
from harness.reporting.tables.latex_text import escape_latex, estimate_width, wrap_text
from harness.reporting.tables.number_text import MISSING_TEXT, split_at_point
from harness.reporting.tables.row_labels import REPLACED_MARK
from harness.reporting.tables.text_table import TextCell, TextTable

COLUMN_GAP = 6.0  # all lengths are in points, for a font of 8 pt
CITATION_WIDTH = 20.0  # of a citation by number
_EM = 8.5
_BOLD_FACTOR = 1.16
_NUMERIC_LABEL = re.compile(rf"-?\d+(\.\d+)?( \(here [^)]{{1,8}}\))?( {REPLACED_MARK})?")
_LABEL_LINES = "[t]{@{}l@{}}"
_ALIGNED = "r@{}l@{}l"  # the digits before the point, the point with its decimals, and the range with the marks


@dataclass(frozen=True)
class TypesetText:
    """A text in LaTeX, with its estimated size."""

    latex: str
    width: float
    lines: int = 1


@dataclass(frozen=True)
class Column:
    """A column of a table, which may consist of several columns of a tabular.

    Attributes:
        titles: the headings as plain text from top to bottom, by which neighbours find out which ones they share.
        headings: the same headings in LaTeX.
        width: the width of the column, with the share that it needs of wider headings.

    """

    titles: tuple[str, ...]
    headings: tuple[TypesetText, ...]
    alignment: str
    cells: tuple[TypesetText, ...]
    width: float

    @property
    def span(self) -> int:
        return self.alignment.count("@") + 1


@dataclass(frozen=True)
class TextStyle:
    """How labels and headings are set.

    Attributes:
        label_width: the width above which a label is broken into lines.
        narrow_headings: whether a heading is broken into lines if it is wider than what stands below it.
        citations: the LaTeX that follows a label or heading, by its text.

    """

    label_width: float
    narrow_headings: bool
    citations: Mapping[str, str]

    def set_text(self, text: str, width: float, alignment: str) -> TypesetText:
        """Return a text in lines of at most `width`; `alignment` holds the arguments of their tabular."""
        lines = wrap_text(text, width, self.label_width)
        escaped, widths = [escape_latex(line) for line in lines], [estimate_width(line) for line in lines]
        citation = self.citations.get(text.removesuffix(f" {REPLACED_MARK}"), "")
        if alignment == _LABEL_LINES:  # the indent shows that a line is no new row
            escaped[1:] = [f"\\enskip {line}" for line in escaped[1:]]
            widths[1:] = [width + _EM / 2 for width in widths[1:]]
        escaped[-1] += citation
        widths[-1] += CITATION_WIDTH * citation.count(KEY_PREFIX)
        stacked = "\\\\".join(escaped)
        latex = stacked if len(lines) == 1 else f"\\begin{{tabular}}{alignment}{stacked}\\end{{tabular}}"
        return TypesetText(latex, max(widths), len(lines))

    def set_heading(self, text: str, width_below: float, alignment: str) -> TypesetText:
        width = max(width_below, 30) if self.narrow_headings else max(width_below, self.label_width)
        return self.set_text(text, width, f"[b]{{@{{}}{alignment}@{{}}}}")


def set_label_column(title: str, cells: Sequence[TextCell], style: TextStyle) -> Column:
    """Return a column of labels: numbers are aligned at the point, check marks centred, and other texts flush left."""
    texts = {cell.text for cell in cells} - {""}
    if texts and all(_NUMERIC_LABEL.fullmatch(text) for text in texts):
        return _add_headings([((title,), cells)], style)[0]
    alignment = "c" if texts == {"✓"} else "l"
    labels = tuple(style.set_text(cell.text, style.label_width, _LABEL_LINES) for cell in cells)
    width = max((label.width for label in labels), default=0.0)
    heading = style.set_heading(title, width, alignment)
    return Column((title,), (heading,), alignment, labels, max(width, heading.width))


def set_number_columns(table: TextTable, style: TextStyle) -> list[Column]:
    """Return the columns of numbers; a citation that a row has is not repeated in a heading of the same text."""
    in_rows = {cell.text.removesuffix(f" {REPLACED_MARK}") for row in table.body for cell in row}
    style = replace(style, citations={text: cite for text, cite in style.citations.items() if text not in in_rows})
    places = enumerate(table.headings, len(table.labels))
    return _add_headings([(titles, [row[place] for row in table.body]) for place, titles in places], style)


def _add_headings(numbers: Sequence[tuple[tuple[str, ...], Sequence[TextCell]]], style: TextStyle) -> list[Column]:
    """Return columns of numbers, each from its titles and cells; below a wider heading, the numbers are centred."""
    columns = [_align_numbers(titles, tuple(cells)) for titles, cells in numbers]
    own_widths = [column.width for column in columns]
    for level in reversed(range(len(columns[0].titles) if columns else 0)):
        widened = []
        for titles, neighbours in groupby(columns, key=lambda column: column.titles[: level + 1]):
            group = list(neighbours)
            below = sum(column.width + COLUMN_GAP for column in group) - COLUMN_GAP
            heading = style.set_heading(titles[-1], below, "c")
            share = max(0.0, heading.width - below) / len(group)
            widened += [replace(one, headings=(heading, *one.headings), width=one.width + share) for one in group]
        columns = widened
    for place, column in enumerate(columns):
        if (margin := (column.width - own_widths[place]) / 2 / _EM) >= 0.25:
            cells = tuple(replace(cell, latex=f"\\kern{margin:.1f}em {cell.latex}") for cell in column.cells)
            columns[place] = replace(column, cells=cells)
    return columns


@lru_cache(maxsize=256)  # the same column is tried in many arrangements
def _align_numbers(titles: tuple[str, ...], cells: tuple[TextCell, ...]) -> Column:
    aligned, widths = [], [0.0, 0.0, 0.0]
    for cell in cells:
        whole, decimals, rest = split_at_point(cell.text)
        # the 0 stands for the digits before the point, without which an exponent would not be recognised
        digits = [escape_latex(whole), escape_latex(f"0{decimals}")[1:]]
        digits = [f"\\textbf{{{part}}}" if cell.bold and part else part for part in digits]
        after = escape_latex(rest).replace(" $\\pm$ ", "\\,$\\pm$\\,")
        aligned.append(
            TypesetText("&".join((*digits, re.sub("^ ", r"\\," if rest[1:2] != "(" else r"\\ ", after))), 0.0)
        )
        factor = _BOLD_FACTOR if cell.bold else 1.0
        own = (
            factor * estimate_width(whole),
            factor * (estimate_width(f"0{decimals}") - estimate_width("0")) + 3 * (decimals == MISSING_TEXT),
            estimate_width(rest.replace(" ± ", " ±")),
        )
        widths = [max(pair) for pair in zip(widths, own, strict=True)]
    return Column(titles, (), _ALIGNED, tuple(aligned), sum(widths))
