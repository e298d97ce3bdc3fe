"""Test which encoder `harness export` takes, and its errors."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from harness.tracking.records import RunsFolder
from tests.support.checkout import Checkout


def test_the_encoder_of_the_given_seed_is_exported(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(checkout.elsewhere)
    trained, missing, _ = (replicate.encoder_key for replicate in expand_table("5b", "laptop", cell="byol").replicates)
    assert main(["export", "table5b:byol", "--seed", "0"]) == 0
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "table5b:byol", "--seed", "1"]) == 2
    assert missing in capsys.readouterr().err
    assert main(["export", "table5b:byol:0", "--seed", "1"]) == 2
    assert "already names a seed" in capsys.readouterr().err


def test_an_unwritable_results_file_gives_one_sentence(
    elsewhere: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["export", "results"]) == 2
    assert "no runs" in capsys.readouterr().err
    monkeypatch.setattr(RunsFolder, "keys", lambda _: ["0" * 16])
    (elsewhere / "file").touch()
    assert main(["export", "results", "--out", "file/results.json"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("harness: file/results.json cannot be written")
