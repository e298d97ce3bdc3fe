"""Declare sweeps, searches and evaluations of imported encoders without executing their runs."""

from __future__ import annotations

import pytest

from harness.cli import main


def declare(arguments: list[str]) -> None:
    """Execute a command that plans and saves a sweep, and end it before its first run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("harness.commands.sweep.run", lambda *_: 0)
        patch.setattr("harness.commands.search.run_search", lambda *_: 0)
        assert main(arguments) == 0
