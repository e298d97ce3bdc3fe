"""Test what `harness report` prints about finished runs, also if HARNESS_HOME is read-only."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.code_digest import code_digest
from harness.tracking.local_store import LocalStore
from harness.tracking.record import Record
from harness.tracking.results import LiveResults
from harness.tracking.results_file import write_results_file
from harness.tracking.runs_folder import RunsFolder
from tests.support import CHECKOUT, copy_declarations
from tests.support.checkout import Checkout, csv_matches_golden
from tests.support.memory_store import MemoryStore


def test_a_read_only_home_without_an_mlflow_database(
    checkout: Checkout, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a report from a read-only HARNESS_HOME without an MLflow database reads the runs' own files instead.

    MLflow would try for minutes to create its database in a read-only folder.
    """
    (checkout.home / "mlflow.db").unlink()
    access = os.access
    refused = (checkout.home, os.W_OK)
    monkeypatch.setattr(os, "access", lambda path, mode: (Path(path), mode) != refused and access(path, mode))
    monkeypatch.setattr(LocalStore, "_mlflow", lambda _: pytest.fail("MLflow was called"))
    assert main(["report", "table5b", "--seeds", "1"]) == 0
    (line,) = capsys.readouterr().err.splitlines()
    rest = f"reporting from {checkout.home / 'runs'}, and `harness mlflow sync` updates MLflow later"
    assert line == f"harness: MLflow at sqlite:///{checkout.home / 'mlflow.db'} cannot be written; {rest}"
    built = checkout.root / "tables" / "built" / "laptop" / "table5b.csv"
    assert csv_matches_golden(built, checkout.home / "table5b.csv")


def test_a_figure_without_results(own_checkout: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Check that the output names a requested figure without results, and that no file is written for the figure."""
    assert main(["report", "figure7", "--from", str(CHECKOUT / "docs" / "results" / "laptop.json.gz")]) == 0
    assert capfd.readouterr().out.splitlines()[-1].endswith("figures 7")
    assert not list(own_checkout.rglob("figure7.svg"))


def test_cells_made_by_changed_code_are_marked(
    runs: RunsFolder, write: Callable[..., Record], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check that a report marks the cells whose runs were made by code that has changed since.

    A report from a results file with the same runs keeps the mark, and names the commit of the file.
    """
    copy_declarations(tmp_path)
    monkeypatch.setenv("HARNESS_ROOT", str(tmp_path))
    monkeypatch.setenv("HARNESS_HOME", str(runs.path.parent))
    store = MemoryStore()
    monkeypatch.setattr("harness.commands.results.open_store", lambda _site: store)
    keys = set()
    for cell, code in (("byol", "0" * 16), ("simclr", code_digest())):
        (replicate,) = expand_table("5b", "laptop", seeds=1, cell=cell).replicates
        write(replicate.subject, "done", code=code_digest())
        write(replicate.evaluation, "done", code=code, results={"linear_imagenet.top1": 90.0})
        keys |= set(replicate.keys)
    assert main(["report", "5b", "--seeds", "1"]) == 0
    write_results_file(tmp_path / "results.json", LiveResults(store, runs), keys, "c0ffee")
    assert main(["report", "5b", "--seeds", "1", "--from", str(tmp_path / "results.json")]) == 0
    built = tmp_path / "tables" / "built"
    for form in ("md", "tex"):
        from_home = (built / "laptop" / f"table5b.{form}").read_text()
        from_file = (built / "laptop-from-results" / f"table5b.{form}").read_text()
        for text in (from_home, from_file):
            assert "computed by code that has since changed." in text
            # LaTeX splits a number at its point, and may have a row in several arrangements
            lines = re.sub(r"\\textbf|[{}&]", "", text).splitlines()
            marked = {line for line in lines if "90.0" in line and ("Δ" in line or "Delta" in line)}
            assert ["BYOL" in line for line in marked] == [True]
    notes = (built / "laptop-from-results" / "table5b.notes.md").read_text()
    assert "Our numbers come from results.json, written at commit c0ffee." in notes


@pytest.mark.parametrize(
    ("table", "profile", "shown"), [("1a", "gpu-day", True), ("1b", "gpu-day", False), ("1a", "cpu-evening", False)]
)
def test_the_note_of_a_profile(table: str, profile: str, shown: bool, own_checkout: Path) -> None:
    """Check that published CIFAR-10 results are noted for the baseline of `gpu-day`, and not at `cpu-evening`."""
    assert main(["report", table, "--profile", profile]) == 0
    assert ("92.58" in (own_checkout / "tables" / "built" / profile / f"table{table}.notes.md").read_text()) == shown
