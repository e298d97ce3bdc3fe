"""Read SUN397 (Xiao et al., 2010): 397 kinds of scenes, with the first of the ten official sets of splits.

The first set of splits has 50 training and 50 test images of each kind of scene. Only 39700 of the 108754 images in the
archive are used.
"""

from __future__ import annotations

from pathlib import Path

from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, joined
from harness.data.raw_files.synthetic import jpeg, picture, put, samples
from harness.data.storage.source import Source
from harness.data.storage.splits import hold_out_balanced
from harness.specs.datasets import Facts

TITLE = "SUN397"
LAYOUT = "SUN397/<letter>/<scene>/*.jpg and Partitions/, or SUN397.tar.gz and Partitions.zip"
WHERE = "the SUN397 page of Princeton (https://vision.princeton.edu/projects/2010/SUN/: SUN397.tar.gz, Partitions.zip)"
CLASSES = (  # the classes that `write_stand_in` generates
    "/a/abbey",
    "/a/airplane_cabin",
    "/a/apartment_building/outdoor",
    "/b/badminton_court/indoor",
    "/y/youth_hostel",
)


def read(source: Path, facts: Facts) -> Source:
    """Return the first official set of splits, with some training images of each class held out for validation."""
    folder = Folder(located(source, "SUN397", ("SUN397.tar.gz",), WHERE), facts, WHERE)
    classes = folder.class_list("ClassName.txt")
    lists = folder
    # some users unpack the lists of images into the folder of the images
    if not (folder.root / "Training_01.txt").is_file():
        lists = Folder(located(source, "Partitions", ("Partitions.zip",), WHERE), facts, WHERE)
    listing = joined(
        {
            "train": lists.listed("Training_01.txt", classes, _image),
            "test": lists.listed("Testing_01.txt", classes, _image),
        }
    )
    per_class = facts.valid_images // facts.classes
    train, valid = hold_out_balanced(listing.names, listing.labels, listing.splits["train"], per_class, "sun397")
    return folder.source(listing, classes, {"train": train, "valid": valid, "test": listing.splits["test"]})


def write_stand_in(target: Path, facts: Facts) -> None:
    """Write a small generated dataset with the layout of the real one; one image of each class belongs to no split."""
    root = target / "SUN397"
    lists: dict[str, list[str]] = {"Training_01.txt": [], "Testing_01.txt": []}
    for label, number, split in samples(facts):
        image = f"{CLASSES[label]}/sun_{number:04d}{label}.jpg"
        put(root / image[1:], jpeg(picture(label, number)))
        lists["Testing_01.txt" if split == "test" else "Training_01.txt"].append(image)
    for label, name in enumerate(CLASSES):
        put(root / f"{name[1:]}/sun_unlisted.jpg", jpeg(picture(label, 1000)))
    put(root / "ClassName.txt", "\n".join(CLASSES) + "\n")
    for file, images in lists.items():
        put(target / "Partitions" / file, "\n".join(images) + "\n")


def _image(line: str) -> tuple[str, str]:
    label, _ = line.rsplit("/", 1)
    return line[1:], label
