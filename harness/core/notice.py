"""Tell the user about something that is not a result."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress

from harness.core.redaction import escape_controls

Say = Callable[[str], None]  # gets each line of progress


def print_notice(line: str) -> None:
    """Print a line to stderr, because stdout is for results."""
    with suppress(BrokenPipeError):  # Ctrl-C also ends a `tee` that reads the output
        print(f"harness: {escape_controls(line)}", file=sys.stderr, flush=True)


def print_line(line: str) -> None:
    print(escape_controls(line), flush=True)
