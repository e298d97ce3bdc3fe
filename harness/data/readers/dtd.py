"""Read Describable Textures (Cimpoi et al., 2014): 47 classes, with the first of the ten official sets of splits."""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, dataset_root
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=47, train_images=1_880, valid_images=1_880, test_images=1_880, split_id="partition-1")
TITLE = "Describable Textures"
LAYOUT = "dtd/images/<class>/*.jpg and dtd/labels, or dtd-r1.0.1.tar.gz"
WHERE = "the DTD page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/dtd/)"
OWNER_FILES = {
    "https://www.robots.ox.ac.uk/~vgg/data/dtd/download/dtd-r1.0.1.tar.gz": "fff73e5086ae6bdbea199a49dfb8a4c1"
}
HUB_COPY = ("mteb/dtd", "96726183040de9e64a590d08eaac8de940dfcbdf")
# the classes that `write_synthetic` generates
SYNTHETIC_CLASS_NAMES = ("banded", "blotchy", "braided", "bubbly", "zigzagged")
SPLIT_FILES = {"train": "labels/train1.txt", "valid": "labels/val1.txt", "test": "labels/test1.txt"}


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the images, with the first of the official sets of splits."""
    root = dataset_root(find_or_unpack(source, "dtd", "dtd-r1.0.1.tar.gz", WHERE), "dtd")
    folder = DatasetFolder(root, facts, WHERE)
    classes = folder.list_class_folders("images")
    listing = folder.read_split_lists(SPLIT_FILES, classes, _parse_line)
    return folder.to_source_dataset(listing, classes, listing.splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "dtd"
    lists: dict[str, list[str]] = {split: [] for split in SPLIT_FILES}
    for label, number, split in synthetic_samples(facts):
        image = f"{SYNTHETIC_CLASS_NAMES[label]}/{SYNTHETIC_CLASS_NAMES[label]}_{number:04d}.jpg"
        write_file(root / "images" / image, encode_jpeg(generate_picture(label, number)))
        lists[split].append(image)
    for split, file in SPLIT_FILES.items():
        write_file(root / file, "\n".join(lists[split]) + "\n")


def _parse_line(line: str) -> tuple[str, str]:
    label, _ = line.split("/")
    return f"images/{line}", label
