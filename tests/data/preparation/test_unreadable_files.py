"""Check that a read error costs no image and no dataset."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from PIL import Image

from harness.core.errors import DataError
from harness.data.preparation import convert
from harness.data.preparation.prepare import prepare_custom_dataset, prepare_dataset
from harness.specs.datasets import register_custom_datasets
from tests.support.failing_storage import failing

pytestmark = pytest.mark.usefixtures("only_public_datasets")


@pytest.fixture
def images(tmp_path: Path) -> Path:
    """Return a folder of images without labels."""
    (tmp_path / "images").mkdir()
    for number, pixels in enumerate(np.random.default_rng(0).integers(256, size=(12, 16, 16, 3), dtype=np.uint8)):
        Image.fromarray(pixels).save(tmp_path / "images" / f"{number}.png")
    return tmp_path / "images"


@pytest.mark.parametrize("file", ["manifest.json", "train.beton"])
@pytest.mark.parametrize(("code", "error"), [(errno.EIO, OSError), (errno.EACCES, DataError)])
def test_a_dataset_is_not_replaced(file: str, code: int, error: type[Exception], data: Path, tmp_path: Path) -> None:
    """Check that a dataset which cannot be read does not count as damaged."""
    folder = shutil.copytree(data / "digits", tmp_path / "digits")
    before = folder.stat().st_ino
    with failing(str(folder / file), code=code), pytest.raises(error, match=f"Errno {code}"):
        prepare_dataset("digits", tmp_path, print)
    assert folder.stat().st_ino == before


def test_a_custom_dataset_does_not_seem_missing(images: Path, tmp_path: Path) -> None:
    """Check that the dataset is not forgotten, after which the user would be told to delete its folder."""
    prepare_custom_dataset("mine", tmp_path, print, images)
    with failing("*/manifest.json"), pytest.raises(OSError, match="Input/output error"):
        register_custom_datasets(tmp_path)


def test_an_interrupted_preparation_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the written images stay if their journal cannot be read."""
    monkeypatch.setattr(convert, "IMAGES_PER_SAVE", 2)
    with pytest.raises(KeyboardInterrupt):
        prepare_dataset("digits", tmp_path, print, progress=Mock(side_effect=[*range(5), KeyboardInterrupt]))
    with failing("*/state.json"), pytest.raises(OSError, match="Input/output error"):
        prepare_dataset("digits", tmp_path, print)
    assert (tmp_path / ".digits.partial" / "train.beton").exists()


def test_the_identity_of_a_dataset_does_not_change(images: Path, tmp_path: Path) -> None:
    """Check that an image whose first reads fail still enters the hash, on which the keys of runs depend."""
    with failing("*/7.png", times=2):
        disturbed = prepare_custom_dataset("first", tmp_path, print, images, skip_broken=True)
    assert disturbed.split_id == prepare_custom_dataset("second", tmp_path, print, images).split_id


def test_an_image_is_not_skipped_as_broken(tmp_path: Path) -> None:
    """Check that --skip-broken leaves out only images that are broken."""
    with failing("*1.jpg"), pytest.raises(OSError, match=r"Input/output error: .*1\.jpg"):
        prepare_dataset("flowers-stand-in", tmp_path, print, skip_broken=True)
