"""Check the rows and columns of text that Markdown and LaTeX tables have in common."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from harness.reporting.layouts.table_yaml import table_layout_ids
from harness.reporting.tables.number_text import format_paper_number
from harness.reporting.tables.table import Table
from harness.reporting.tables.text_table import list_number_columns

Build = Callable[..., Table]


@pytest.mark.parametrize("table", table_layout_ids())
def test_every_published_number_is_printed(example: Build, table: str) -> None:
    made = example(table, "partial")
    texts = []
    for column in list_number_columns(made):
        if column.headings[-1] == "paper":
            texts += [entry.text for entry in column.entries if entry.text not in ("", "--")]
    assert sorted(texts) == sorted(format_paper_number(number) for number in made.numbers.values() if number.paper)


def test_a_group_of_quoted_numbers_has_no_column_for_ours(example: Build) -> None:
    assert [column.headings for column in list_number_columns(example("9", "none"))][-3:] == [
        ("Supervised", "Top-5", "ours"),
        ("Supervised", "Top-5", "paper"),
        ("Supervised (SimCLR)", "Top-1", "paper"),
    ]
