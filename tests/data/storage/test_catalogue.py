"""Test that the catalogue of datasets has an entry with a reader for every dataset."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness.core.errors import DataError
from harness.data.preparation.convert import examine
from harness.data.storage.catalogue import CATALOGUE, entry_of, facts_of, full_name, generated, prepare_command
from harness.data.storage.source import SPLITS
from harness.specs.datasets import DATASETS, LONGEST_SIDES, REAL, STAND_IN, STAND_IN_PER_CLASS


def test_every_dataset_has_an_entry() -> None:
    """Check that every dataset that a configuration can name has an entry in the catalogue."""
    assert tuple(CATALOGUE) == REAL
    assert {entry_of(name).title for name in DATASETS} == {entry.title for entry in CATALOGUE.values()}
    for name in DATASETS:
        base = name.removesuffix(STAND_IN)
        for side in LONGEST_SIDES:
            base = base.removesuffix(f"-{side}px")
        assert entry_of(name) is CATALOGUE[base]


@pytest.mark.parametrize("name", [name for name in REAL if not CATALOGUE[name].built_in])
def test_every_reader_exists(name: str) -> None:
    """Check that every dataset in the catalogue has a reader."""
    entry = CATALOGUE[name]
    assert entry.where
    with pytest.raises(DataError):
        entry.read(Path("/nowhere"), facts_of(name))


@pytest.mark.parametrize("name", ["aircraft", "cifar100", "voc2012"])
def test_a_stand_in_uses_the_reader_of_the_real_dataset(name: str, tmp_path: Path) -> None:
    """Check that the reader of a real dataset can read a small generated dataset, which has the declared size."""
    entry, facts = entry_of(name + STAND_IN), facts_of(name + STAND_IN)
    entry.stand_in(tmp_path, facts)
    source = entry.read(tmp_path, facts)
    examine(name, source, facts)
    for split in SPLITS:
        assert len(source.splits[split]) == STAND_IN_PER_CLASS[split] * facts.classes == facts.images(split)


def test_options_select_the_same_dataset_as_the_full_name() -> None:
    """Check that the version of a dataset can be chosen by options or by its full name, such as `food101-500px`."""
    assert full_name("food101") == "food101"
    assert full_name("food101", stand_in=True) == full_name("food101-stand-in", stand_in=True) == "food101-stand-in"
    assert full_name("imagenet", longest_side=500) == full_name("imagenet-500px") == "imagenet-500px"
    for name, options in (
        ("food101", {"longest_side": 123}),
        ("cifar10", {"longest_side": 256}),
        ("digits", {"stand_in": True}),
    ):
        with pytest.raises(DataError, match="unknown dataset"):
            full_name(name, **options)  # type: ignore[arg-type]


def test_which_datasets_are_generated_on_demand() -> None:
    """Check which datasets are generated on demand, and which commands are suggested to prepare datasets."""
    assert generated("digits")
    assert generated("imagenet-stand-in")
    assert not generated("imagenet")
    assert prepare_command("voc2007-boxes-stand-in") == "`harness prepare voc2007-boxes-stand-in`"
    assert prepare_command("voc2007-boxes") == "`harness prepare voc2007-boxes --source FOLDER`"


def test_looking_up_a_dataset_imports_no_reader() -> None:
    """Check that looking up a dataset imports no reader, which would slow down commands."""
    look = "from harness.data.storage.catalogue import entry_of; entry_of('dtd')"
    code = f"import sys; {look}; print(*(name for name in sys.modules if 'readers' in name))"
    told = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert told.stdout == "\n"
