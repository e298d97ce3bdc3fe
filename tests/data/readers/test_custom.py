"""Test that none of custom images is silently lost, mislabelled, or used for both training and testing."""

from __future__ import annotations

import io
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from torchvision.datasets import ImageFolder

from harness.core.errors import DataError
from harness.data.raw_files.synthetic import encode_png, write_file
from harness.data.readers.custom import read_custom_images
from harness.data.storage.source import SourceDataset
from tests.data.test_custom_images import CLASSES, FILES, by_hash, shard

TRUE_CLASSES = {content: name.partition("/")[0] for name, content in FILES.items()}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a folder with 20 images for each of three classes."""
    for name, content in FILES.items():
        write_file(tmp_path / name, content)
    return tmp_path


def read(images: Path | list[str]) -> tuple[SourceDataset, str]:
    """Return the dataset, and everything that the user is told about it."""
    said: list[str] = []
    return read_custom_images(images, said.append)[0], "\n".join(said)


def write_shards(folder: Path, *class_lists: tuple[str, ...]) -> list[str]:
    """Divide the images among parquet files, each of which numbers the classes by its own list."""
    files = []
    for number, names in enumerate(class_lists):
        images = [image for image in list(FILES.values())[number :: len(class_lists)] if TRUE_CLASSES[image] in names]
        labels = [names.index(TRUE_CLASSES[image]) for image in images]
        files.append(shard(folder / f"part-{number}.parquet", images, labels, names))
    return files


@pytest.mark.parametrize("typo", ["typo.parquet", "typo-*.parquet"])
def test_a_pattern_without_a_file_is_refused(folder: Path, typo: str) -> None:
    """Check that a mistyped name among correct ones does not give a dataset with fewer images."""
    with pytest.raises(DataError, match="there is no file") as refusal:
        read([*write_shards(folder, CLASSES), str(folder / typo)])
    assert typo in str(refusal.value)
    assert "part-0" not in str(refusal.value)


def test_the_name_of_a_file_is_not_a_pattern(folder: Path) -> None:
    """Check that a file with brackets in its name is read, and not the file that this name matches as a pattern."""
    first, second = write_shards(folder, CLASSES, CLASSES)
    bracketed = Path(second).rename(folder / "part-[0].parquet")
    assert read_custom_images([first, str(bracketed)], print)[1] == read_custom_images(folder, print)[1]


def test_each_parquet_file_has_its_own_class_list(folder: Path) -> None:
    """Check that images keep their classes if the files list them in different orders, or list only some of them."""
    source, said = read(write_shards(folder, CLASSES[::-1], CLASSES, ("tulip", "daisy")))
    assert len(source.names) > 50
    found = [source.classes[label] for label in source.labels]
    assert found == [TRUE_CLASSES[bytes(source.image(number))] for number in range(len(found))]
    assert "part-0.parquet and " in said
    assert "part-1.parquet have different lists of classes, so classes are matched by name" in said


def test_the_order_of_class_lists_makes_no_new_dataset(folder: Path) -> None:
    """Check that files with different lists are the same dataset as the folder of their images."""
    expected = read_custom_images(folder, print)[1]
    assert read_custom_images(write_shards(folder, CLASSES[::-1], CLASSES), print)[1] == expected


@pytest.mark.parametrize("names", [(), ("rose",), ("rose", "rose")], ids=["none", "short", "twice"])
def test_classes_that_cannot_be_matched_are_refused(names: tuple[str, ...], tmp_path: Path) -> None:
    """Check that a label is never guessed if the lists of the files differ."""
    files = [*write_shards(tmp_path, CLASSES, CLASSES[::-1]), shard(tmp_path / "z.parquet", [b"x"], [1], names)]
    with pytest.raises(DataError, match=r"z\.parquet has no name of its own for the label 1"):
        read(files)


def test_a_file_without_a_class_list_is_named(tmp_path: Path) -> None:
    """Check that the user is told if the labels of one file are read by the list of the others."""
    files = [*write_shards(tmp_path, CLASSES), shard(tmp_path / "z.parquet", [b"x"], [1])]
    assert "1 files without a list of classes, such as " + files[1] in read(files)[1]


def test_images_in_subfolders_belong_to_their_class(folder: Path) -> None:
    """Check against torchvision that images are found at any depth, also if a class has only subfolders."""
    (folder / "rose/red/2020").mkdir(parents=True)
    (folder / "rose/3.jpg").rename(folder / "rose/red/2020/3.jpg")
    (folder / "tulip").rename(folder / "garden")
    (folder / "tulip").mkdir()
    (folder / "garden").rename(folder / "tulip/garden")
    source, said = read(folder)
    ours = {name: int(label) for name, label in zip(source.names, source.labels, strict=True)}
    assert ours == {str(Path(path).relative_to(folder)): label for path, label in ImageFolder(folder).samples}
    assert "21 images are in subfolders of their class, such as rose/red/2020/3.jpg" in said


def test_every_file_is_used_or_counted(folder: Path) -> None:
    """Check that JFIF files are images, and that everything that is left out is counted, with a reason."""
    (folder / "rose/3.jpg").rename(folder / "rose/3.jfif")
    for name in ("rose/a.heic", "rose/more/b.HEIC", "rose/notes", "loose.jpg", "rose/.c.jpg", ".cache/d.jpg"):
        write_file(folder / name, FILES["rose/4.jpg"])
    (folder / "rose/all").symlink_to(folder)
    source, said = read(folder)
    assert "rose/3.jfif" in source.names
    assert len(source.names) == len(FILES)
    assert sorted(line for line in said.splitlines() if line.startswith("left out")) == [
        "left out: 1 files outside the folders of classes, such as loose.jpg",
        "left out: 1 links to folders inside a class, such as rose/all",
        "left out: 2 hidden files or folders, such as .cache",
        "left out: 3 files without the ending of a supported image format (2 .heic, 1 without ending), "
        "such as rose/a.heic",
    ]


@pytest.mark.parametrize("parquet", [False, True], ids=["folder", "parquet"])
def test_equal_pixels_never_leak_into_training(parquet: bool, tmp_path: Path) -> None:
    """Check that a training image is left out if a test image has its pixels in another file format."""
    original = next(name for name in FILES if by_hash(name) == "train")
    label = original.partition("/")[0]
    copy = encode_png(np.array(Image.open(io.BytesIO(FILES[original]))))
    for name, content in FILES.items():
        write_file(tmp_path / "set/train" / name, content)
    write_file(tmp_path / "set/test" / label / "copy.png", copy)
    files = [
        shard(tmp_path / "train.parquet", list(TRUE_CLASSES), list(TRUE_CLASSES.values())),
        shard(tmp_path / "test.parquet", [copy], [label]),
    ]
    source, said = read(files if parquet else tmp_path / "set")
    kept = {bytes(source.image(number)) for number in range(len(source.names))}
    assert kept == {copy, *FILES.values()} - {FILES[original]}
    assert "1 images have the same pixels as an image of another split" in said


def test_an_image_in_two_classes_is_named(folder: Path) -> None:
    """Check that the user is told of an image with two classes, and that broken files are not taken for one image."""
    write_file(folder / "tulip/again.jpg", FILES["rose/3.jpg"])
    for name in ("daisy/empty.jpg", "rose/empty.jpg"):
        write_file(folder / name, b"")
    source, said = read(folder)
    assert "1 images are in several classes, such as rose/3.jpg ('rose') and tulip/again.jpg ('tulip')" in said
    assert {"rose/3.jpg", "tulip/again.jpg"} <= set(source.names)
