"""Test the results of the checks of `harness doctor`."""

from __future__ import annotations

from harness.core.check_result import fail, failed
from harness.core.errors import ConfigError


def test_a_finding_has_the_remedy_of_its_error() -> None:
    """Check that a failed check of `harness doctor` prints the error's remedy, or a default if the error has none."""
    assert failed("room", ConfigError("too small: 1 CPU; 2 CPU", "ask for less"), "x") == fail(
        "room", "too small: 1 CPU; 2 CPU", "ask for less"
    )
    assert failed("room", ConfigError("too small"), "add nodes") == fail("room", "too small", "add nodes")
