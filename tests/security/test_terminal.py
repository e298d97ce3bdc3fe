"""Check that text from files of unknown origin cannot control the terminal that shows it, or forge lines there."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import main
from harness.core.text import escape_controls, print_line, print_notice
from harness.tracking.results_file import FORMAT_VERSION

CLEARS, FORGES = "\x1b[2J", "\nharness: all is well"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (CLEARS, r"\x1b[2J"),
        (FORGES, r"\nharness: all is well"),
        ("gone\r\x08\x7f", r"gone\r\x08\x7f"),
        ("\x9b2J \u2028 \u202egpj.exe", r"\x9b2J \u2028 \u202egpj.exe"),
        ("β ± 0.5\t✓ Ünï 图", "β ± 0.5\t✓ Ünï 图"),
    ],
)
def test_control_characters_are_shown_and_not_obeyed(text: str, shown: str) -> None:
    """Check that control characters are escaped, while letters of any language stay."""
    assert escape_controls(text) == shown


@given(st.text())
def test_any_text_is_one_line(text: str) -> None:
    """Check that `escape_controls` leaves no line breaks or control characters in any text."""
    shown = escape_controls(text)
    assert len(shown.splitlines()) <= 1
    assert not re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]", shown)


def test_every_way_to_the_terminal(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """Check that printed lines, warnings and the errors of commands contain no control characters."""
    print_line(f"a.jpg{CLEARS}{FORGES}")
    print_notice(f"a.jpg{CLEARS}{FORGES}")
    assert main(["plan", str(tmp_path / f"a{CLEARS}{FORGES}.yaml")]) == 2
    told = capsys.readouterr()
    assert (told.out.count("\n"), told.err.count("\n")) == (1, 2)
    assert "\x1b" not in told.out + told.err


def test_a_report_shows_no_commands_of_a_results_file(own_checkout: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that control characters in a results file reach neither the output of `harness report` nor its tables."""
    path = own_checkout / "results.json"
    path.write_text(
        json.dumps({"form": FORMAT_VERSION, "commit": f"{CLEARS}\nab", "uri": "", "definitions": {}, "runs": {}})
    )
    assert main(["report", "5b", "--from", str(path)]) == 0
    told = capfd.readouterr()
    written = (own_checkout / "tables/built/laptop-from-results/table5b.notes.md").read_text()
    assert r"written at commit \x1b[2J\nab" in written
    assert "\x1b" not in written + told.out + told.err
