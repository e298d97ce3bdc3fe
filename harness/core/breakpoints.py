"""Refuse breakpoints where no terminal could answer them.

This is not in custom_code.py, which every command imports, because unittest.mock is slow to import.
"""

import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from harness.core.errors import CustomCodeError


@contextmanager
def refuse_breakpoints() -> Iterator[None]:
    """Let `breakpoint()` and `pdb.set_trace()` raise CustomCodeError, instead of waiting for input for ever."""
    with patch("sys.breakpointhook", _refuse_breakpoint), patch("pdb.set_trace", _refuse_breakpoint):
        yield


def _refuse_breakpoint(*_arguments: object, **_options: object) -> None:
    caller = traceback.extract_stack(limit=2)[0]
    raise CustomCodeError(
        f"{caller.filename}: line {caller.lineno} has a breakpoint, but Ray workers have no terminal",
        "add --debug to run without Ray, or remove the breakpoint",
    )
