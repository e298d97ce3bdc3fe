"""Print the output of commands: lines of text, JSON, and aligned columns of numbers."""

import json
import sys
from collections.abc import Iterable, Sequence

from rich.console import Console
from rich.table import Table as Grid

from harness.core.text import print_line


def print_json(value: object) -> int:
    print(json.dumps(value, indent=1))
    return 0


def text_table(texts: Sequence[str], numbers: Sequence[str]) -> Grid:
    """Return an empty table with left-aligned text columns and right-aligned number columns."""
    table = Grid(box=None, pad_edge=False)
    for name in texts:
        table.add_column(name, no_wrap=True)
    for name in numbers:
        table.add_column(name, justify="right", no_wrap=True)
    return table


def print_table(table: Grid) -> None:
    Console(width=None if sys.stdout.isatty() else 160, markup=False).print(table)


def print_lines(lines: Iterable[str]) -> None:
    for line in lines:
        print_line(line)


def confirm(question: str) -> bool:
    """Ask the user for confirmation; return False if there is no terminal on which to answer."""
    if not sys.stdin.isatty():
        return False
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError:
        return False
