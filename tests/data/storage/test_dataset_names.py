"""Test the meaning of the names of datasets."""

from __future__ import annotations

import subprocess
import sys

import pytest

from harness.core.errors import DataError
from harness.data.storage.dataset_names import command_to_prepare, full_dataset_name, is_generated


def test_options_select_the_same_dataset_as_the_full_name() -> None:
    """Check that the version of a dataset can be chosen by options or by its full name, such as `food101-500px`."""
    assert full_dataset_name("food101") == "food101"
    assert (
        full_dataset_name("food101", stand_in=True)
        == full_dataset_name("food101-stand-in", stand_in=True)
        == "food101-stand-in"
    )
    assert full_dataset_name("imagenet", longest_side=500) == full_dataset_name("imagenet-500px") == "imagenet-500px"
    for name, options in (
        ("food101", {"longest_side": 123}),
        ("cifar10", {"longest_side": 256}),
        ("digits", {"stand_in": True}),
    ):
        with pytest.raises(DataError, match="unknown dataset"):
            full_dataset_name(name, **options)  # type: ignore[arg-type]


def test_which_datasets_are_generated_on_demand() -> None:
    """Check which datasets are generated on demand, and which commands are suggested to prepare datasets."""
    assert is_generated("digits")
    assert is_generated("imagenet-stand-in")
    assert not is_generated("imagenet")
    assert command_to_prepare("voc2007-boxes-stand-in") == "`harness prepare voc2007-boxes-stand-in`"
    assert command_to_prepare("voc2007-boxes") == "`harness prepare voc2007-boxes --download`"


def test_looking_up_a_dataset_imports_no_reader() -> None:
    """Check that the modules that look up and open datasets import no reader, which would slow down commands."""
    look = "import harness.data.storage.prepared_dataset, harness.data.preparation.inventory"
    code = f"import sys; {look}; print(*(name for name in sys.modules if 'readers' in name))"
    told = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert told.stdout == "\n"
