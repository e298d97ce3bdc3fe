"""Test that a results folder written by an earlier version gives the same tables.

tests/golden/home/small.tar.gz holds two finished runs of Table 5b, a pretraining run that was interrupted at step 12 of
20, a failed evaluation, the MLflow store, and the table made at that time. Never regenerate small.tar.gz.
"""

from harness.cli import main
from tests.support.checkout import Checkout, csv_matches_golden


def test_finished_runs_of_earlier_code_give_the_same_table(checkout: Checkout) -> None:
    assert main(["report", "table5b", "--seeds", "1"]) == 0
    built = checkout.root / "tables" / "built" / "laptop-1seed" / "supporting" / "table5b.details.csv"
    assert csv_matches_golden(built, checkout.home / "table5b.csv")
