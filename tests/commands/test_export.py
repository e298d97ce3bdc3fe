"""Test which encoder `harness export` takes, and its errors."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout


def test_export_of_a_seed(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that `harness export` needs no format, and takes the encoder of the given seed."""
    monkeypatch.chdir(checkout.elsewhere)
    trained, missing, _ = (replicate.encoder_key for replicate in expand_table("5b", "laptop", cell="byol").replicates)
    assert main(["export", "table5b:byol", "--seed", "0"]) == 0
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "table5b:byol", "--seed", "1"]) == 2
    assert missing in capsys.readouterr().err
    assert main(["export", "table5b:byol:0", "--seed", "1"]) == 2
    assert "already names a seed" in capsys.readouterr().err


def test_results_to_an_unwritable_folder(
    elsewhere: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a results file that cannot be written gives one line and exit code 2."""
    assert main(["export", "results"]) == 2
    assert "no runs" in capsys.readouterr().err
    monkeypatch.setattr(RunsFolder, "keys", lambda _: ["0" * 16])
    (elsewhere / "file").touch()
    assert main(["export", "results", "--out", "file/results.json"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("harness: file/results.json cannot be written")
