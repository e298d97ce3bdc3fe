"""Choose the numbers of a table that are printed in bold."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from harness.reporting.layouts.table_layout import cells_by_group
from harness.reporting.tables.aggregate import CellNumber
from harness.reporting.tables.table import Side, Table, column_sides, visible_rows
from harness.specs.metrics import METRICS


def best_numbers(table: Table) -> set[tuple[str, str, Side]]:
    """Return the numbers to print in bold: the best of at least two numbers, and all that equal it after rounding.

    Our best number is printed in bold only when all numbers compared with it have results for all seeds. A
    difference is bold if its verdict says which side is better.
    """
    shown = table.differences.items() if table.shows_differences else ()
    best: set[tuple[str, str, Side]] = {
        (*place, "ours difference") for place, one in shown if one.verdict in ("better", "worse")
    }
    for numbers in _comparison_groups(table) if table.layout.bold.best else ():
        ours = [number for number in numbers if number.status != "quoted"]
        finished = all(number.ours is not None and number.seeds == number.seeds_required for number in ours)
        if finished:
            best |= {(n.cell, n.metric, "ours") for n in _best([(n, n.ours) for n in ours if n.ours is not None])}
        best |= {(n.cell, n.metric, "paper") for n in _best([(n, n.paper.mean) for n in numbers if n.paper])}
    return best


def _comparison_groups(table: Table) -> Iterator[list[CellNumber]]:
    """Yield the groups of numbers that are compared with each other; the best of each group is printed in bold."""
    bold = table.layout.bold
    sets: dict[tuple[Any, ...], list[CellNumber]] = defaultdict(list)
    for column in table.layout.number_columns():
        for row in visible_rows(table) if "ours" in column_sides(table, column) else ():
            number = table.numbers.get((cells_by_group(row).get(column.group, ""), column.metric))
            if number is not None and not table.layout.is_diagnostic(column.metric):
                group = None if bold.across_groups else column.group
                sets[column.metric, group, row.get(bold.within or "")].append(number)
    yield from sets.values()


def _best(numbers: list[tuple[CellNumber, float]]) -> list[CellNumber]:
    if len(numbers) < 2:
        return []
    metric = METRICS[numbers[0][0].metric]
    first = metric.format_value((max if metric.higher_is_better else min)(value for _, value in numbers))
    return [number for number, value in numbers if metric.format_value(value) == first]
