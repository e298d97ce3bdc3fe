"""Check the Markdown files of tables, also with labels that look like formulas, HTML or links."""

import html
import os
import re
from collections.abc import Callable
from dataclasses import replace

import pytest
from markdown_it import MarkdownIt

from harness.config.expansion.expand import expand_table
from harness.reporting.build_table import build_table
from harness.reporting.formats.markdown import render_markdown, render_notes
from harness.reporting.layouts.table_layout import read_table_layout
from harness.reporting.table import Table
from tests.support import GOLDEN_FOLDER
from tests.support.memory_store import MemoryStore

Build = Callable[..., Table]
GOLDEN = GOLDEN_FOLDER / "reporting"

# Tables of different shapes: Table 6 shows settings, and Table 10 numbers of images. Table 3 has blocks of rows, Tables
# 9 and 16 have columns for several methods and metrics, and Table raft1 has many rows.
FORMS = [("6", "none"), ("10", "none"), ("3", "complete"), ("9", "partial"), ("16", "partial"), ("raft1", "partial")]


@pytest.mark.parametrize(("table", "state"), FORMS)
def test_golden_files(example_table: Build, table: str, state: str) -> None:
    """Check tables of every shape against golden files.

    After an intended change, write the files again and review their diff:

    HARNESS_WRITE_GOLDEN=1 python -m pytest tests/reporting
    """
    path = GOLDEN / state / f"table{table}.md"
    text = render_markdown(example_table(table, state))
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, encoding="utf-8")
    assert text == path.read_text(encoding="utf-8"), "the text has changed; see the docstring of this test"


@pytest.mark.parametrize("name", ["5b", "22", "raft1"])
def test_decimal_points_are_in_line(example_table: Build, name: str) -> None:
    made = example_table(name, "complete")
    rows = [line.split("|")[1:-1] for line in render_markdown(made).splitlines() if line.startswith("|")][2:]
    for column in list(zip(*rows, strict=True))[len(made.layout.columns) :]:
        assert len({cell.index(".") for cell in column if "." in cell}) == 1, column


def test_a_table_of_one_cell_has_only_its_row_and_columns(table: Build) -> None:
    lines = render_markdown(table(cell_id="nopred_ema_beta1")).splitlines()
    assert len([line for line in lines if line.startswith("|")]) == 3
    table_spec = expand_table("16", "imagenet", 1, "byol_512")
    one = build_table(read_table_layout("16"), table_spec, MemoryStore())
    header, _, row = [line for line in render_markdown(one).splitlines() if line.startswith("|")]
    assert [cell.strip() for cell in header.strip("|").split("|")] == [
        *("Batch size", "Top-1, BYOL, ours", "Top-1, BYOL, paper", "Top-5, BYOL, ours", "Top-5, BYOL, paper")
    ]
    assert [cell.strip() for cell in row.strip("|").split("|")] == ["512", "--", "72.2", "--", "90.8"]


LABELS = [r"$\x$", "<img src=x onerror=alert(1)>", "[a](https://example.org) *b* _c_ &lt;", r"\<b>\|", "`a` ~~b~~|"]


def labelled(table: Table, label: str) -> Table:
    """Return the table with this text as its caption, as a note, and as the label of its second row."""
    first, second, *others = table.layout.rows
    rows = (first, {**second, "label": label}, *others)
    return replace(table, layout=replace(table.layout, caption=label, doubts=(label,), rows=rows))


@pytest.mark.parametrize("label", LABELS)
def test_a_markdown_parser_shows_a_label_as_it_is(table: Callable[..., Table], label: str) -> None:
    text = render_markdown(labelled(table(), label))
    page = MarkdownIt("commonmark").enable(["table", "strikethrough"]).render(text)
    assert set(re.findall(r"<(\w+)", page)) == {"p", "strong", "br", "table", "thead", "tbody", "tr", "th", "td"}
    assert label in html.unescape(page.partition("<table>")[0])
    assert f"<td>{label}</td>" in html.unescape(page)
    assert not re.search(r"(?<!\\)\$", text), "GitHub reads text between two $ as a formula"


@pytest.mark.parametrize("label", [*LABELS, "# a", "- a", "1. a", "> a", "[a]: b", "```"])
def test_a_markdown_parser_shows_a_note_as_it_is(table: Callable[..., Table], label: str) -> None:
    page = MarkdownIt("commonmark").enable("strikethrough").render(render_notes(labelled(table(), label)))
    assert set(re.findall(r"<(\w+)", page)) == {"h1", "h2", "p", "ul", "li"}
    assert f"<li>{label}</li>" in html.unescape(page)


def test_a_formula_cannot_smuggle_html_into_markdown(table: Callable[..., Table]) -> None:
    page = MarkdownIt("commonmark").render(render_notes(labelled(table(), "$x_{<img src=x>}$ [a]$($b)")))
    assert "<li>x<sub>&lt;img src=x&gt;</sub> [a](b)</li>" in page
