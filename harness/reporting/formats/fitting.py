"""Arrange the columns of a LaTeX table so that its type stays legible, in a paper with one column or with two.

Widths are in points, for Computer Modern at 8 pt, which is what `\\footnotesize` gives in a 10 pt paper. Times is
narrower. The widths are estimates: `adjustbox` shrinks a table that is still too wide.
"""

import math
import textwrap
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, groupby

from harness.config.experiment.labels import is_latex
from harness.core.formulas import to_plain_text
from harness.reporting.formats.text_table import Column

COLUMN_WIDTH = 235 * 8 / 7  # the widest table that has 7 pt type in a column of CVPR or ICML
PAGE_WIDTH = 397 * 8 / 6.5  # the widest table that has 6.5 pt type on a page of NeurIPS or ICLR
COLUMN_PADDING = 4  # on each side
NARROWEST_NOTES = 180  # notes have the width of their table, unless it is narrower than this
LONGEST_LABEL = 110  # in a table that is wider than the page, longer labels are broken into lines
HEADING_LINE = 11  # characters; a longer heading is broken into lines, unless its column is as wide


def estimate_text_width(text: str, bold: bool = False) -> float:
    width = 0.0
    for letter in to_plain_text(text):
        if letter in " .,:;'()[]-fijlrt":
            width += 2.8
        elif letter.isupper() or letter in "mw%+=±":
            width += 6.2
        else:
            width += 4.3
    return 1.15 * width if bold else width


def estimate_width(columns: Sequence[Column], level: int = 0) -> float:
    """Return the width of columns from this level of headings down. A heading may be wider than its columns."""
    width = 0.0
    for upper, neighbours in groupby(columns, key=lambda column: column.headings[:-1][level : level + 1]):
        if upper:
            heading = estimate_text_width(upper[0]) + 2 * COLUMN_PADDING
            width += max(heading, estimate_width(list(neighbours), level + 1))
        else:
            width += sum(map(_estimate_column_width, neighbours))
    return width


def _estimate_column_width(column: Column) -> float:
    entries = [estimate_text_width(entry.text, entry.bold) for entry in column.entries]
    headings = map(estimate_text_width, wrap_heading(column))
    return max(chain([column.wrap_at] if column.wrap_at else entries, headings)) + 2 * COLUMN_PADDING


def wrap_heading(column: Column) -> list[str]:
    if is_latex(column.headings[-1]):  # a break could fall inside a formula or an argument
        return [column.headings[-1]]
    width = max([HEADING_LINE, *(len(entry.text) for entry in column.entries)])
    return textwrap.wrap(column.headings[-1], width, break_long_words=False, break_on_hyphens=False)


def wrap_long_labels(column: Column) -> Column:
    """Return a label column whose long entries are broken into lines, unless a single word is too long."""
    texts = [entry.text for entry in column.entries]
    longest_word = max(map(estimate_text_width, " ".join(texts).split()), default=0)
    if longest_word < LONGEST_LABEL < max(map(estimate_text_width, texts)):
        return replace(column, wrap_at=LONGEST_LABEL)
    return column


def split_columns(labels: Sequence[Column], numbers: Sequence[Column]) -> list[list[Column]]:
    """Divide the number columns into the fewest parts that fit the page, each beside a copy of the labels.

    Columns below a common heading stay together, and so do our numbers and the paper's.
    """
    groups = [list(group) for _, group in groupby(numbers, key=lambda column: column.headings[0])]
    if len(groups) == 1:
        groups = [list(group) for _, group in groupby(numbers, key=lambda column: (column.group, column.metric))]
    room = max([PAGE_WIDTH, *(estimate_width([*labels, *group]) for group in groups)])
    for count in range(1, len(groups)):
        size = math.ceil(len(groups) / count)
        parts = [list(chain(*groups[first : first + size])) for first in range(0, len(groups), size)]
        if all(estimate_width([*labels, *part]) <= room for part in parts):
            return parts
    return groups or [[]]
