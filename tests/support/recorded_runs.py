"""Give tests recorded runs of the frozen laptop profile."""

from pathlib import Path

from harness.config.expansion.expand import expand_table
from harness.tracking.results_file import ResultsFile, write_results_file
from tests.support import GOLDEN_FOLDER

RECORDED = GOLDEN_FOLDER / "laptop.json.gz"  # Tables 1a, 5a, 5b and 21; some cells have three seeds, others one


def export_table_5(folder: Path) -> Path:
    """Write the recorded runs of Tables 5a and 5b to a file of their own, and return its path."""
    file = folder / RECORDED.name
    keys = [*expand_table("5a", "laptop").runs(), *expand_table("5b", "laptop").runs()]
    write_results_file(file, ResultsFile(RECORDED), keys, "c0ffee")
    return file
