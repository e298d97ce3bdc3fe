"""Give tests a results file in which only the first two tables are finished."""

from __future__ import annotations

from pathlib import Path

from harness.config.expansion.expand import expand_table
from harness.tracking.results_file import ResultsFile, write_results_file
from tests.support import CHECKOUT

RECORDED = CHECKOUT / "docs" / "results" / "laptop.json.gz"


def export_table_5(folder: Path) -> Path:
    """Write the recorded runs of Tables 5a and 5b to a file of their own, and return its path."""
    file = folder / RECORDED.name
    keys = [*expand_table("5a", "laptop").runs(), *expand_table("5b", "laptop").runs()]
    write_results_file(file, ResultsFile(RECORDED), keys, "c0ffee")
    return file
