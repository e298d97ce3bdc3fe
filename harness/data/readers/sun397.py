"""Read SUN397 (Xiao et al., 2010): 397 kinds of scenes, with the first of the ten official sets of splits.

The first set of splits has 50 training and 50 test images of each kind of scene. Only 39700 of the 108754 images in the
archive are used.
"""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=397, train_images=15_880, valid_images=3_970, test_images=19_850, split_id="partition-01-balanced-10"
)
TITLE = "SUN397"
LAYOUT = "SUN397/<letter>/<scene>/*.jpg and Partitions/, or SUN397.tar.gz and Partitions.zip"
WHERE = "the SUN397 page of Princeton (https://vision.princeton.edu/projects/2010/SUN/: SUN397.tar.gz, Partitions.zip)"
HUB_COPY = ("tanganke/sun397", "9c4afd6174afa3974f209a0ef099dbbe244dfd27")  # MTEB's has other counts
SYNTHETIC_CLASS_NAMES = (  # the classes that `write_synthetic` generates
    "/a/abbey",
    "/a/airplane_cabin",
    "/a/apartment_building/outdoor",
    "/b/badminton_court/indoor",
    "/y/youth_hostel",
)


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the first official set of splits, with some training images of each class held out for validation."""
    folder = DatasetFolder(find_or_unpack(source, "SUN397", "SUN397.tar.gz", WHERE), facts, WHERE)
    classes = folder.read_class_list("ClassName.txt")
    lists = folder
    # some users unpack the lists of images into the folder of the images
    if not (folder.root / "Training_01.txt").is_file():
        lists = DatasetFolder(find_or_unpack(source, "Partitions", "Partitions.zip", WHERE), facts, WHERE)
    listing = lists.read_split_lists({"train": "Training_01.txt", "test": "Testing_01.txt"}, classes, _parse_line)
    splits = hold_out_valid(listing, facts, "sun397")
    return folder.to_source_dataset(listing, classes, splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the layout of the real one; one image of each class belongs to no split."""
    root = target / "SUN397"
    lists: dict[str, list[str]] = {"Training_01.txt": [], "Testing_01.txt": []}
    for label, number, split in synthetic_samples(facts):
        image = f"{SYNTHETIC_CLASS_NAMES[label]}/sun_{number:04d}{label}.jpg"
        write_file(root / image[1:], encode_jpeg(generate_picture(label, number)))
        lists["Testing_01.txt" if split == "test" else "Training_01.txt"].append(image)
    for label, name in enumerate(SYNTHETIC_CLASS_NAMES):
        write_file(root / f"{name[1:]}/sun_unlisted.jpg", encode_jpeg(generate_picture(label, 1000)))
    write_file(root / "ClassName.txt", "\n".join(SYNTHETIC_CLASS_NAMES) + "\n")
    for file, images in lists.items():
        write_file(target / "Partitions" / file, "\n".join(images) + "\n")


def _parse_line(line: str) -> tuple[str, str]:
    label, _ = line.rsplit("/", 1)
    return line[1:], label
