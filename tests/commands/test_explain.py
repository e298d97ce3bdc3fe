"""Test `harness explain`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from harness.cli import main
from tests.support.checkout import Checkout


def contents(folder: Path) -> dict[Path, bytes]:
    """Return the content of every file below a folder."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("tracked", [True, False], ids=["a local MLflow", "none"])
def test_explain_writes_nothing(checkout: Checkout, capsys: pytest.CaptureFixture[str], tracked: bool) -> None:
    """Check that `harness explain` changes no file in HARNESS_HOME, with or without a local MLflow database."""
    if not tracked:
        (checkout.home / "mlflow.db").unlink()
    before = contents(checkout.home)
    assert main(["explain", "table5b:byol:0", "--json"]) == 0
    told = capsys.readouterr()
    (seed,) = json.loads(told.out)["seeds"]
    evaluation = seed["runs"]["evaluation"]
    assert (seed["state"], told.err) == ("done", "")
    assert evaluation["results"]["linear_imagenet.top1"] > 0
    assert bool(evaluation["mlflow_run"]) == tracked
    assert contents(checkout.home) == before
