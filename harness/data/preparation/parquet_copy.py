"""Read a copy of a public classification dataset from parquet files, as Hugging Face distributes them.

Nothing in such files proves that they hold the owner's images and splits, and many do not. A copy is therefore
identified by its content, and never shares a run with the original.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from harness.core.errors import DataError
from harness.core.parallel_map import parallel_map
from harness.data.raw_files.folders import dataset_root
from harness.data.raw_files.split_names import split_of_name
from harness.data.storage.source import SPLITS, SourceDataset
from harness.data.storage.splits import balanced_subset
from harness.data.storage.targets import ABSENT, PRESENT, encode_labels
from harness.specs.datasets import DatasetFacts, name_copy_split

if TYPE_CHECKING:
    from harness.data.raw_files.parquet import ParquetImages

# Copies of FGVC-Aircraft and Birdsnap have several columns of classes, of which the paper uses these.
FINE_LABEL_COLUMNS = ("variant", "common")


def find_parquet_files(source: Path) -> dict[str, list[Path]]:
    """Return the files of each split that has any; without test files, the validation files are the test split."""
    every = sorted(dataset_root(source, "data").glob("*.parquet"))
    files = {}
    for split in SPLITS:
        if found := [file for file in every if split_of_name(file.name) == split]:
            files[split] = found
    if "valid" in files and "test" not in files:
        files["test"] = files.pop("valid")
    return files


def read_parquet_copy(files: Mapping[str, Sequence[Path]], original: DatasetFacts) -> tuple[SourceDataset, str]:
    """Return the images of a copy, and its `split_id`.

    If the copy has no validation split, the same share of the training images as in the paper is held out, evenly from
    all classes.
    """
    from harness.data.raw_files import parquet  # noqa: PLC0415 - pyarrow is slow to import

    every = [file for part in files.values() for file in part]
    for split in ("train", "test"):
        if split not in files:
            raise _make_error(f"{every[0].parent} contains no parquet file with {split} in its name")
    is_multi_label = original.record == "labels"
    columns = (parquet.LABEL_LIST_COLUMN,) if is_multi_label else (*FINE_LABEL_COLUMNS, *parquet.LABEL_COLUMNS)
    rows = parquet.ParquetImages(every, _make_error, label_columns=columns)
    classes, labels_by_row = _read_labels(rows)
    if len(classes) != original.classes:
        raise _make_error(f"the parquet files in {every[0].parent} have {len(classes)} classes, not {original.classes}")

    sizes = [len(column) for column in rows.columns]
    names = [f"{file.name}/{row}" for file, size in zip(every, sizes, strict=True) for row in range(size)]
    parts = np.repeat([split for split, part in files.items() for _ in part], sizes)
    labels = np.array([-1 if is_multi_label else held[0] for held in labels_by_row], dtype=np.int64)
    digests = list(parallel_map(lambda row: hashlib.sha256(rows.read_image(row)).hexdigest(), range(len(names))))
    if "valid" not in files:
        percent = 100 * original.valid_images / original.images("train+valid")
        parts[balanced_subset(digests, labels, np.flatnonzero(parts == "train"), percent, "copy")] = "valid"
    splits = {split: np.flatnonzero(parts == split) for split in SPLITS}
    if empty := [split for split in SPLITS if not len(splits[split])]:
        raise _make_error(f"the parquet files in {every[0].parent} have no images for the {empty[0]} split")

    def read_flags(row: int) -> bytes:
        present = np.isin(np.arange(len(classes)), labels_by_row[row])
        return encode_labels(np.where(present, PRESENT, ABSENT).astype(np.int8))

    source = SourceDataset(names, labels, classes, splits, rows.read_image, digests=digests)
    content = hashlib.sha256(repr((digests, labels_by_row, parts.tolist())).encode()).hexdigest()
    split_id = name_copy_split([len(splits[split]) for split in SPLITS], content)
    if is_multi_label:
        source = replace(source, target=read_flags)
    return source, split_id


def _read_labels(rows: ParquetImages) -> tuple[tuple[str, ...], list[list[int]]]:
    """Return the names of the classes, and the numbers of the classes in each row."""
    if differing := rows.describe_differing_classes():
        raise _make_error(differing)
    values: list[list[Any]] = []
    for column in rows.columns:
        values += [value if isinstance(value, list) else [value] for value in column.to_pylist()]
    for row, held in enumerate(values):
        if None in held or -1 in held:
            raise _make_error(f"{rows.describe_row(row)}: the image has no label")
    distinct = {value for held in values for value in held}
    if {type(value) for value in distinct} not in ({int}, {str}):
        raise _make_error("labels in the parquet files must be all integers or all strings")
    numbers = {value: number for number, value in enumerate(sorted(distinct))}
    labels_by_row = []
    for held in values:
        row_labels = [numbers[value] for value in held]
        labels_by_row.append(row_labels)
    return rows.name_classes(numbers), labels_by_row


def _make_error(problem: str) -> DataError:
    return DataError(problem, "pass a folder with a complete copy of the dataset")
