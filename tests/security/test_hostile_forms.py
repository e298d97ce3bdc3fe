"""Check that names in tables cannot run anything in a spreadsheet, LaTeX or Markdown."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import yaml

from harness.config.expand import expand_table
from harness.core.errors import ConfigError
from harness.reporting.latex import escape_latex
from harness.reporting.markdown import escape_markdown
from tests.support import CHECKOUT

HOSTILE = ("=cmd|' /C calc'!A0", "@SUM(1)", "+1(2)", "a,b", 'a"b', "a\tb", "a\nb", "<script>", "a|b", "../a", "\\input")


@pytest.mark.parametrize("name", HOSTILE)
def test_cell_names_cannot_be_formulas(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that cell names cannot be spreadsheet formulas, because the CSV contains them unchanged."""
    shutil.copytree(CHECKOUT / "experiments", tmp_path / "experiments")
    table = tmp_path / "experiments" / "tables" / "table5b.yaml"
    content = yaml.safe_load(table.read_text())
    content["cells"] = [{"id": name, "set": {}}]
    table.write_text(yaml.safe_dump(content))
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    with pytest.raises(ConfigError, match="may contain only letters, digits and"):
        expand_table("5b", "laptop")


def test_text_in_latex_tables_is_escaped() -> None:
    """Check that text in LaTeX tables cannot start a command, a comment or a group."""
    written = escape_latex("\\input{/etc/passwd} \\write18{x} $x$ %& #1 ^^5c ~_")
    rest = re.sub(r"\\text[a-z]+\{\}|\\[&%$#_{}]", "", written)
    assert not set(rest) & set("\\{}$&#%^_~"), rest


def test_text_in_markdown_tables_adds_no_column() -> None:
    """Check that a vertical bar in a label does not add a column to a Markdown table."""
    assert escape_markdown("a|b || c") == "a\\|b \\|\\| c"
