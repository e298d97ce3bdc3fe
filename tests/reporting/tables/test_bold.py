"""Check which numbers of a table are printed in bold."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from harness.reporting.layouts.table_layout import BoldRule
from harness.reporting.tables.bold import best_numbers
from harness.reporting.tables.table import Table
from harness.reporting.tables.text_table import list_number_columns

Build = Callable[..., Table]


# The numbers that the paper prints in bold. If several equal numbers are the best and the paper prints only one of them
# in bold, all are listed.
BOLD = {
    "7": ["74.8", "91.8", "91.8", "91.8", "79.0", "94.5", "80.0", "95.0", "95.0"],
    "8": ["78.9", "94.2", "77.7", "93.9"],
    "9": ["79.6", "94.9", "80.9", "95.3", "95.3", "95.3"],
    "11": ["77.5", "76.3"],
    "12": ["84.6", "96.7", "99.1", "99.1", "0.399", "0.127"],
    "13": ["53.2", "58.5", "64.7", "84.5", "66.1", "28.8", "64.2", "55.6", "55.9", "68.5", "66.1", "84.3", "90.0"],
    "14a": ["72.5", "90.8"],
    "14b": ["72.6", "91.0", "91.0"],
    "15a": ["72.5", "90.8"],
    "15b": ["72.6", "91.0"],
    "16": ["72.5", "90.8", "90.8"],
    "18": ["72.7", "72.7", "72.7", "72.7", "72.7", "91.2"],
    "19": ["72.5"],
    "20": ["72.5", "72.5 ± 0.4", "90.8"],
    "22": [],
}


@pytest.mark.parametrize("table", BOLD)
def test_the_best_numbers_of_the_paper_are_bold(example: Build, table: str) -> None:
    """Check that the best numbers of the paper are bold; for errors and losses, these are the smallest."""
    columns = list_number_columns(example(table, "none"))
    assert sorted(entry.text for column in columns for entry in column.entries if entry.bold) == sorted(BOLD[table])


def test_our_best_number_is_bold_once_all_cells_are_finished(table: Build) -> None:
    """Check that our best number is bold only if all cells are finished."""
    finished = dict.fromkeys(table().cells, ("71.0", "71.0", "71.0")) | {"simclr": ("71.5", "71.5", "71.5")}
    best = {cell for cell, _, side in best_numbers(table(results=finished)) if side == "ours"}
    assert best == {"simclr"}
    for fate in ("pending", "failed"):
        unfinished = finished | {"byol": ("71.0", fate, "71.0")}
        assert not [1 for *_, side in best_numbers(table(results=unfinished)) if side == "ours"]
    plain = table(results=finished)
    assert not best_numbers(replace(plain, layout=replace(plain.layout, bold=BoldRule(best=False))))
