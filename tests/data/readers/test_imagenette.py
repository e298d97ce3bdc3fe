"""Test reading Imagenette from its folders."""

from __future__ import annotations

import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from torchvision.datasets import ImageFolder

from harness.data.readers import imagenette
from harness.specs.datasets import dataset_facts

FACTS = dataset_facts("imagenette-synthetic")


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a small generated dataset in the format of Imagenette."""
    target = tmp_path_factory.mktemp("imagenette")
    imagenette.write_synthetic(target, FACTS)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated dataset that a test may damage."""
    shutil.copytree(raw_folder, tmp_path / "set")
    return tmp_path / "set"


def test_images_and_labels_equal_torchvisions(home: Path) -> None:
    source = imagenette.read(home, FACTS)
    expected = {}
    for part in ("train", "val"):
        folder = home / "imagenette2" / part
        expected |= {str(Path(path).relative_to(folder.parent)): label for path, label in ImageFolder(folder).samples}
    assert dict(zip(source.names, source.labels.tolist(), strict=True)) == expected
    assert source.image(3) == (home / "imagenette2" / source.names[3]).read_bytes()
    for split, per_class in (("train", 24), ("valid", 6), ("test", 10)):
        np.testing.assert_array_equal(np.bincount(source.labels[source.splits[split]]), [per_class] * 5)
        part = "val/" if split == "test" else "train/"
        assert all(source.names[number].startswith(part) for number in source.splits[split])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["imagenette2-320", "imagenette2-160"])
def test_smaller_sizes_have_the_same_splits(home: Path, name: str) -> None:
    expected = imagenette.read(home, FACTS)
    (home / "imagenette2").rename(home / name)
    for place in (home, home / name):
        source = imagenette.read(place, FACTS)
        assert source.names == expected.names
        np.testing.assert_array_equal(source.splits["valid"], expected.splits["valid"])


@pytest.mark.soak
def test_the_archive_is_unpacked(home: Path) -> None:
    expected = imagenette.read(home, FACTS)
    with tarfile.open(home / "imagenette2-320.tgz", "w:gz") as tar:
        tar.add(home / "imagenette2", "imagenette2-320")
    shutil.rmtree(home / "imagenette2")
    assert imagenette.read(home, FACTS).names == expected.names
