"""Test `harness export-results`."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.cli import main


def test_results_to_an_unwritable_folder(
    elsewhere: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Check that a results file that cannot be written gives one line and exit code 2."""
    monkeypatch.setattr("harness.commands.export_results.plan_all_tables", lambda _site: [])  # planning takes seconds
    (elsewhere / "file").touch()
    assert main(["export-results", "file/results.json"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("harness: file/results.json cannot be written")
