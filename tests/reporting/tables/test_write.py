"""Check the files that are written for a table."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.reporting.latex import read_bibliography, render_our_latex
from harness.reporting.tables.table import Table
from harness.reporting.tables.write import RENDERERS, write_table
from tests.support import GOLDEN_FOLDER

Build = Callable[..., Table]
GOLDEN = GOLDEN_FOLDER / "reporting"


@pytest.mark.parametrize("profile", ["imagenet", "laptop"])
@pytest.mark.parametrize("form", RENDERERS)
def test_golden_forms(table: Build, profile: str, form: str) -> None:
    """Check Table 5b, with cells in every state, against golden files in all three formats.

    After an intended change, write the golden files again as described in test_markdown.py.
    """
    path = GOLDEN / f"table5b_{profile}.{form}"
    text = RENDERERS[form](table(profile))
    if os.environ.get("HARNESS_WRITE_GOLDEN"):
        path.write_text(text, encoding="utf-8")
    assert text == path.read_text(encoding="utf-8"), "the text has changed; see test_markdown.py"


def test_written_files(table: Build, tmp_path: Path) -> None:
    """Check the names and contents of the files of a table, and that no temporary files are left."""
    folder = tmp_path / "built" / "imagenet"
    written = write_table(table(), folder)
    assert [path.name for path in written] == [
        *(f"table5b.{form}" for form in ("csv", "md", "tex", "numbers.tex", "notes.md", "ours.tex")),
        "harness.bib",
    ]
    assert sorted(folder.iterdir()) == sorted(written)
    assert [path.read_text(encoding="utf-8") for path in written] == [
        *(form(table()) for form in RENDERERS.values()),
        render_our_latex(table()),
        read_bibliography(),
    ]
