"""Test reading Places365 from its lists and folders."""

import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from torchvision.datasets import Places365

from harness.core.errors import DataError
from harness.data.readers.places365 import SYNTHETIC_CLASS_NAMES, read, write_synthetic
from harness.specs.datasets import dataset_facts, find_reader
from tests.support.messages import raises_naming

FACTS = dataset_facts("places365-synthetic")


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in the format of Places365."""
    target = tmp_path_factory.mktemp("places365")
    write_synthetic(target, FACTS)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return the folder `places365` in a copy of the generated dataset that a test may damage."""
    shutil.copytree(raw_folder, tmp_path / "set")
    return tmp_path / "set/places365"


def test_images_and_labels_equal_torchvisions(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Places365, "_check_integrity", lambda *_: True)  # torchvision expects the real files
    source = read(home, FACTS)
    start = 0
    for split in ("train-standard", "val"):
        theirs = Places365(str(home), split)
        for number, (path, label) in enumerate(theirs.imgs, start=start):
            assert path.endswith(source.names[number])
            assert source.image(number) == Path(path).read_bytes()
            assert source.labels[number] == label
        start += len(theirs)
    assert start == len(source.names)
    assert list(source.classes) == theirs.classes == list(SYNTHETIC_CLASS_NAMES)
    assert source.splits["test"].tolist() == list(range(150, 200))
    np.testing.assert_array_equal(np.bincount(source.labels[source.splits["valid"]]), [6] * 5)


@pytest.mark.slow
def test_names_and_splits_do_not_depend_on_size_and_archives(home: Path) -> None:
    expected = read(home.parent, FACTS)
    (home / "data_large_standard").rename(home / "data_256")
    (home / "val_large").rename(home / "val_256")
    read_small = find_reader("places365-small").read
    small = read_small(home, FACTS)
    lists = [path.name for path in home.glob("*.txt")]
    for archive, members in (
        ("filelist_places365-standard.tar", lists),
        ("train_256_places365standard.tar", ["data_256"]),
        ("val_256.tar", ["val_256"]),
    ):
        with tarfile.open(home / archive, "w") as tar:
            for member in members:
                tar.add(home / member, member)
                (home / member).rename(home.parent / member)
    for source in (small, read_small(home, FACTS)):
        assert source.names == expected.names
        np.testing.assert_array_equal(source.splits["valid"], expected.splits["valid"])
        assert source.image(199) == (home.parent / "val_256/Places365_val_00000050.jpg").read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "old", "new", "names"),
    [
        ("categories_places365.txt", "/b/bank_vault 2", "/b/bank_vault 3", ["/b/bank_vault 3", 2]),
        ("categories_places365.txt", "/b/bank_vault 2\n", "", [4, 5]),
        ("places365_val.txt", "00000003.jpg 0", "00000003.jpg 5", ["places365_val.txt", 3, 5]),
        ("places365_val.txt", "00000003.jpg 0", "00000003.jpg", [3, "Places365_val_00000003.jpg"]),
        ("places365_train_standard.txt", "airfield/00000001.jpg", "airfield/x.jpg", [1, 200, "airfield/x.jpg"]),
        ("places365_val.txt", "Places365_val_00000050.jpg 4\n", "", ["test", 49, 50]),
    ],
)
def test_an_invalid_line_is_named(home: Path, file: str, old: str, new: str, names: list[object]) -> None:
    path = home / file
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))
    with raises_naming(DataError, *names):
        read(home, FACTS)


@pytest.mark.slow
def test_the_two_copies_are_different_datasets(home: Path) -> None:
    """Check that neither copy is prepared under the other's name, which is part of the key of every run."""
    (home / "data_large_standard").rename(home / "data_256")
    (home / "val_large").rename(home / "val_256")
    with raises_naming(DataError, "val_large.tar", "places365-small"):
        read(home, FACTS)
    assert dataset_facts("places365-small").images("train+valid") == 1_803_460
    write_synthetic(home.parent, FACTS)
    (home / "val_256/Places365_val_00000050.jpg").write_bytes(b"small")
    assert find_reader("places365-small").read(home, FACTS).image(199) == b"small" != read(home, FACTS).image(199)
    shutil.rmtree(home / "data_256")
    with raises_naming(DataError, "val_256.tar", "places365"):
        find_reader("places365-small").read(home, FACTS)
