"""Check that labels with formulas, HTML or links are shown as they are, in every format."""

from __future__ import annotations

import html
import re
from collections.abc import Callable
from dataclasses import replace

import pytest
from markdown_it import MarkdownIt

from harness.reporting.latex import render_latex
from harness.reporting.markdown import render_markdown, render_notes
from harness.reporting.table import Table

LABELS = [r"$\x$", "<img src=x onerror=alert(1)>", "[a](https://example.org) *b* _c_ &lt;", r"\<b>\|", "`a` ~~b~~"]


def labelled(table: Table, label: str) -> Table:
    """Return the table with this text as its caption, as a note, and as the label of its second row."""
    first, second, *others = table.layout.rows
    rows = (first, {**second, "label": label}, *others)
    return replace(table, layout=replace(table.layout, caption=label, doubts=(label,), rows=rows))


@pytest.mark.parametrize("label", LABELS)
def test_markdown(table: Callable[..., Table], label: str) -> None:
    """Check with a CommonMark parser that a label makes no element, and that a reader sees the label itself."""
    text = render_markdown(labelled(table(), label))
    page = MarkdownIt("commonmark").enable(["table", "strikethrough"]).render(text)
    assert set(re.findall(r"<(\w+)", page)) == {"p", "strong", "br", "table", "thead", "tbody", "tr", "th", "td"}
    assert f"</strong> {label}. Ours: " in html.unescape(page)
    assert f"<td>{label}</td>" in html.unescape(page)
    assert not re.search(r"(?<!\\)\$", text), "GitHub reads text between two $ as a formula"


@pytest.mark.parametrize("label", [*LABELS, "# a", "- a", "1. a", "> a", "[a]: b", "```"])
def test_the_notes_file(table: Callable[..., Table], label: str) -> None:
    """Check that a note makes no element, not even at the beginning of its line."""
    page = MarkdownIt("commonmark").enable("strikethrough").render(render_notes(labelled(table(), label)))
    assert set(re.findall(r"<(\w+)", page)) == {"h1", "h2", "p", "ul", "li"}
    assert f"<li>{label}</li>" in html.unescape(page)


@pytest.mark.parametrize("label", ["[64, 32]", "*", "a\n\nb"])
def test_latex(table: Callable[..., Table], label: str) -> None:
    """Check that no row begins with an argument of the line break above it, and that no label ends a paragraph."""
    assert not re.search(r"\n[\[*\n]", render_latex(labelled(table(), label)))
