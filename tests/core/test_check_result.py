"""Test the results of the checks of `harness doctor`."""

from __future__ import annotations

from harness.core.check_result import error_result, fail_result
from harness.core.errors import ConfigError


def test_a_finding_has_the_remedy_of_its_error() -> None:
    """Check that a failed check of `harness doctor` prints the error's remedy, or a default if the error has none."""
    assert error_result("room", ConfigError("too small: 1 CPU; 2 CPU", "ask for less"), "x") == fail_result(
        "room", "too small: 1 CPU; 2 CPU", "ask for less"
    )
    assert error_result("room", ConfigError("too small"), "add nodes") == fail_result("room", "too small", "add nodes")
