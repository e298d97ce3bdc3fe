"""Render the numbers of a table as LaTeX macros, so that the sentences of a paper follow its tables."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path

from harness.reporting.marks import used_marks
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.latex_text import escape_latex
from harness.reporting.tables.number_text import (
    MISSING_TEXT,
    UNCERTAIN_LEGEND,
    format_spread,
    lacks_seeds,
    split_our_number,
    split_paper_number,
)
from harness.reporting.tables.table import Table

NUMBER_MACROS = Path(__file__).parents[1] / "templates" / "table_numbers.tex"


def render_number_macros(table: Table) -> str:
    """Return a file after which `\\harnessnumber{5b}{byol}{top1}` prints a bare number, for a sentence.

    `\\harnessmarks` prints its marks, but not its verdict; LaTeX warns of marks that are printed nowhere. A metric is
    named without its evaluation, unless a cell has two metrics of that name. The half range is given even where it is
    too small for the table.
    """
    layout, cell_names = table.layout, table.layout.cell_names()
    lines = [f"% {escape_latex(table.caption)}", NUMBER_MACROS.read_text(encoding="ascii").rstrip()]

    def define(macro: str, cell: str, names: tuple[str, ...], texts: tuple[str, ...]) -> None:
        aliases = [name for name, winner in layout.winners.items() if winner == cell and name not in table.cells]
        for name in (cell, *aliases):
            arguments = (layout.table, name, *names, *(escape_latex(text or MISSING_TEXT) for text in texts))
            lines.append(f"\\{macro}{{{'}{'.join(arguments)}}}%")

    short_names = Counter((one.cell, one.metric.partition(".")[2]) for one in table.numbers.values())
    for place, number in table.numbers.items():
        cell, metric = number.cell, number.metric
        short = metric.partition(".")[2]
        name = short if short_names[cell, short] == 1 else metric
        ours, paper = split_our_number(replace(number, verdict=None)), split_paper_number(number)
        half_range, std = (
            "" if one is None else format_spread(one, number.ours or 0.0, metric)
            for one in (number.half_range, number.std)
        )
        define("harnessdefine", cell, (name,), (ours.value, half_range, paper.value, paper.half_range, std))
        if ours.marks:
            define("harnessdefinemarks", cell, (name, "ours"), (ours.marks, _describe_marks(number)))
        if paper.marks:
            define("harnessdefinemarks", cell, (name, "paper"), (paper.marks, UNCERTAIN_LEGEND))
        if difference := table.differences.get(place):
            value = "" if difference.ours is None else difference.format_value(difference.ours)
            seeds = difference.describe_seeds(cell_names[cell])
            texts = (value, difference.format_interval(), difference.format_paper(), seeds)
            define("harnessdefinedifference", cell, (name,), texts)
            if not (difference.is_complete and difference.is_paired):
                define("harnessdefinewarning", cell, (name,), (seeds,))
    if table.conclusions:
        lines.append(
            f"\\harnessstore{{{layout.table}//}}{{conclusion}}{{{escape_latex(' '.join(table.conclusions))}}}%"
        )
    for row in layout.rows if layout.row_names else ():
        define("harnessdefinelabel", str(row["cell"]), (), (layout.row_name(row),))
    return "\n".join([*lines, ""])


def _describe_marks(number: CellNumber) -> str:
    seeds = [f"mean of only {number.seeds} of {number.seeds_required} seeds"] if lacks_seeds(number) else []
    return "; ".join((*seeds, *(mark.legend for mark in used_marks([number.marks]))))
