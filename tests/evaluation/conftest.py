"""Define the fixtures shared by the tests of harness/evaluation: a linear evaluation, and two datasets."""

from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.evaluation.linear.spec import LinearSpec


@pytest.fixture
def spec() -> LinearSpec:
    """Return Table 5b's linear evaluation at the small scale `laptop`, shortened to one epoch (8 updates)."""
    return replace(expand_table("5b", "laptop", seeds=1, cell_id="byol").cell_seeds[0].evaluation, epochs=1)


@pytest.fixture(scope="session")
def voc(data: Path) -> Dataset:
    """Return a small generated dataset in place of VOC 2007: images have several classes, some marked as difficult."""
    prepare_dataset("voc2007-synthetic", data, lambda _: None)
    return open_dataset("voc2007-synthetic", data)


@pytest.fixture(scope="session")
def pets(data: Path) -> Dataset:
    """Return a small generated dataset in place of Oxford Pets, which is scored by the mean accuracy per class."""
    prepare_dataset("pets-synthetic", data, lambda _: None)
    return open_dataset("pets-synthetic", data)
