"""Test reading the labelled frames of NYU Depth from the original MATLAB files."""

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import h5py
import numpy as np
import pytest
from scipy.io import loadmat, savemat

from harness.core.errors import DataError
from harness.data.readers import nyu_depth_labelled
from harness.data.readers.nyu_depth_labelled import FRAMES_FILE, SPLITS_FILE
from harness.data.storage.targets import decode_depth
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming

FACTS = dataset_facts("nyu-depth-labelled-synthetic")
COUNT = 40


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in the format of NYU Depth's MATLAB files."""
    target = tmp_path_factory.mktemp("nyu")
    nyu_depth_labelled.write_synthetic(target, FACTS)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated dataset that a test may damage."""
    shutil.copytree(raw_folder, tmp_path / "set")
    return tmp_path / "set"


def lists(home: Path) -> dict[str, np.ndarray]:
    """Return the lists of training and test frames as read by scipy; frames are counted from 1."""
    return {part: loadmat(home / SPLITS_FILE)[part].ravel().astype(int) for part in ("trainNdxs", "testNdxs")}


def test_images_and_depths_equal_the_file(home: Path) -> None:
    rng = np.random.default_rng(0)
    pixels = rng.integers(0, 256, (COUNT, 48, 64, 3), dtype=np.uint8)
    depths = rng.uniform(0, 10, (COUNT, 48, 64)).astype(np.float32)
    depths[:, :3] = 0  # a depth of 0 means that nothing was measured
    with h5py.File(home / FRAMES_FILE, "w") as file:
        images = file.create_dataset("images", (COUNT, 3, 64, 48), np.uint8, chunks=(3, 3, 20, 20), compression="gzip")
        metres = file.create_dataset("depths", (COUNT, 64, 48), np.float32)
        for number in range(COUNT):
            for channel in range(3):
                images[number, channel] = pixels[number, :, :, channel].T
            metres[number] = depths[number].T
    source = nyu_depth_labelled.read(home, FACTS)
    for number in range(COUNT):
        image = source.image(number)
        assert isinstance(image, np.ndarray)
        assert image.flags.c_contiguous
        np.testing.assert_array_equal(image, pixels[number])
        np.testing.assert_array_equal(decode_depth(source.target(number)), depths[number])


def test_the_test_frames_are_the_official_ones(home: Path) -> None:
    rng = np.random.default_rng(1)
    order = rng.permutation(COUNT) + 1
    savemat(home / SPLITS_FILE, {"trainNdxs": order[10:, None].astype(np.uint16), "testNdxs": order[:10, None]})
    source = nyu_depth_labelled.read(home, FACTS)
    splits = {split: part.tolist() for split, part in source.splits.items()}
    assert splits["test"] == sorted(order[:10] - 1)
    assert sorted(splits["train"] + splits["valid"]) == sorted(order[10:] - 1)
    assert splits["valid"] == sorted(splits["valid"])
    assert (len(splits["train"]), len(splits["valid"])) == (24, 6)


def test_the_validation_frames_follow_the_hash_of_their_names(home: Path) -> None:
    source = nyu_depth_labelled.read(home, FACTS)
    names = {number: f"nyu_depth_v2_labeled.mat/{number:04d}" for number in lists(home)["trainNdxs"].tolist()}
    order = sorted(names, key=lambda number: hashlib.sha256(f"nyu-depth-labelled/{names[number]}".encode()).digest())
    assert source.splits["valid"].tolist() == sorted(number - 1 for number in order[:6])
    assert all(source.names[number - 1] == name for number, name in names.items())


def test_the_dataset_has_the_official_number_of_frames() -> None:
    """Check the published numbers of frames: 795 for training and 654 for testing."""
    facts = dataset_facts("nyu-depth-labelled")
    assert (facts.images("train+valid"), facts.images("test")) == (795, 654)
    assert facts.split_id == f"random-{facts.valid_images}"


@pytest.mark.parametrize("file", [FRAMES_FILE, SPLITS_FILE])
def test_a_missing_file_is_named(home: Path, file: str) -> None:
    (home / file).unlink()
    with raises_naming(DataError, home / file):
        nyu_depth_labelled.read(home, FACTS)


def _truncate(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:50_000])


def _a_page(path: Path) -> None:
    path.write_text("<html>not found</html>")


def _changed(field: str, change: Callable[[np.ndarray], Any]) -> Callable[[Path], None]:
    def damage(path: Path) -> None:
        with h5py.File(path, "r+") as file:
            values = change(file[field][:])
            del file[field]
            if values is not None:
                file[field] = values

    return damage


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damage", "names"),
    [
        (_truncate, [FRAMES_FILE, "truncated file"]),
        (_a_page, [FRAMES_FILE, "file signature not found"]),
        (_changed("images", lambda _: None), [FRAMES_FILE, "images"]),
        (_changed("depths", lambda _: None), [FRAMES_FILE, "depths"]),
        (_changed("images", lambda x: x[:, 0]), ["images", (40, 80, 60), (40, 3, 80, 60)]),
        (_changed("images", lambda x: x / 255), ["images", "float64", "uint8"]),
        (_changed("images", lambda x: x[:39]), [(39, 3, 80, 60), (40, 3, 80, 60)]),
        (_changed("depths", lambda x: x[:39]), [(39, 80, 60), (40, 80, 60)]),
        (_changed("depths", lambda x: x.transpose(0, 2, 1)), [(40, 60, 80), (40, 80, 60)]),
        (_changed("depths", lambda x: x.astype(np.uint16)), ["depths", "uint16", "float32"]),
    ],
)
def test_a_file_with_other_frames_is_refused(home: Path, damage: Callable[[Path], None], names: list[object]) -> None:
    damage(home / FRAMES_FILE)
    with raises_naming(DataError, *names):
        nyu_depth_labelled.read(home, FACTS)


@pytest.mark.parametrize(
    ("train", "test", "names"),
    [
        (range(30), range(31, 41), [SPLITS_FILE, 0, 1, 40]),
        (range(1, 31), range(32, 42), [SPLITS_FILE, 41, 1, 40]),
        (range(1, 31), range(30, 40), [SPLITS_FILE, 30]),
        ([1, *range(1, 30)], range(31, 41), [SPLITS_FILE, 1]),
        (range(1, 31), range(31, 40), ["test", 9, 10]),
        (range(1, 30), range(31, 41), ["train", 23, 24]),
        (None, range(31, 41), ["trainNdxs"]),
    ],
)
def test_lists_of_another_dataset_are_refused(home: Path, train: Any, test: Any, names: list[object]) -> None:
    parts = {"trainNdxs": train, "testNdxs": test}
    savemat(home / SPLITS_FILE, {name: np.array([*part]) for name, part in parts.items() if part is not None})
    with raises_naming(DataError, *names):
        nyu_depth_labelled.read(home, FACTS)
