"""Test `harness export`."""

from __future__ import annotations

import pytest

from harness.cli import main
from harness.config.expand import expand_table
from tests.support.checkout import Checkout


def test_export_of_a_seed(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that `harness export` needs no format, and takes the encoder of the given seed."""
    monkeypatch.chdir(checkout.elsewhere)
    trained, missing, _ = (replicate.subject_key for replicate in expand_table("5b", "laptop", cell="byol").replicates)
    assert main(["export", "table5b:byol", "--seed", "0"]) == 0
    assert [path.name for path in checkout.elsewhere.iterdir()] == [f"resnet_tiny-{trained}.safetensors"]
    assert main(["export", "table5b:byol", "--seed", "1"]) == 2
    assert missing in capsys.readouterr().err
    assert main(["export", "table5b:byol:0", "--seed", "1"]) == 2
    assert "already names a seed" in capsys.readouterr().err
