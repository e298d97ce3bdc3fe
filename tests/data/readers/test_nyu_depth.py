"""Test reading NYU Depth from its HDF5 files."""

import shutil
import tarfile
from pathlib import Path
from types import NoneType

import h5py
import numpy as np
import pytest

from harness.core.errors import DataError
from harness.data.readers.nyu_depth import WHERE, read, write_synthetic
from harness.data.storage.targets import check_target, decode_depth
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming

FACTS = dataset_facts("nyu-depth-synthetic")


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in the format of NYU Depth."""
    target = tmp_path_factory.mktemp("nyu")
    write_synthetic(target, FACTS)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated dataset that a test may damage."""
    shutil.copytree(raw_folder, tmp_path / "set")
    return tmp_path / "set"


def test_images_and_depths_equal_the_files(home: Path) -> None:
    source = read(home, FACTS)
    assert {split: len(part) for split, part in source.splits.items()} == {"train": 24, "valid": 6, "test": 10}
    assert sorted(np.concatenate(list(source.splits.values()))) == list(range(40))
    assert list(source.names) == sorted(str(path.relative_to(home / "nyudepthv2")) for path in home.rglob("*.h5"))
    assert all(source.names[number].startswith("val/official/") for number in source.splits["test"])
    for number, name in enumerate(source.names):
        with h5py.File(home / "nyudepthv2" / name) as file:
            rgb, depth = file["rgb"][:], file["depth"][:]
        pixels = source.image(number)
        np.testing.assert_array_equal(pixels, np.stack([rgb[0], rgb[1], rgb[2]], axis=-1))
        np.testing.assert_array_equal(decode_depth(source.target(number)), depth)
        assert depth.std() > 0
        check_target("depth", source.target(number), FACTS.classes, *pixels.shape[:2])


@pytest.mark.slow
def test_missing_parts_are_named(home: Path) -> None:
    next((home / "nyudepthv2/val/official").iterdir()).unlink()
    with raises_naming(DataError, "test", 9, 10):
        read(home, FACTS)
    (home / "nyudepthv2/val").rename(home / "val")
    with raises_naming(DataError, home / "nyudepthv2/val", WHERE):
        read(home, FACTS)
    with raises_naming(DataError, "nyudepthv2.tar.gz"):
        read(home / "val", FACTS)


def _truncate(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:3000])


def _without_rgb(path: Path) -> None:
    with h5py.File(path, "r+") as file:
        del file["rgb"]


def _grey(path: Path) -> None:
    with h5py.File(path, "r+") as file:
        grey = file["rgb"][0]
        del file["rgb"]
        file["rgb"] = grey


@pytest.mark.slow
@pytest.mark.parametrize(("damage", "cause"), [(_truncate, OSError), (_without_rgb, KeyError), (_grey, NoneType)])
def test_a_broken_file_is_named(home: Path, damage: object, cause: type) -> None:
    source = read(home, FACTS)
    damage(home / "nyudepthv2" / source.names[5])  # type: ignore[operator]
    with raises_naming(DataError, source.names[5]) as raised:
        source.image(5)
    assert isinstance(raised.value.__cause__, cause)


@pytest.mark.slow
def test_the_archives_of_hugging_face_give_the_same_dataset(raw_folder: Path, tmp_path: Path) -> None:
    whole = read(raw_folder, FACTS)
    for number, name in enumerate(reversed(whole.names)):
        with tarfile.open(tmp_path / f"{name.split('/')[0]}-{number % 2:06d}.tar", "a") as shard:
            shard.add(raw_folder / "nyudepthv2" / name, name)
    sharded = read(tmp_path, FACTS)
    assert sharded.names == whole.names
    np.testing.assert_equal(sharded.splits, whole.splits)
    assert all(sharded.target(number) == whole.target(number) for number in range(len(whole.names)))
