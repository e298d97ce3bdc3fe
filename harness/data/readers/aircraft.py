"""Read FGVC-Aircraft (Maji et al., 2013): 100 aircraft variants, with the official train, valid and test splits.

The banner of 20 pixels at the bottom of each photograph, which names its author, is not removed.
"""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=100, train_images=3_334, valid_images=3_333, test_images=3_333, split_id="official", metric="mean_per_class"
)
TITLE = "FGVC-Aircraft"
LAYOUT = "fgvc-aircraft-2013b/data with images/ and the lists of variants, or fgvc-aircraft-2013b.tar.gz"
WHERE = "the FGVC-Aircraft page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/fgvc-aircraft/)"
_SERVER = "https://www.robots.ox.ac.uk/~vgg/data/fgvc-aircraft"
# torchvision has no checksum for this file; this one comes from torchvision for R
OWNER_FILES = {f"{_SERVER}/archives/fgvc-aircraft-2013b.tar.gz": "d4acdd33327262359767eeaa97a4f732"}
# the classes that `write_synthetic` generates
SYNTHETIC_CLASS_NAMES = ("707-320", "A300B4", "BAE 146-200", "F/A-18", "Yak-42")
SPLIT_FILES = {
    "train": "images_variant_train.txt",
    "valid": "images_variant_val.txt",
    "test": "images_variant_test.txt",
}


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official images and splits, labelled by variant."""
    root = find_or_unpack(source, "fgvc-aircraft-2013b", "fgvc-aircraft-2013b.tar.gz", WHERE)
    folder = DatasetFolder(root / "data", facts, WHERE)
    classes = folder.read_class_list("variants.txt")
    listing = folder.read_split_lists(SPLIT_FILES, classes, _parse_line)
    return folder.to_source_dataset(listing, classes, listing.splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "fgvc-aircraft-2013b/data"
    lists: dict[str, list[str]] = {split: [] for split in SPLIT_FILES}
    for label, number, split in synthetic_samples(facts):
        image = f"{1000 * (label + 1) + number:07d}"
        write_file(root / f"images/{image}.jpg", encode_jpeg(generate_picture(label, number)))
        lists[split].append(f"{image} {SYNTHETIC_CLASS_NAMES[label]}")
    write_file(root / "variants.txt", "\n".join(SYNTHETIC_CLASS_NAMES) + "\n")
    for split, images in lists.items():
        write_file(root / SPLIT_FILES[split], "\n".join(images) + "\n")


def _parse_line(line: str) -> tuple[str, str]:
    image, label = line.split(" ", 1)
    return f"images/{image}.jpg", label
