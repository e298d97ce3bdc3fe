"""Test `harness explain`."""

import json
import re
from pathlib import Path

import pytest

from harness.cli import main
from tests.support.checkout import Checkout
from tests.support.messages import mentions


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


@pytest.mark.usefixtures("checkout")
def test_explain_fits_on_a_screen_unless_details_are_requested(capsys: pytest.CaptureFixture[str]) -> None:
    def explain(*words: str) -> str:
        assert main(["explain", *words]) == 0
        return capsys.readouterr().out

    seeds = json.loads(explain("table5b:byol", "--json"))["seeds"]
    runs = seeds[0]["runs"]
    key = runs["evaluation"]["key"]
    assert len(seeds) == 3
    for address in ("table5b:byol", "table5b:byol:0", key):
        summary = explain(address)
        details = explain(address, "--details")
        assert len(summary.splitlines()) <= 24
        assert mentions(summary, key, f"{runs['evaluation']['results']['linear_imagenet.top1']:g}")
        assert mentions(details, "momentum", "torch")
        for text in (summary, details):
            assert re.search(r"\b20\d\d-\d\d-\d\d \d\d:\d\d\b", text)
            assert "unix_s" not in text
    assert mentions(explain("table5b:byol:1"), seeds[1]["runs"]["encoder"]["key"], "resnet_tiny")
