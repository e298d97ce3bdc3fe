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


def test_explain_writes_nothing(checkout: Checkout, capsys: pytest.CaptureFixture[str]) -> None:
    before = contents(checkout.home)
    assert main(["explain", "table5b:byol:0", "--json"]) == 0
    told = capsys.readouterr()
    (seed,) = json.loads(told.out)["seeds"]
    evaluation = seed["runs"]["evaluation"]
    assert (seed["state"], told.err) == ("done", "")
    assert evaluation["results"]["linear_imagenet.top1"] > 0
    assert contents(checkout.home) == before
