"""Run the examples in the docstrings of the package."""

import doctest
import importlib

import pytest

from tests.support import CHECKOUT

FILES = sorted(file for file in (CHECKOUT / "harness").rglob("*.py") if ">>> " in file.read_text(encoding="utf-8"))
MODULES = [".".join(file.relative_to(CHECKOUT).with_suffix("").parts) for file in FILES]


@pytest.mark.parametrize("module", MODULES)
def test_the_examples_in_docstrings_are_true(module: str) -> None:
    failed, attempted = doctest.testmod(importlib.import_module(module))
    assert attempted
    assert not failed
