"""Read PASCAL VOC (Everingham et al.): the classes and boxes of 2007, and the masks of 2012 and the SBD.

The Semantic Boundaries Dataset (SBD, Hariharan et al., 2011) provides masks for 11355 images of VOC. The 10582 training
images known as train_aug are the official train split and all images with SBD masks, without the official validation
split. The generated images show one to three ellipses with a texture on a dark background.
"""

from __future__ import annotations

import hashlib
import io
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.core.errors import DataError
from harness.core.file_io import read_bounded
from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, Listing, joined
from harness.data.raw_files.synthetic import jpeg, picture, put, samples
from harness.data.storage.source import Source, hold_out_random
from harness.data.storage.targets import (
    ABSENT,
    DIFFICULT,
    PRESENT,
    VOID,
    decode_mask,
    encode_boxes,
    encode_labels,
    encode_mask,
)
from harness.specs.datasets import Facts


class Scene(NamedTuple):
    """A generated picture with its objects and its mask.

    Each box consists of left, top, right, bottom, class, and 1 if the object is marked as difficult. The mask contains
    for each pixel the class + 1, or 0 for the background.
    """

    pixels: NDArray[np.uint8]
    boxes: list[tuple[int, int, int, int, int, int]]
    mask: NDArray[np.uint8]


def scene(label: int, number: int, classes: int) -> Scene:
    """Generate a picture whose first object has the class `label`.

    Later objects are drawn over earlier ones. If there is a third object, it is marked as difficult.
    """
    pixels = picture(number, number) // 4
    full_height, full_width, _ = pixels.shape
    mask = np.zeros((full_height, full_width), dtype=np.uint8)
    boxes = []
    for place in range(1 + number % 3):
        u = np.frombuffer(hashlib.sha256(f"{label}/{number}/{place}".encode()).digest(), dtype=">u4") / 2**32
        kind = label if place == 0 else int(u[0] * classes)
        height, width = int(full_height * (0.25 + 0.35 * u[1])), int(full_width * (0.25 + 0.35 * u[2]))
        top, left = int((full_height - height) * u[3]), int((full_width - width) * u[4])
        y, x = np.mgrid[:height, :width]
        inside = ((2 * y + 1) / height - 1) ** 2 + ((2 * x + 1) / width - 1) ** 2 <= 1
        window = (slice(top, top + height), slice(left, left + width))
        pixels[window][inside] = picture(kind, 3 * number + place)[:height, :width][inside]
        mask[window][inside] = kind + 1
        boxes.append((left, top, left + width, top + height, kind, int(place == 2)))
    return Scene(pixels, boxes, mask)


def write_2007(root: Path, facts: Facts, classes: Sequence[str], owners: Mapping[str, str]) -> None:
    """Write generated pictures with the layout of VOC 2007; `owners` maps our name of each split to VOC's."""
    lists: dict[str, str] = {}
    for count, (label, number, split) in enumerate(samples(facts), start=1):
        image, found = f"{count:06d}", scene(label, number, facts.classes)
        put(root / f"JPEGImages/{image}.jpg", jpeg(found.pixels))
        put(root / f"Annotations/{image}.xml", _annotation(found, classes))
        lists[owners[split]] = lists.get(owners[split], "") + f"{image}\n"
        for kind in range(facts.classes):
            difficult = [box[5] for box in found.boxes if box[4] == kind]
            flag = (DIFFICULT if all(difficult) else PRESENT) if difficult else ABSENT
            name = f"{classes[kind]}_{owners[split]}"
            lists[name] = lists.get(name, "") + f"{image} {flag:2d}\n"
    for name, lines in lists.items():
        put(root / f"ImageSets/Main/{name}.txt", lines)


def write_2012(root: Path, sbd: Path, facts: Facts) -> None:
    """Write generated pictures with the layouts of VOC 2012 and the SBD.

    As in the real datasets, some images are in both VOC 2012 and the SBD.
    """
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only stand-ins need it

    lists: dict[Path, str] = {}
    (sbd / "cls").mkdir(parents=True)
    kinds = facts.classes - 1  # class 0 is the background
    for count, (label, number, split) in enumerate(samples(facts), start=1):
        image, found = f"2008_{count:06d}", scene(label % kinds, number, kinds)
        content = jpeg(found.pixels)
        put(root / f"JPEGImages/{image}.jpg", content)
        official, shared = split == "test" or count % 2 == 0, count % 10 == 0
        listed = []
        if official:
            put(root / f"SegmentationClass/{image}.png", _coloured(_bordered(found.mask)))
            listed.append(root / f"ImageSets/Segmentation/{'val' if split == 'test' else 'train'}.txt")
        if shared or not official:
            put(sbd / f"img/{image}.jpg", content)
            savemat(sbd / f"cls/{image}.mat", {"GTcls": {"Segmentation": found.mask}})
            listed.append(sbd / ("val.txt" if count % 3 == 0 else "train.txt"))
        for path in listed:
            lists[path] = lists.get(path, "") + f"{image}\n"
    for path, lines in lists.items():
        put(path, lines)


def _annotation(found: Scene, classes: Sequence[str]) -> str:
    """Return the annotation file of an image, in which pixels are numbered from 1."""
    height, width = found.mask.shape
    lines = [f"<size><width>{width}</width><height>{height}</height><depth>3</depth></size>"]
    for left, top, right, bottom, kind, difficult in found.boxes:
        corners = f"<xmin>{left + 1}</xmin><ymin>{top + 1}</ymin><xmax>{right}</xmax><ymax>{bottom}</ymax>"
        marks = f"<name>{classes[kind]}</name><difficult>{difficult}</difficult>"
        lines.append(f"<object>{marks}<bndbox>{corners}</bndbox></object>")
    return "\n".join(["<annotation>", *lines, "</annotation>"]) + "\n"


def _bordered(mask: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Mark the border of every object as void, as in the official masks."""
    border = np.zeros(mask.shape, dtype=bool)
    border[1:] |= mask[1:] != mask[:-1]
    border[:, 1:] |= mask[:, 1:] != mask[:, :-1]
    return np.where(border, VOID, mask).astype(np.uint8)


def _coloured(mask: NDArray[np.uint8]) -> bytes:
    """Encode a mask as a PNG file with a colour palette, as in the official masks."""
    image, out = Image.fromarray(mask), io.BytesIO()
    image.putpalette(hashlib.shake_256(b"palette").digest(3 * 256))
    image.save(out, format="PNG")
    return out.getvalue()


WHERE = (
    "the VOC page of Oxford (http://host.robots.ox.ac.uk/pascal/VOC/) and, for 2012's benchmark.tgz, the SBD page of "
    "Berkeley (https://www2.eecs.berkeley.edu/Research/Projects/CS/vision/grouping/semantic_contours/)"
)
CLASSES = (
    *("aeroplane", "bicycle", "bird", "boat", "bottle", "bus", "car", "cat", "chair", "cow"),
    *("diningtable", "dog", "horse", "motorbike", "person", "pottedplant", "sheep", "sofa", "train", "tvmonitor"),
)
VOC2007, VOC2012, SBD = "VOCdevkit/VOC2007", "VOCdevkit/VOC2012", "benchmark_RELEASE/dataset"
OWNERS = {"train": "train", "valid": "val", "test": "test"}  # our name of each split, and VOC's
TESTS = "VOCtest_06-Nov-2007"
FLAGS = {"1": PRESENT, "0": DIFFICULT, "-1": ABSENT}
ANNOTATION_BYTES = 1_000_000  # the largest allowed annotation file in bytes; the real files have a few thousand bytes
Mask = NDArray[np.uint8]


def read_classes(source: Path, facts: Facts) -> Source:
    """Return VOC 2007 with its three official splits; each image is labelled with all classes that it shows."""
    folder, listing = _voc2007(source, facts)
    classes = CLASSES[: facts.classes]
    flags = np.concatenate([_flags(folder, split, classes) for split in OWNERS.values()])
    found = folder.source(listing, classes, listing.splits)
    return replace(found, target=lambda number: encode_labels(flags[number]))


def read_boxes(source: Path, facts: Facts) -> Source:
    """Return VOC 2007 with its three official splits; each image is labelled with the boxes of its objects."""
    folder, listing = _voc2007(source, facts)
    classes = CLASSES[: facts.classes]
    found = folder.source(listing, classes, listing.splits)
    annotations = [f"Annotations/{Path(name).stem}.xml" for name in listing.names]
    target = partial(_boxes, folder.root, annotations, classes)
    return replace(found, target=target, target_file=annotations.__getitem__)


def read_masks(source: Path, facts: Facts) -> Source:
    """Return VOC 2012 with its masks.

    Some of the 10582 training images are held out at random for validation. The official validation split is used for
    testing.

    If an image has both an official mask and a mask of the SBD, the official mask is used. The masks of the SBD are
    read from its own files, or from the PNG files to which they are often converted.
    """
    folder = Folder(located(source, VOC2012, ("VOCtrainval_11-May-2012.tar",), WHERE), facts, WHERE)
    official, tests = (_images(folder, f"ImageSets/Segmentation/{split}.txt") for split in ("train", "val"))
    added, extra, drawn = _augmentation(source, folder)
    train_aug = sorted({*official, *added} - {*tests})
    listing = joined({"train": _rows(train_aug), "test": _rows(tests)})
    own = {*official, *tests}
    images = [Path(name).stem for name in listing.names]
    files = [("SegmentationClass/{}.png" if image in own else drawn).format(image) for image in images]

    def target(number: int) -> bytes:
        file = files[number]
        return encode_mask(_sbd_mask(extra, file) if file.endswith(".mat") else _png_mask(folder.root / file))

    train, valid = hold_out_random(listing.names, listing.splits["train"], facts.valid_images, "voc2012")
    classes = ("background", *CLASSES)[: facts.classes]
    found = folder.source(listing, classes, {"train": train, "valid": valid, "test": listing.splits["test"]})
    return replace(found, target=target, target_file=files.__getitem__)


def stand_in_classes(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the layout of VOC 2007, with classes and boxes."""
    write_2007(target / VOC2007, facts, CLASSES, OWNERS)


stand_in_boxes = stand_in_classes


def stand_in_masks(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the layouts of VOC 2012 and the SBD."""
    write_2012(target / VOC2012, target / SBD, facts)


def _voc2007(source: Path, facts: Facts) -> tuple[Folder, Listing]:
    root = located(source, VOC2007, ("VOCtrainval_06-Nov-2007.tar",), WHERE)
    _join_tests(source, root)
    folder = Folder(root, facts, WHERE)
    parts = {split: _rows(_images(folder, f"ImageSets/Main/{name}.txt")) for split, name in OWNERS.items()}
    return folder, joined(parts)


def _join_tests(source: Path, root: Path) -> None:
    """Unpack the archive of the test split, and move its files into the folder of the other splits.

    The list of test images is moved last, so its presence shows that all files have been moved.
    """
    last = Path("ImageSets/Main/test.txt")
    if (root / last).is_file():
        return
    unpacked = located(source, TESTS, (f"{TESTS}.tar",), WHERE)
    inner = unpacked / VOC2007
    files = [path.relative_to(inner) for path in inner.rglob("*") if path.is_file()]
    try:
        for file in sorted(files, key=lambda file: file == last):
            (root / file).parent.mkdir(parents=True, exist_ok=True)
            (inner / file).replace(root / file)
        shutil.rmtree(unpacked)
    except OSError as error:
        raise DataError(f"{inner} cannot be moved into {root} ({error}); move it there yourself") from error


def _images(folder: Folder, file: str) -> list[str]:
    return [line for _, line in folder.lines(file)]


def _rows(images: Sequence[str]) -> list[tuple[str, int]]:
    return [(f"JPEGImages/{image}.jpg", -1) for image in images]


def _flags(folder: Folder, split: str, classes: Sequence[str]) -> NDArray[np.int8]:
    """Return which classes each image of a split shows, read from the official lists, one for each class."""
    images = _images(folder, f"ImageSets/Main/{split}.txt")
    columns = []
    for name in classes:
        file = f"ImageSets/Main/{name}_{split}.txt"
        flags = {}
        for place, line in folder.lines(file):
            image, _, flag = line.partition(" ")
            if flag.strip() not in FLAGS:
                raise folder.wrong(f"{folder.root / file}, line {place}: {line!r} is not an image name and 1, 0 or -1")
            flags[image] = FLAGS[flag.strip()]
        absent = [image for image in images if image not in flags]
        if absent:
            raise folder.wrong(f"{folder.root / file} lacks {len(absent)} images of the split, such as {absent[0]}")
        columns.append([flags[image] for image in images])
    return np.array(columns, dtype=np.int8).T


def _boxes(root: Path, files: Sequence[str], classes: Sequence[str], number: int) -> bytes:
    path = root / files[number]
    try:
        parser = ElementTree.XMLParser(target=_Plain())  # noqa: S314  # _Plain rejects entities
        parser.feed(read_bounded(path, ANNOTATION_BYTES))
        boxes = [_box(each, classes) for each in parser.close().findall("object")]
        return encode_boxes(np.array(boxes, dtype=np.int32))
    except (OSError, ElementTree.ParseError, ValueError, OverflowError) as error:
        raise DataError(f"{path} cannot be read ({error})") from error


class _Plain(ElementTree.TreeBuilder):
    """An XML tree builder that rejects document types, because they can declare entities that expand without limit."""

    def doctype(self, name: str, _public: str | None, _system: str | None) -> None:
        """Raise ValueError when a document type begins, before it can declare an entity."""
        raise ValueError(f"it declares a document type {name!r}, which no annotation needs")


def _box(each: ElementTree.Element, classes: Sequence[str]) -> list[int]:
    """Convert an annotated object to a row of numbers.

    In the annotations, pixels are numbered from 1, and a box includes its right and bottom pixels.
    """
    name = each.findtext("name", "")
    if name not in classes:
        raise ValueError(f"{name!r} is none of the {len(classes)} classes")
    left, top, right, bottom = (
        round(float(each.findtext(f"bndbox/{side}", ""))) for side in ("xmin", "ymin", "xmax", "ymax")
    )
    return [left - 1, top - 1, right, bottom, classes.index(name), int(each.findtext("difficult", "0"))]


def _augmentation(source: Path, folder: Folder) -> tuple[list[str], Folder, str]:
    """Return the images with masks from the SBD, the folder of these masks, and the pattern of their file names."""
    if (folder.root / "SegmentationClassAug").is_dir():
        return _images(folder, "ImageSets/Segmentation/trainaug.txt"), folder, "SegmentationClassAug/{}.png"
    sbd = Folder(located(source, SBD, ("benchmark.tgz",), WHERE), folder.facts, WHERE)
    return [*_images(sbd, "train.txt"), *_images(sbd, "val.txt")], sbd, "cls/{}.mat"


def _png_mask(path: Path) -> Mask:
    try:
        return decode_mask(path.read_bytes())
    except OSError as error:
        raise DataError(f"{path} cannot be read ({error.strerror})") from error
    except DataError as error:
        raise DataError(f"{path}: {error}") from error


def _sbd_mask(sbd: Folder, file: str) -> Mask:
    found = sbd.matlab(file, "GTcls")[0]
    if "Segmentation" not in (found.dtype.names or ()):
        raise DataError(f"{sbd.root / file} has no Segmentation")
    mask = np.asarray(found["Segmentation"])
    if mask.dtype != np.uint8 or mask.ndim != 2:
        raise DataError(f"Segmentation in {sbd.root / file} is {mask.dtype} {mask.shape}, not uint8 (., .)")
    return mask
