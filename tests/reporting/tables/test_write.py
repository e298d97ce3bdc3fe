"""Check the files that are written for a table."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from harness.reporting.tables.agreement import measure_rank_agreement
from harness.reporting.tables.citations import read_bibliography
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


def test_the_file_with_correlations_and_claims(table: Build, tmp_path: Path) -> None:
    """Check the file that contains rank correlations, and how many of the papers' claims hold or fail.

    The file is removed if a table has neither rank correlations nor claims.
    """
    made = table("laptop")
    counted = [f"5b,,,{name},{n}" for name, n in (("claims_hold", 3), ("claims_fail", 1), ("claims_undecided", 4))]
    for orders in (tuple(measure_rank_agreement(made.numbers.values())), ()):
        paths = write_table(replace(made, agreements=orders, claim_counts=(3, 1, 4)), tmp_path)
        header, *lines = paths[0].read_text().splitlines()
        assert header == "table,metric,rows,measure,value"
        assert [line.split(",")[3] for line in lines[:-3]] == ["kendall_tau_b", "spearman_rho"] * len(orders)
        assert lines[-3:] == counted
    write_table(made, tmp_path)
    assert not (tmp_path / "table5b.agreement.csv").exists(), "without results there is nothing to compare"


def test_written_files(table: Build, tmp_path: Path) -> None:
    """Check the names and contents of the files of a table, and that no temporary files are left."""
    folder = tmp_path / "built" / "imagenet"
    written = write_table(table(), folder)
    assert [path.name for path in written] == [
        *(f"table5b.{form}" for form in ("csv", "md", "tex", "tabular.tex", "numbers.tex", "notes.md")),
        "harness.bib",
    ]
    assert sorted(folder.iterdir()) == sorted(written)
    assert [path.read_text(encoding="utf-8") for path in written] == [
        *(form(table()) for form in RENDERERS.values()),
        read_bibliography(),
    ]
