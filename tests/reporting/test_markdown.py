"""Check the Markdown files of tables."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import replace

import pytest

from harness.config.expand import declared_cell_ids, expand_table
from harness.config.experiment import table_ids
from harness.reporting.layouts.table_layout import read_table_layout, table_layout_ids
from harness.reporting.markdown import render_markdown
from harness.reporting.table import Table, build_table
from tests.support import GOLDEN_FOLDER
from tests.support.memory_store import MemoryStore

Build = Callable[..., Table]
GOLDEN = GOLDEN_FOLDER / "reporting"

# Tables of different shapes: Table 6 shows settings, and Table 10 numbers of images. Table 3 has blocks of rows, Tables
# 9 and 16 have columns for several methods and metrics, and Table raft1 has many rows.
FORMS = [("6", "none"), ("10", "none"), ("3", "complete"), ("9", "partial"), ("16", "partial"), ("raft1", "partial")]


@pytest.mark.parametrize(("table", "state"), FORMS)
def test_golden_files(example: Build, table: str, state: str) -> None:
    """Check tables of every shape against golden files.

    After an intended change, write the files again and review their diff:

    HARNESS_WRITE_GOLDEN=1 python -m pytest tests/reporting
    """
    path = GOLDEN / state / f"table{table}.md"
    text = render_markdown(example(table, state))
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, encoding="utf-8")
    assert text == path.read_text(encoding="utf-8"), "the text has changed; see the docstring of this test"


@pytest.mark.variants
@pytest.mark.parametrize("state", ["none", "partial", "complete"])
def test_every_row_has_as_many_cells_as_the_header(example: Build, state: str) -> None:
    """Check that all rows of a table have as many cells as its header."""
    for table in table_layout_ids():
        lines = render_markdown(example(table, state if table in table_ids() else "none")).splitlines()
        rows = [line for line in lines if line.startswith("|")]
        assert len(rows) > 2, table
        assert len({len(re.findall(r"(?<!\\)\|", row)) for row in rows}) == 1, table


def test_an_unfinished_cell_shows_a_dash(table: Build) -> None:
    """Check that an unfinished cell shows a dash."""
    row = next(line for line in render_markdown(table()).splitlines() if line.startswith("| SimCLR  "))
    assert [cell.strip() for cell in row.strip("|").split("|")][-2:] == ["--", "69.4"]


def test_spread_and_collapse(table: Build) -> None:
    """Check that a spread is printed only if it is above 0.25, and that collapsed seeds are marked."""
    rows = {row[0]: line for row, line in zip(table().numbers, render_markdown(table()).splitlines()[4:], strict=False)}
    assert re.search(r"\| 72\.5 +\| \*\*72\.5\*\* ", rows["byol"])
    assert "| 70.5 ± 0.5 " in rows["pred_ema_beta1"]
    assert re.search(r"\| +0\.2 † +\|", rows["pred_online_beta0"])
    assert "|  0.2 † 1/3 " in rows["nopred_ema_beta0"]


@pytest.mark.parametrize("name", ["5b", "22", "raft1"])
def test_decimal_points_are_in_line(example: Build, name: str) -> None:
    """Check that bold, negative and small numbers have their decimal point at the same place as the others."""
    made = example(name, "complete")
    rows = [line.split("|")[1:-1] for line in render_markdown(made).splitlines() if line.startswith("|")][2:]
    for column in list(zip(*rows, strict=True))[len(made.layout.columns) :]:
        assert len({cell.index(".") for cell in column if "." in cell}) == 1, column


def test_a_table_of_one_cell(table: Build) -> None:
    """Check that a table for which only one cell is requested has only the row and the columns of this cell."""
    lines = render_markdown(table(cell="nopred_ema_beta1")).splitlines()
    assert len([line for line in lines if line.startswith("|")]) == 3
    expansion = expand_table("16", "imagenet", 1, "byol_512")
    one = build_table(read_table_layout("16", declared_cell_ids("16")), expansion, MemoryStore())
    header, _, row = [line for line in render_markdown(one).splitlines() if line.startswith("|")]
    assert [cell.strip() for cell in header.strip("|").split("|")] == [
        *("Batch size", "Top-1, BYOL, ours", "Top-1, BYOL, paper", "Top-5, BYOL, ours", "Top-5, BYOL, paper")
    ]
    assert [cell.strip() for cell in row.strip("|").split("|")] == ["512", "--", "72.2", "--", "90.8"]


def test_a_vertical_bar_in_a_label(table: Build) -> None:
    """Check that a vertical bar in a label is escaped."""
    made = table()
    first = {**made.layout.rows[0], "label": "a|b"}
    text = render_markdown(replace(made, layout=replace(made.layout, rows=(first, *made.layout.rows[1:]))))
    lines = [line for line in text.splitlines() if line.startswith("|")]
    assert "a\\|b" in text
    assert {len(re.findall(r"(?<!\\)\|", line)) for line in lines} == {7}
