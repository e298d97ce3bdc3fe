"""Keep a few cases of a parametrised test in its own tier, and leave the other cases to `make soak`."""

from collections.abc import Iterable
from typing import Any

import pytest


def soak_except(cases: Iterable[Any], *kept: Any) -> list[Any]:
    """Return the cases for `parametrize`, all but `kept` marked `soak`. A tuple holds several arguments."""
    cases = list(cases)
    assert all(case in cases for case in kept), f"{kept} are not all among the cases"
    return [case if case in kept else _mark_soak(case) for case in cases]


def _mark_soak(case: Any) -> Any:
    values = case if isinstance(case, tuple) else (case,)
    return pytest.param(*values, marks=pytest.mark.soak)
