"""Check documents against the runs of Table 5b in docs/results/."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest

from harness.cli import main
from tests.support import CHECKOUT


@pytest.fixture
def built(own_checkout: Path) -> Path:
    """Build Tables 5a and 5b from the runs in laptop.json.gz, and return the folder of the tables."""
    assert main(["report", "5a", "5b", "--from", str(CHECKOUT / "docs" / "results" / "laptop.json.gz")]) == 0
    return own_checkout / "tables" / "built" / "laptop-from-laptop"


def test_the_documents_contain_the_current_results(built: Path) -> None:
    """Check that README.md contains the current Table 5b, and that the documents' statements about it are true."""
    readme = (CHECKOUT / "README.md").read_text()
    lines = (built / "table5b.md").read_text().strip().splitlines()
    of_this_checkout = (
        "Our numbers come from laptop.json.gz",
        "Computed, at least in part, by code that has changed since",
    )
    table = [line for line in lines if not line.startswith(of_this_checkout)]
    assert "\n".join(table).strip() in readme

    def ours(name: str) -> dict[str, float]:
        rows = csv.DictReader((built / f"table{name}.csv").open())
        return {row["cell"]: float(row["ours"]) for row in rows if row["ours"]}

    numbers, targets = ours("5b"), ours("5a")
    collapsed = {"pred_online_beta0", "nopred_ema_beta0", "nopred_online_beta0"}
    learned = min(number for cell, number in numbers.items() if cell not in collapsed)
    assert max(numbers[cell] for cell in collapsed) < 50
    assert learned > 90
    assert sum("†" in line for line in table if line.startswith("|")) == len(collapsed)
    assert targets["stop_gradient"] > 90, "the documents say that a copy of the online network learns here"
    with (built / "table5b.agreement.csv").open() as file:
        measured = {row["measure"]: float(row["value"]) for row in csv.DictReader(file)}
    assert measured["kendall_tau_b"] < 0, "the documents say that the order of the rows is not the paper's"
    assert measured["spearman_rho"] < 0


def test_the_results_on_photographs(own_checkout: Path) -> None:
    """Check that the table and curves in docs/results/ are those of cpu-evening.json.gz; `make docs` updates them."""
    kept = CHECKOUT / "docs" / "results"
    scale = ["--profile", "cpu-evening", "--seeds", "1"]
    assert main(["report", "5b", "figurecollapse", *scale, "--from", str(kept / "cpu-evening.json.gz")]) == 0
    built = own_checkout / "tables" / "built" / "cpu-evening-from-cpu-evening"
    # the SVG file is left out, because it depends on the version of matplotlib
    for path in (*built.glob("table5b.*"), built / "figurecollapse.csv"):
        assert path.read_bytes() == (kept / path.name).read_bytes(), f"{path.name} is out of date; run `make docs`"
    rows = [line for line in (built / "table5b.md").read_text().splitlines() if line.startswith("|")]
    assert "\n".join(rows) in (kept / "README.md").read_text()
