"""Test that preparing a dataset leaves its source directory unchanged.

Root ignores permission bits, so these tests compare the directory before and after.
"""

import os
import shutil
from pathlib import Path
from typing import NamedTuple
from unittest.mock import Mock

import pytest

from harness.core.errors import DataError
from harness.data.preparation import convert
from harness.data.preparation.prepare import prepare_dataset
from harness.data.raw_files import archives
from harness.specs.datasets import SYNTHETIC_SUFFIX, find_reader, original_facts
from tests.support.datasets import list_modification_times, shrink_dataset
from tests.support.messages import raises_naming

pytestmark = pytest.mark.slow


class Archive(NamedTuple):
    """An archive at `path` that contains whatever matches `patterns` in the folder `base`."""

    path: str
    patterns: str
    base: str = ""


FORMATS = {".zip": "zip", ".tar": "tar", ".gz": "gztar", ".tgz": "gztar"}
CARS = [
    Archive("stanford_cars/car_devkit.tgz", "devkit", "stanford_cars"),
    Archive("stanford_cars/cars_train.tgz", "cars_train", "stanford_cars"),
    Archive("stanford_cars/cars_test.tgz", "cars_test", "stanford_cars"),
]
CALTECH = Archive("caltech-101/101_ObjectCategories.tar.gz", "101_ObjectCategories")
VOC_TEST = Archive("VOCtest_06-Nov-2007.tar", "VOCdevkit/*/ImageSets/Main/*test.txt VOCdevkit/*/*/*[789].*")
VOC_TRAINVAL = Archive("VOCtrainval_06-Nov-2007.tar", "VOCdevkit")


def _places365(size: str) -> list[Archive]:
    return [
        Archive("filelist_places365-standard.tar", "*.txt", "places365"),
        Archive(f"train_{size}_places365standard.tar", "*", f"places365/data_{size}_standard"),
        Archive(f"val_{size}.tar", f"val_{size}", "places365"),
    ]


# test_imagenet.py covers ImageNet
LAYOUTS = [
    ("aircraft", [Archive("fgvc-aircraft-2013b.tar.gz", "*")]),
    ("birdsnap", [Archive("birdsnap.tgz", "*")]),
    ("caltech101", [CALTECH]),
    ("caltech101", [CALTECH, Archive("caltech-101.zip", "*")]),
    ("cars", CARS),
    ("cars", CARS[2:]),
    ("cifar10", [Archive("cifar-10-python.tar.gz", "*")]),
    ("cifar100", [Archive("cifar-100-python.tar.gz", "*")]),
    ("dtd", [Archive("dtd-r1.0.1.tar.gz", "*")]),
    ("flowers", [Archive("flowers-102/102flowers.tgz", "jpg", "flowers-102")]),
    ("food101", [Archive("food-101.tar.gz", "*")]),
    ("imagenette", [Archive("imagenette2-160.tgz", "*")]),
    ("nyu-depth", [Archive("nyudepthv2.tar.gz", "*")]),
    ("nyu-depth", [Archive(f"{part}-000000.tar", part, "nyudepthv2") for part in ("train", "val")]),
    ("pets", [Archive(f"{part}.tar.gz", part, "oxford-iiit-pet") for part in ("images", "annotations")]),
    ("places365", _places365("large")),
    ("places365-small", _places365("256")),
    ("sun397", [Archive("SUN397.tar.gz", "SUN397"), Archive("Partitions.zip", "*", "Partitions")]),
    ("voc2007", [VOC_TEST, VOC_TRAINVAL]),
    ("voc2007-boxes", [VOC_TEST, VOC_TRAINVAL]),
    ("voc2007-boxes", [VOC_TEST]),
    ("voc2012", [Archive("VOCtrainval_11-May-2012.tar", "VOCdevkit"), Archive("benchmark.tgz", "benchmark_RELEASE")]),
]


def _write_source(name: str, source: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    classes = original_facts(name + SYNTHETIC_SUFFIX).classes or 1
    facts = shrink_dataset(monkeypatch, name, train_images=3 * classes, valid_images=classes, test_images=classes)
    find_reader(name).write_synthetic(source, facts)
    return source


def _pack(source: Path, archive: Archive) -> None:
    """Move files into an archive, and remove the folders that become empty."""
    base = source / archive.base
    content = source.with_name("content")
    for pattern in archive.patterns.split():
        for path in list(base.glob(pattern)):
            moved = content / path.relative_to(base)
            moved.parent.mkdir(parents=True, exist_ok=True)
            path.rename(moved)
    packed = shutil.make_archive(str(content), FORMATS[Path(archive.path).suffix], content)
    os.renames(packed, source / archive.path)
    shutil.rmtree(content)
    if not any(base.iterdir()):
        os.removedirs(base)


@pytest.mark.parametrize(("name", "layout"), LAYOUTS, ids=[name for name, _ in LAYOUTS])
def test_archives_give_the_same_dataset_and_leave_the_source_unchanged(
    name: str, layout: list[Archive], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = _write_source(name, tmp_path / "source", monkeypatch)
    expected = prepare_dataset(name, tmp_path / "expected", print, source=source)
    for archive in layout:
        _pack(source, archive)
    before = list_modification_times(source)
    assert prepare_dataset(name, tmp_path / "data", print, source=source) == expected
    assert list_modification_times(source) == before
    assert os.listdir(tmp_path / "data") == [name]


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_resumed_preparation_unpacks_only_a_replaced_archive_again(
    is_replaced: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = _write_source("dtd", tmp_path / "source", monkeypatch)
    _pack(source, Archive("dtd-r1.0.1.tar.gz", "*"))
    monkeypatch.setattr(convert, "IMAGES_PER_SAVE", 1)
    with monkeypatch.context() as interrupted:
        interrupted.setattr("harness.data.storage.manifest.Manifest.save", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            prepare_dataset("dtd", tmp_path / "data", print, source=source)
    if is_replaced:
        os.utime(source / "dtd-r1.0.1.tar.gz", (0, 0))
    extract = Mock(wraps=archives._extract)
    monkeypatch.setattr(archives, "_extract", extract)
    prepare_dataset("dtd", tmp_path / "data", print, source=source)
    assert extract.called == is_replaced
    assert os.listdir(tmp_path / "data") == ["dtd"]


@pytest.mark.parametrize("place", ["data", "data/dtd", "data/dtd/raw"])
def test_a_prepared_dataset_does_not_replace_its_source(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = _write_source("dtd", tmp_path / place, monkeypatch)
    before = list_modification_times(source)
    with raises_naming(DataError, tmp_path / "data/dtd", "HARNESS_DATA"):
        prepare_dataset("dtd", tmp_path / "data", print, source=source)
    assert list_modification_times(source) == before
