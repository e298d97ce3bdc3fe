"""Test that the catalogue has a reader for every public dataset."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.core.errors import DataError
from harness.data.preparation.catalogue import READERS, find_reader, original_name
from harness.data.storage.dataset_names import dataset_facts
from harness.data.storage.source import SPLITS, check_source
from harness.specs.datasets import DATASETS, LONGEST_SIDES_PX, PUBLIC_DATASETS, STAND_IN_PER_CLASS, STAND_IN_SUFFIX


def test_every_dataset_has_an_entry() -> None:
    """Check that every dataset that a configuration can name has an entry in the catalogue."""
    assert list(READERS) == list(PUBLIC_DATASETS)
    for name in DATASETS:
        base = name.removesuffix(STAND_IN_SUFFIX)
        for side in LONGEST_SIDES_PX:
            base = base.removesuffix(f"-{side}px")
        assert original_name(name) == base


@pytest.mark.parametrize("name", READERS)
def test_every_reader_exists(name: str) -> None:
    """Check that every dataset in the catalogue has a reader."""
    reader = READERS[name]
    assert all((reader.TITLE, reader.LAYOUT, reader.WHERE))
    with pytest.raises(DataError):
        reader.read(Path("/nowhere"), dataset_facts(name))


@pytest.mark.parametrize("name", ["aircraft", "cifar100", "voc2012"])
def test_a_stand_in_uses_the_reader_of_the_real_dataset(name: str, tmp_path: Path) -> None:
    """Check that the reader of a real dataset can read a small generated dataset, which has the declared size."""
    reader, facts = find_reader(name + STAND_IN_SUFFIX), dataset_facts(name + STAND_IN_SUFFIX)
    reader.write_stand_in(tmp_path, facts)
    source = reader.read(tmp_path, facts)
    check_source(name, source, facts)
    for split in SPLITS:
        assert len(source.splits[split]) == STAND_IN_PER_CLASS[split] * facts.classes == facts.images(split)
