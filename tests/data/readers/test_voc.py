"""Test reading the classes, boxes and masks of PASCAL VOC."""

import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from scipy.io import loadmat
from torchvision.datasets import SBDataset, VOCDetection, VOCSegmentation

from harness.core.errors import DataError
from harness.data.raw_files.voc import CLASSES
from harness.data.readers import voc2007, voc2007_boxes, voc2012
from harness.data.storage.source import SourceDataset
from harness.data.storage.targets import decode_boxes, decode_labels, decode_mask, encode_mask
from harness.specs.datasets import dataset_facts
from tests.support.messages import raises_naming

LABELS, BOXES, MASKS = (dataset_facts(f"{name}-synthetic") for name in ("voc2007", "voc2007-boxes", "voc2012"))
SIZES = {"train": 120, "valid": 30, "test": 50}


@pytest.fixture(scope="module")
def raw_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with small generated datasets in the formats of VOC 2007 and VOC 2012."""
    target = tmp_path_factory.mktemp("voc")
    voc2007.write_synthetic(target, LABELS)
    voc2012.write_synthetic(target, MASKS)
    return target


@pytest.fixture
def home(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a copy of the generated datasets that a test may damage."""
    return shutil.copytree(raw_folder, tmp_path / "set")


@pytest.fixture
def voc(home: Path) -> Path:
    """Return the folder of VOC 2007, in a copy that a test may damage."""
    return home / "VOCdevkit/VOC2007"


def images(source: SourceDataset, split: str) -> list[str]:
    """Return the original names of the images in a split."""
    return [Path(source.names[number]).stem for number in source.splits[split]]


def objects(raw_folder: Path, split: str) -> list[tuple[str, str, list[dict]]]:
    """Return the name, the path and the objects of each image, as read by torchvision."""
    theirs = VOCDetection(str(raw_folder), year="2007", image_set=split)
    found = [theirs[number][1]["annotation"]["object"] for number in range(len(theirs))]
    return [(Path(path).stem, path, each) for path, each in zip(theirs.images, found, strict=True)]


def test_boxes_equal_torchvisions(raw_folder: Path) -> None:
    source = voc2007_boxes.read(raw_folder, BOXES)
    assert {split: len(part) for split, part in source.splits.items()} == SIZES
    assert source.classes == CLASSES[:5]
    difficult = 0
    for split, owner in (("train", "train"), ("valid", "val"), ("test", "test")):
        expected = objects(raw_folder, owner)
        assert images(source, split) == [image for image, _, _ in expected]
        for number, (_, path, found) in zip(source.splits[split].tolist(), expected, strict=True):
            boxes = decode_boxes(source.target(number))
            assert source.image(number) == Path(path).read_bytes()
            assert [CLASSES[row[4]] for row in boxes] == [each["name"] for each in found]
            assert [str(row[5]) for row in boxes] == [each["difficult"] for each in found]
            corners = []
            for each in found:
                box = each["bndbox"]
                corners.append([int(box[side]) for side in ("xmin", "ymin", "xmax", "ymax")])
            np.testing.assert_array_equal(boxes[:, :4] + [1, 1, 0, 0], corners)
            difficult += boxes[:, 5].sum()
    assert difficult > 10


def test_labels_agree_with_the_boxes(raw_folder: Path) -> None:
    source = voc2007.read(raw_folder, LABELS)
    assert {split: len(part) for split, part in source.splits.items()} == SIZES
    assert (source.labels == -1).all()
    seen = set()
    for split, owner in (("train", "train"), ("valid", "val"), ("test", "test")):
        expected = objects(raw_folder, owner)
        assert images(source, split) == [image for image, _, _ in expected]
        for number, (_, _, found) in zip(source.splits[split].tolist(), expected, strict=True):
            for name, flag in zip(CLASSES, decode_labels(source.target(number)).tolist(), strict=False):
                marks = [each["difficult"] for each in found if each["name"] == name]
                if not marks:
                    assert flag == -1
                elif "0" in marks:
                    assert flag == 1
                else:
                    assert flag == 0
                seen.add(flag)
    assert seen == {-1, 0, 1}


@pytest.fixture
def archives(raw_folder: Path, tmp_path: Path) -> Path:
    """Return a folder with the two archives of VOC 2007, which contain the same folders."""
    tests = {*images(voc2007_boxes.read(raw_folder, BOXES), "test")}
    target = tmp_path / "archives"
    target.mkdir()
    for archive, is_test in (("VOCtrainval_06-Nov-2007.tar", False), ("VOCtest_06-Nov-2007.tar", True)):
        with tarfile.open(target / archive, "w") as tar:
            for path in sorted((raw_folder / "VOCdevkit/VOC2007").rglob("*")):
                if path.is_file() and (path.stem in tests or path.stem.endswith("test")) == is_test:
                    tar.add(path, path.relative_to(raw_folder))
    return target


@pytest.mark.slow
def test_the_two_archives_are_read_as_one_folder(raw_folder: Path, archives: Path) -> None:
    expected = voc2007_boxes.read(raw_folder, BOXES)
    source = voc2007_boxes.read(archives, BOXES)
    assert source.names == expected.names
    assert [source.target(number) for number in range(200)] == [expected.target(number) for number in range(200)]
    assert voc2007.read(archives, LABELS).names == expected.names
    assert voc2007.read(raw_folder / "VOCdevkit/VOC2007", LABELS).names == expected.names


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "old", "new", "names"),
    [
        ("ImageSets/Main/bird_val.txt", "000025 -1", "000025  2", ["bird_val.txt", 1, "000025  2"]),
        ("ImageSets/Main/bird_val.txt", "000025 -1\n", "", ["bird_val.txt", 1, "000025"]),
        ("ImageSets/Main/val.txt", "000025\n", "", ["valid", 29, 30]),
    ],
)
def test_an_invalid_list_is_named(home: Path, voc: Path, file: str, old: str, new: str, names: list[object]) -> None:
    text = (voc / file).read_text()
    assert old in text
    (voc / file).write_text(text.replace(old, new))
    with raises_naming(DataError, *names):
        voc2007.read(home, LABELS)


def test_test_images_in_the_training_list_are_left_out(home: Path) -> None:
    """Check that test images are left out of training, even though many versions of `trainaug.txt` list them."""
    expected = voc2012.read(home, MASKS)
    voc = home / "VOCdevkit/VOC2012"
    (voc / "SegmentationClassAug").mkdir()
    everything = sorted(path.stem for path in (voc / "JPEGImages").iterdir())
    (voc / "ImageSets/Segmentation/trainaug.txt").write_text("\n".join(everything))
    assert voc2012.read(home, MASKS).names == expected.names


ANNOTATION = """<annotation><object><name>car</name><difficult>1</difficult>
<part><name>wheel</name><bndbox><xmin>1</xmin><ymin>1</ymin><xmax>2</xmax><ymax>2</ymax></bndbox></part>
<bndbox><xmax>30.2</xmax><xmin>5.0</xmin><ymax>40</ymax><ymin>6</ymin></bndbox></object></annotation>"""


def test_parts_of_objects_are_ignored(home: Path, voc: Path) -> None:
    source = voc2007_boxes.read(home, BOXES)
    (voc / "Annotations/000001.xml").write_text(ANNOTATION.replace("car", "boat"))
    assert decode_boxes(source.target(0)).tolist() == [[4, 5, 30, 40, 3, 1]]
    (voc / "Annotations/000001.xml").write_text("<annotation></annotation>")
    assert decode_boxes(source.target(0)).shape == (0, 6)
    (voc / "Annotations/000001.xml").unlink()
    with raises_naming(DataError, "000001.xml", "No such file"):
        source.target(0)


def test_masks_equal_torchvisions(raw_folder: Path, tmp_path: Path) -> None:
    """Check the segmentation masks and the splits against torchvision.

    If an image has both a VOC mask and a mask of the SBD dataset, the VOC mask is used.
    """
    source = voc2012.read(raw_folder, MASKS)
    assert {split: len(part) for split, part in source.splits.items()} == SIZES
    assert source.classes == ("background", *CLASSES[:4])
    sbd = shutil.copytree(raw_folder / "benchmark_RELEASE/dataset", tmp_path / "sbd")
    expected = {}
    for split in ("train", "val"):
        theirs = SBDataset(str(sbd), split, mode="segmentation")
        expected |= {Path(path).stem: np.array(theirs[number][1]) for number, path in enumerate(theirs.images)}
    extra = {*expected}
    for split in ("train", "val"):
        voc = VOCSegmentation(str(raw_folder), year="2012", image_set=split)
        held = {Path(path).stem: np.array(voc[number][1]) for number, path in enumerate(voc.images)}
        expected |= held
        assert extra & {*held}, "the lists of the synthetic dataset must overlap like those of the real dataset"
        if split == "val":
            assert images(source, "test") == sorted(held)
            assert sorted(images(source, "train") + images(source, "valid")) == sorted({*expected} - {*held})
    assert len(expected) == 200
    for number, name in enumerate(source.names):
        np.testing.assert_array_equal(decode_mask(source.target(number)), expected[Path(name).stem])


@pytest.mark.slow
def test_both_distributions_of_the_sbd_give_the_same_masks(raw_folder: Path, home: Path) -> None:
    expected = voc2012.read(raw_folder, MASKS)
    voc, sbd = home / "VOCdevkit/VOC2012", home / "benchmark_RELEASE/dataset"
    (voc / "SegmentationClassAug").mkdir()
    train_aug = sorted(images(expected, "train") + images(expected, "valid"))
    for path in (sbd / "cls").iterdir():
        mask = loadmat(path)["GTcls"]["Segmentation"][0, 0]
        (voc / f"SegmentationClassAug/{path.stem}.png").write_bytes(encode_mask(mask))
    (voc / "ImageSets/Segmentation/trainaug.txt").write_text("\n".join(train_aug))
    shutil.rmtree(sbd)
    source = voc2012.read(home, MASKS)
    assert source.names == expected.names
    np.testing.assert_array_equal(source.splits["valid"], expected.splits["valid"])
    assert [source.target(number) for number in range(200)] == [expected.target(number) for number in range(200)]


@pytest.mark.slow
def test_missing_and_damaged_masks_are_named(home: Path) -> None:
    source = voc2012.read(home, MASKS)
    voc, sbd = home / "VOCdevkit/VOC2012", home / "benchmark_RELEASE/dataset"
    sbd_number = source.names.index("JPEGImages/2008_000001.jpg")
    own_number = source.names.index("JPEGImages/2008_000002.jpg")
    content = (sbd / "cls/2008_000001.mat").read_bytes()
    (sbd / "cls/2008_000001.mat").write_bytes(content[: len(content) // 2])
    with raises_naming(DataError, "2008_000001.mat") as damaged:
        source.target(sbd_number)
    (sbd / "cls/2008_000001.mat").unlink()
    with raises_naming(DataError, "2008_000001.mat") as missing:
        source.target(sbd_number)
    assert str(missing.value) != str(damaged.value)
    (voc / "SegmentationClass/2008_000002.png").write_bytes(b"")
    with raises_naming(DataError, "SegmentationClass/2008_000002.png", "cannot identify image file"):
        source.target(own_number)
    shutil.rmtree(home / "benchmark_RELEASE")
    with raises_naming(DataError, "benchmark_RELEASE/dataset", "benchmark.tgz"):
        voc2012.read(home, MASKS)
