"""Test how datasets are found by their names."""

import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from harness.config.expansion.expand import expand_table
from harness.data.preparation.prepare import prepare_custom_dataset
from harness.specs.datasets import (
    assume_datasets,
    dataset_facts,
    find_dataset,
    is_synthetic,
    remember_datasets,
)
from harness.tracking.code_version import code_digest
from tests.support.datasets import forget_datasets, replace_facts
from tests.support.public_commands import write_jpeg_digits


@pytest.fixture
def prepared(tmp_path: Path) -> Path:
    """Return a folder in which another process has prepared the custom dataset `mine`."""
    write_jpeg_digits(tmp_path / "images", most_per_split=70)
    prepare_custom_dataset("mine", tmp_path / "data", print, tmp_path / "images")
    forget_datasets()
    return tmp_path / "data"


@pytest.mark.slow
def test_a_lookup_imports_only_its_own_file_and_no_file_imports_a_slow_library() -> None:
    code = """
import sys
from harness.specs.datasets import dataset_facts, list_datasets
dataset_facts("food101-synthetic")
print(*(name for name in sys.modules if name.startswith("harness.data.readers.")))
list_datasets()
print(*sys.modules.keys() & {"torch", "numba", "scipy", "sklearn", "pyarrow", "h5py", "pandas"})
"""
    told = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert told.stdout.split() == ["harness.data.readers.food101"]


@pytest.mark.slow
def test_a_custom_dataset_keeps_its_facts_when_its_folder_is_gone(prepared: Path) -> None:
    assert find_dataset("mine") is None
    facts = dataset_facts("mine", prepared)
    shutil.rmtree(prepared)
    assert facts.classes == 10
    assert dataset_facts("mine") == dataset_facts("mine", prepared) == facts


def test_lookup_order_is_assumed_then_prepared_then_remembered(prepared: Path) -> None:
    theirs = replace(dataset_facts("digits"), split_id="content-theirs")
    remember_datasets({"mine": theirs, "digits": theirs})
    assert (dataset_facts("mine").is_custom, dataset_facts("digits").is_custom) == (True, False)
    ours = dataset_facts("mine", prepared)
    assert ours != theirs
    with assume_datasets({"mine": theirs}):
        assert dataset_facts("mine", prepared) == theirs
    remember_datasets({"mine": theirs})
    assert dataset_facts("mine") == ours


def test_a_custom_dataset_is_not_synthetic_because_of_its_name(tmp_path: Path) -> None:
    write_jpeg_digits(tmp_path / "images", most_per_split=70)
    prepare_custom_dataset("faces-synthetic", tmp_path / "data", print, tmp_path / "images")
    assert dataset_facts("faces-synthetic", tmp_path / "data").is_custom
    assert not is_synthetic("faces-synthetic")


def test_a_digest_covers_the_facts_of_its_own_dataset_only(monkeypatch: pytest.MonkeyPatch) -> None:
    pets, dtd = (expand_table("3", "imagenet", 1, f"linear_byol_{name}").cell_seeds[0] for name in ("pets", "dtd"))
    specs = (pets.evaluation, dtd.evaluation)
    before = list(map(code_digest, specs))
    replace_facts(monkeypatch, "pets", replace(dataset_facts("pets"), metric="top1"))
    assert [code_digest(spec) == digest for spec, digest in zip(specs, before, strict=True)] == [False, True]


@pytest.mark.slow
def test_a_dataset_name_cannot_escape_its_folder_or_package(prepared: Path) -> None:
    for name in ("../data/mine", "__init__", "food101.json", ""):
        assert find_dataset(name, prepared) is None, name
