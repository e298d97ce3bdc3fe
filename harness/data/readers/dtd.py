"""Read Describable Textures (Cimpoi et al., 2014): 47 classes, with the first of the ten official sets of splits."""

from __future__ import annotations

from pathlib import Path

from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, home, joined
from harness.data.raw_files.synthetic import jpeg, picture, put, samples
from harness.data.storage.source import Source
from harness.specs.datasets import Facts

TITLE = "Describable Textures"
LAYOUT = "dtd/images/<class>/*.jpg and dtd/labels, or dtd-r1.0.1.tar.gz"
WHERE = "the DTD page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/dtd/)"
CLASSES = ("banded", "blotchy", "braided", "bubbly", "zigzagged")  # the classes that `write_stand_in` generates
LISTS = {"train": "labels/train1.txt", "valid": "labels/val1.txt", "test": "labels/test1.txt"}


def read(source: Path, facts: Facts) -> Source:
    """Return the images, with the first of the official sets of splits."""
    root = home(located(source, "dtd", ("dtd-r1.0.1.tar.gz",), WHERE), "dtd")
    folder = Folder(root, facts, WHERE)
    classes = folder.class_folders("images")
    listing = joined({split: folder.listed(file, classes, _image) for split, file in LISTS.items()})
    return folder.source(listing, classes, listing.splits)


def write_stand_in(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "dtd"
    lists: dict[str, list[str]] = {split: [] for split in LISTS}
    for label, number, split in samples(facts):
        image = f"{CLASSES[label]}/{CLASSES[label]}_{number:04d}.jpg"
        put(root / "images" / image, jpeg(picture(label, number)))
        lists[split].append(image)
    for split, file in LISTS.items():
        put(root / file, "\n".join(lists[split]) + "\n")


def _image(line: str) -> tuple[str, str]:
    label, _ = line.split("/")
    return f"images/{line}", label
