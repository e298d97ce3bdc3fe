"""Render a table as Markdown."""

from __future__ import annotations

from harness.reporting.tables.footer import footer_lines
from harness.reporting.tables.table import Table
from harness.reporting.tables.text_table import TextCell, build_text_table


def render_markdown(table: Table) -> str:
    text_table = build_text_table(table)
    header = [*text_table.labels, *(", ".join(headings) for headings in text_table.headings)]
    rows = [[_escape(cell) for cell in header], *([_markdown_cell(entry) for entry in row] for row in text_table.body)]
    widths = [max(len(row[i]) for row in rows) for i in range(len(header))]
    lines = ["| " + " | ".join(cell.ljust(w) for cell, w in zip(row, widths, strict=True)) + " |" for row in rows]
    lines.insert(1, "| " + " | ".join("-" * width for width in widths) + " |")
    title = f"**{table.layout.title}.** {table.caption}"
    return "\n".join([title, "", *lines, "", *(f"{line}  " for line in footer_lines(table)), ""])


def _markdown_cell(cell: TextCell) -> str:
    text = _escape(cell.text) if cell.rows else ""
    return f"**{text}**" if cell.bold else text


def _escape(text: str) -> str:
    return text.replace("|", "\\|")
