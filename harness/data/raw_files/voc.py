"""Read the folders and image lists shared by the PASCAL VOC datasets, and generate synthetic versions.

The synthetic images show one to three ellipses with a texture on a dark background.
"""

import hashlib
import io
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, ImageListing, concatenate_splits
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, VOID
from harness.specs.datasets import DatasetFacts

VOC_WHERE = (
    "the VOC page of Oxford (http://host.robots.ox.ac.uk/pascal/VOC/) and, for 2012's benchmark.tgz, the SBD page of "
    "Berkeley (https://www2.eecs.berkeley.edu/Research/Projects/CS/vision/grouping/semantic_contours/)"
)
CLASSES = (
    *("aeroplane", "bicycle", "bird", "boat", "bottle", "bus", "car", "cat", "chair", "cow"),
    *("diningtable", "dog", "horse", "motorbike", "person", "pottedplant", "sheep", "sofa", "train", "tvmonitor"),
)
VOC2007_FOLDER = "VOCdevkit/VOC2007"
VOC2012_FOLDER = "VOCdevkit/VOC2012"
SBD_FOLDER = "benchmark_RELEASE/dataset"
OFFICIAL_SPLITS = {"train": "train", "valid": "val", "test": "test"}  # our name of each split, and VOC's
TEST_ARCHIVE_NAME = "VOCtest_06-Nov-2007"


def open_voc2007(source: Path, facts: DatasetFacts) -> tuple[DatasetFolder, ImageListing]:
    root = find_or_unpack(source, VOC2007_FOLDER, "VOCtrainval_06-Nov-2007.tar", VOC_WHERE)
    folder = DatasetFolder(root, facts, VOC_WHERE)
    if not (root / "ImageSets/Main/test.txt").is_file():  # the test split has a separate archive with the same folders
        test = find_or_unpack(source, TEST_ARCHIVE_NAME, f"{TEST_ARCHIVE_NAME}.tar", VOC_WHERE)
        folder = replace(folder, further_roots=(test / VOC2007_FOLDER,))
    parts = {
        split: unlabelled_rows(read_image_ids(folder, f"ImageSets/Main/{name}.txt"))
        for split, name in OFFICIAL_SPLITS.items()
    }
    return folder, concatenate_splits(parts)


def read_image_ids(folder: DatasetFolder, file: str) -> list[str]:
    return [line for _, line in folder.read_lines(file)]


def unlabelled_rows(images: Sequence[str]) -> list[tuple[str, int]]:
    return [(f"JPEGImages/{image}.jpg", -1) for image in images]


class GeneratedScene(NamedTuple):
    """A generated picture with its objects and its mask.

    Each box consists of left, top, right, bottom, class, and 1 if the object is marked as difficult. The mask contains
    for each pixel the class + 1, or 0 for the background.
    """

    pixels: NDArray[np.uint8]
    boxes: list[tuple[int, int, int, int, int, int]]
    mask: NDArray[np.uint8]


def generate_scene(label: int, number: int, classes: int) -> GeneratedScene:
    """Generate a picture whose first object has the class `label`.

    Later objects are drawn over earlier ones. If there is a third object, it is marked as difficult.
    """
    pixels = generate_picture(number, number) // 4
    full_height, full_width, _ = pixels.shape
    mask = np.zeros((full_height, full_width), dtype=np.uint8)
    boxes = []
    for place in range(1 + number % 3):
        u = np.frombuffer(hashlib.sha256(f"{label}/{number}/{place}".encode()).digest(), dtype=">u4") / 2**32
        kind = label if place == 0 else int(u[0] * classes)
        height = int(full_height * (0.25 + 0.35 * u[1]))
        width = int(full_width * (0.25 + 0.35 * u[2]))
        top = int((full_height - height) * u[3])
        left = int((full_width - width) * u[4])
        y, x = np.mgrid[:height, :width]
        inside = ((2 * y + 1) / height - 1) ** 2 + ((2 * x + 1) / width - 1) ** 2 <= 1
        window = (slice(top, top + height), slice(left, left + width))
        pixels[window][inside] = generate_picture(kind, 3 * number + place)[:height, :width][inside]
        mask[window][inside] = kind + 1
        boxes.append((left, top, left + width, top + height, kind, int(place == 2)))
    return GeneratedScene(pixels, boxes, mask)


def write_voc2007(target: Path, facts: DatasetFacts) -> None:
    """Write generated pictures with the layout of VOC 2007, with classes and boxes."""
    root = target / VOC2007_FOLDER
    lists: dict[str, str] = defaultdict(str)
    for count, (label, number, split) in enumerate(synthetic_samples(facts), start=1):
        image = f"{count:06d}"
        scene = generate_scene(label, number, facts.classes)
        write_file(root / f"JPEGImages/{image}.jpg", encode_jpeg(scene.pixels))
        write_file(root / f"Annotations/{image}.xml", _annotation_xml(scene))
        lists[OFFICIAL_SPLITS[split]] += f"{image}\n"
        for kind in range(facts.classes):
            lists[f"{CLASSES[kind]}_{OFFICIAL_SPLITS[split]}"] += f"{image} {_class_flag(scene, kind):2d}\n"
    for name, lines in lists.items():
        write_file(root / f"ImageSets/Main/{name}.txt", lines)


def write_voc2012(target: Path, facts: DatasetFacts) -> None:
    """Write generated pictures with the layouts of VOC 2012 and the SBD.

    As in the real datasets, some images are in both VOC 2012 and the SBD.
    """
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only for synthetic data

    root = target / VOC2012_FOLDER
    sbd = target / SBD_FOLDER
    lists: dict[Path, str] = defaultdict(str)
    (sbd / "cls").mkdir(parents=True)
    kinds = facts.classes - 1  # class 0 is the background
    for count, (label, number, split) in enumerate(synthetic_samples(facts), start=1):
        image = f"2008_{count:06d}"
        scene = generate_scene(label % kinds, number, kinds)
        content = encode_jpeg(scene.pixels)
        write_file(root / f"JPEGImages/{image}.jpg", content)
        is_official = split == "test" or count % 2 == 0
        if is_official:
            write_file(root / f"SegmentationClass/{image}.png", _encode_palette_png(_add_void_borders(scene.mask)))
            part = "val" if split == "test" else "train"
            lists[root / f"ImageSets/Segmentation/{part}.txt"] += f"{image}\n"
        if not is_official or count % 10 == 0:
            write_file(sbd / f"img/{image}.jpg", content)
            savemat(sbd / f"cls/{image}.mat", {"GTcls": {"Segmentation": scene.mask}})
            part = "val" if count % 3 == 0 else "train"
            lists[sbd / f"{part}.txt"] += f"{image}\n"
    for path, lines in lists.items():
        write_file(path, lines)


def _class_flag(scene: GeneratedScene, kind: int) -> int:
    difficult = [box[5] for box in scene.boxes if box[4] == kind]
    if not difficult:
        return ABSENT
    return DIFFICULT if all(difficult) else PRESENT


def _annotation_xml(scene: GeneratedScene) -> str:
    """Return the annotation file of an image, in which pixels are numbered from 1."""
    height, width = scene.mask.shape
    lines = [f"<size><width>{width}</width><height>{height}</height><depth>3</depth></size>"]
    for left, top, right, bottom, kind, difficult in scene.boxes:
        corners = f"<xmin>{left + 1}</xmin><ymin>{top + 1}</ymin><xmax>{right}</xmax><ymax>{bottom}</ymax>"
        marks = f"<name>{CLASSES[kind]}</name><difficult>{difficult}</difficult>"
        lines.append(f"<object>{marks}<bndbox>{corners}</bndbox></object>")
    return "\n".join(["<annotation>", *lines, "</annotation>"]) + "\n"


def _add_void_borders(mask: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Mark the border of every object as void, as in the official masks."""
    border = np.zeros(mask.shape, dtype=bool)
    border[1:] |= mask[1:] != mask[:-1]
    border[:, 1:] |= mask[:, 1:] != mask[:, :-1]
    return np.where(border, VOID, mask).astype(np.uint8)


def _encode_palette_png(mask: NDArray[np.uint8]) -> bytes:
    """Encode a mask as a PNG file with a colour palette, as in the official masks."""
    image = Image.fromarray(mask)
    image.putpalette(hashlib.shake_256(b"palette").digest(3 * 256))
    out = io.BytesIO()
    image.save(out, format="PNG")
    return out.getvalue()
