"""Test that a dataset is found by its name, and opened only if it is complete and has the right version and splits."""

import json
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from harness.core.errors import DataError
from harness.data.preparation.prepare import prepare_dataset
from harness.data.readers.digits import read_digits
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming


def silent(_line: str) -> None:
    """Accept a message without printing it."""


@pytest.fixture
def copy(data: Path, tmp_path: Path) -> Path:
    """Return a data directory with a copy of the prepared digits dataset."""
    shutil.copytree(data / "digits", tmp_path / "digits")
    return tmp_path


def test_the_prepared_digits_have_the_pixels_and_facts_of_their_source(digits: Dataset) -> None:
    """Check the pixels of the digits dataset, and the properties of the dataset that are part of run keys."""
    source = read_digits()
    for split in ("train", "valid", "test"):
        pixels = Beton(digits.beton_path(split)).pixels(digits.positions(split))
        np.testing.assert_array_equal(pixels, [source.image(number) for number in source.splits[split]])
    facts = dataset_facts("digits")
    assert (digits.classes, digits.mean, digits.std) == (10, facts.mean, facts.std)
    assert digits.manifest.split_id == facts.split_id == "368a552e0016798d"
    assert digits.positions("train").dtype == np.int64


def test_unknown_splits_are_refused(digits: Dataset) -> None:
    for split in ("train+test", "valid+train", "all"):
        with raises_naming(DataError, split, "train+valid", "train", "valid", "test"):
            digits.positions(split)


def test_a_missing_dataset_names_the_command_that_prepares_it(tmp_path: Path) -> None:
    with raises_naming(DataError, "`harness prepare digits`"):
        open_dataset("digits", tmp_path)
    with raises_naming(DataError, "`harness prepare food101-synthetic`"):
        open_dataset("food101-synthetic", tmp_path)
    with raises_naming(DataError, "`harness prepare food101 --download`"):
        open_dataset("food101", tmp_path)


def change(directory: Path, **fields: Any) -> None:
    """Change fields in the manifest of the digits dataset."""
    path = directory / "digits" / "manifest.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


@pytest.mark.parametrize(
    ("fields", "names"),
    [
        ({"version": 99}, [99, 1]),
        ({"split_id": "0" * 16}, ["split_id", "0" * 16]),
        ({"dataset": "cifar10"}, ["cifar10"]),
        ({"classes": ["0", "1"]}, [2, 10]),
        ({"store": "original"}, ["original", "raw"]),
        ({"counts": {"train": 1097, "valid": 200, "test": 499}}, ["test", 499, 500]),
        ({"format": 4}, [4, 3]),
        ({"files": {"train.beton": {"bytes": 5}, "test.beton": {"bytes": 6}}}, ["train.beton", 5]),
    ],
)
def test_a_dataset_with_another_version_or_split_is_refused(
    copy: Path, fields: dict[str, Any], names: list[object]
) -> None:
    change(copy, **fields)
    with raises_naming(DataError, "harness prepare digits", *names):
        open_dataset("digits", copy)


@pytest.mark.slow
def test_a_dataset_of_the_older_format_is_prepared_again(copy: Path) -> None:
    path = copy / "digits" / "manifest.json"
    content = json.loads(path.read_text())
    path.write_text(json.dumps({"format": 1, **{name: content[name] for name in ("dataset", "version", "counts")}}))
    with raises_naming(DataError, copy / "digits", 1, 3):
        open_dataset("digits", copy)
    prepare_dataset("digits", copy, silent)
    assert len(open_dataset("digits", copy).positions("test")) == 500


@pytest.mark.parametrize("content", ["", "[]", '{"format": 3}', '{"format": 3, "dataset": "digits"}', "\x00"])
def test_a_damaged_manifest_names_the_command_that_prepares_it_again(copy: Path, content: str) -> None:
    (copy / "digits" / "manifest.json").write_text(content)
    with pytest.raises(DataError, match="harness prepare digits"):
        open_dataset("digits", copy)


def test_damaged_files_are_found_on_opening(copy: Path) -> None:
    lists = copy / "digits" / "lists"
    shutil.copy(lists / "valid.npy", lists / "train.npy")
    with raises_naming(DataError, lists / "train.npy"):
        open_dataset("digits", copy).positions("train")
    path = copy / "digits" / "test.beton"
    content = path.read_bytes()
    for damaged, names in ((content[:-1], [len(content) - 1, len(content)]), (bytes(len(content)), [0])):
        path.write_bytes(damaged)
        with raises_naming(DataError, path, *names):
            open_dataset("digits", copy)
    path.unlink()
    with raises_naming(DataError, path):
        open_dataset("digits", copy)


def test_a_smoke_test_reads_few_images_and_no_test_images(digits: Dataset) -> None:
    """Check that a dataset in a smoke test has few images, and uses validation images instead of test images."""
    short = replace(digits, max_images=100)
    assert [len(short.positions(split)) for split in ("train", "valid", "train+valid", "test")] == [100, 100, 200, 100]
    assert set(short.image_numbers("train").tolist()) < set(digits.image_numbers("train").tolist())
    assert short.beton_path("test") == digits.beton_path("valid")
    np.testing.assert_array_equal(short.image_numbers("test"), short.image_numbers("valid"))
    stored = Beton(short.beton_path("train"))
    np.testing.assert_array_equal(stored.indices[short.positions("train")], short.image_numbers("train"))
    np.testing.assert_array_equal(replace(digits, max_images=10**6).positions("train"), digits.positions("train"))
