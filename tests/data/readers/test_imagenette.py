"""Test reading Imagenette from its folders."""

import json
import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from torchvision.datasets import ImageFolder

from harness.core.errors import DataError
from harness.data.preparation.prepare import prepare_dataset
from harness.data.readers import imagenette
from harness.data.storage.prepared_dataset import open_dataset
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming
from tests.support.parquet_copies import shrink_dataset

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
        folder = home / "imagenette2-160" / part
        expected |= {str(Path(path).relative_to(folder.parent)): label for path, label in ImageFolder(folder).samples}
    assert dict(zip(source.names, source.labels.tolist(), strict=True)) == expected
    assert source.image(3) == (home / "imagenette2-160" / source.names[3]).read_bytes()
    for split, per_class in (("train", 24), ("valid", 6), ("test", 10)):
        np.testing.assert_array_equal(np.bincount(source.labels[source.splits[split]]), [per_class] * 5)
        part = "val/" if split == "test" else "train/"
        assert all(source.names[number].startswith(part) for number in source.splits[split])


@pytest.mark.parametrize("name", ["imagenette2", "imagenette2-320"])
def test_the_folders_of_larger_variants_are_refused(home: Path, name: str) -> None:
    (home / "imagenette2-160").rename(home / name)
    with raises_naming(DataError, "imagenette2-160"):
        imagenette.read(home, FACTS)


@pytest.mark.slow
def test_larger_images_are_neither_prepared_nor_opened(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Check the images themselves, because the variants have the same file names and would get the same run keys."""
    shrink_dataset("imagenette", monkeypatch)
    data = tmp_path / "data"
    prepare_dataset("imagenette", data, print, source=home)
    file = data / "imagenette" / "manifest.json"
    manifest = json.loads(file.read_text())
    manifest["images"]["small"] = 0
    file.write_text(json.dumps(manifest))
    with raises_naming(DataError, "imagenette2-160"):
        open_dataset("imagenette", data)

    Image.new("RGB", (400, 320)).save(min(home.rglob("*.JPEG")))
    with raises_naming(DataError, "imagenette2-160"):
        prepare_dataset("imagenette", data, print, source=home)


@pytest.mark.soak
def test_the_archive_is_unpacked(home: Path) -> None:
    expected = imagenette.read(home, FACTS)
    with tarfile.open(home / "imagenette2-160.tgz", "w:gz") as tar:
        tar.add(home / "imagenette2-160", "imagenette2-160")
    shutil.rmtree(home / "imagenette2-160")
    assert imagenette.read(home, FACTS).names == expected.names
