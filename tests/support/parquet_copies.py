"""Write small copies of public datasets, in the parquet files of Hugging Face."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from harness.data.raw_files.synthetic import encode_jpeg, generate_picture
from harness.specs.datasets import SYNTHETIC_CLASSES, dataset_facts
from tests.support.datasets import replace_facts

ORIGINAL_SIZES = {"train": 150, "test": 50}  # of a dataset that has been shrunk


def shrink_dataset(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give a public dataset the size of its synthetic version."""
    replace_facts(monkeypatch, name, replace(dataset_facts(f"{name}-synthetic"), is_toy=False))


def write_copy(
    folder: Path, sizes: Mapping[str, int], column: str = "label", to_label: Callable[[int], object] = int
) -> Path:
    """Write a file for each split, whose rows go through the classes in turn, and return the folder."""
    (folder / "data").mkdir(parents=True)
    for part, (split, size) in enumerate(sizes.items()):
        labels = [row % SYNTHETIC_CLASSES for row in range(size)]
        images = [{"bytes": encode_jpeg(generate_picture(label, 200 * part + row))} for row, label in enumerate(labels)]
        table = pa.table({"image": images, column: [to_label(label) for label in labels]})
        pq.write_table(table, folder / "data" / f"{split}-00000-of-00001.parquet")
    return folder
