"""Generate stand-ins for PASCAL VOC, whose images show one to three ellipses with a texture on a dark background."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, stand_in_samples, write_file
from harness.data.storage.targets import (
    ABSENT,
    DIFFICULT,
    PRESENT,
    VOID,
)
from harness.specs.datasets import DatasetFacts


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
        height, width = int(full_height * (0.25 + 0.35 * u[1])), int(full_width * (0.25 + 0.35 * u[2]))
        top, left = int((full_height - height) * u[3]), int((full_width - width) * u[4])
        y, x = np.mgrid[:height, :width]
        inside = ((2 * y + 1) / height - 1) ** 2 + ((2 * x + 1) / width - 1) ** 2 <= 1
        window = (slice(top, top + height), slice(left, left + width))
        pixels[window][inside] = generate_picture(kind, 3 * number + place)[:height, :width][inside]
        mask[window][inside] = kind + 1
        boxes.append((left, top, left + width, top + height, kind, int(place == 2)))
    return GeneratedScene(pixels, boxes, mask)


def write_voc2007(root: Path, facts: DatasetFacts, classes: Sequence[str], official_splits: Mapping[str, str]) -> None:
    """Write generated pictures with the layout of VOC 2007; `official_splits` maps our name of each split to VOC's."""
    lists: dict[str, str] = {}
    for count, (label, number, split) in enumerate(stand_in_samples(facts), start=1):
        image, scene = f"{count:06d}", generate_scene(label, number, facts.classes)
        write_file(root / f"JPEGImages/{image}.jpg", encode_jpeg(scene.pixels))
        write_file(root / f"Annotations/{image}.xml", _annotation_xml(scene, classes))
        lists[official_splits[split]] = lists.get(official_splits[split], "") + f"{image}\n"
        for kind in range(facts.classes):
            difficult = [box[5] for box in scene.boxes if box[4] == kind]
            flag = (DIFFICULT if all(difficult) else PRESENT) if difficult else ABSENT
            name = f"{classes[kind]}_{official_splits[split]}"
            lists[name] = lists.get(name, "") + f"{image} {flag:2d}\n"
    for name, lines in lists.items():
        write_file(root / f"ImageSets/Main/{name}.txt", lines)


def write_voc2012(root: Path, sbd: Path, facts: DatasetFacts) -> None:
    """Write generated pictures with the layouts of VOC 2012 and the SBD.

    As in the real datasets, some images are in both VOC 2012 and the SBD.
    """
    from scipy.io import savemat  # noqa: PLC0415 - slow to import, and only stand-ins need it

    lists: dict[Path, str] = {}
    (sbd / "cls").mkdir(parents=True)
    kinds = facts.classes - 1  # class 0 is the background
    for count, (label, number, split) in enumerate(stand_in_samples(facts), start=1):
        image, scene = f"2008_{count:06d}", generate_scene(label % kinds, number, kinds)
        content = encode_jpeg(scene.pixels)
        write_file(root / f"JPEGImages/{image}.jpg", content)
        official, shared = split == "test" or count % 2 == 0, count % 10 == 0
        listed = []
        if official:
            write_file(root / f"SegmentationClass/{image}.png", _encode_palette_png(_add_void_borders(scene.mask)))
            listed.append(root / f"ImageSets/Segmentation/{'val' if split == 'test' else 'train'}.txt")
        if shared or not official:
            write_file(sbd / f"img/{image}.jpg", content)
            savemat(sbd / f"cls/{image}.mat", {"GTcls": {"Segmentation": scene.mask}})
            listed.append(sbd / ("val.txt" if count % 3 == 0 else "train.txt"))
        for path in listed:
            lists[path] = lists.get(path, "") + f"{image}\n"
    for path, lines in lists.items():
        write_file(path, lines)


def _annotation_xml(scene: GeneratedScene, classes: Sequence[str]) -> str:
    """Return the annotation file of an image, in which pixels are numbered from 1."""
    height, width = scene.mask.shape
    lines = [f"<size><width>{width}</width><height>{height}</height><depth>3</depth></size>"]
    for left, top, right, bottom, kind, difficult in scene.boxes:
        corners = f"<xmin>{left + 1}</xmin><ymin>{top + 1}</ymin><xmax>{right}</xmax><ymax>{bottom}</ymax>"
        marks = f"<name>{classes[kind]}</name><difficult>{difficult}</difficult>"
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
    image, out = Image.fromarray(mask), io.BytesIO()
    image.putpalette(hashlib.shake_256(b"palette").digest(3 * 256))
    image.save(out, format="PNG")
    return out.getvalue()
