"""Read Food-101 (Bossard et al., 2014): 750 training and 250 test photographs of each of 101 dishes."""

import json
from collections import defaultdict
from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=101, train_images=68_175, valid_images=7_575, test_images=25_250, split_id="balanced-75")
TITLE = "Food-101"
LAYOUT = "food-101/images/<class>/*.jpg and food-101/meta, or food-101.tar.gz"
WHERE = "the Food-101 page of ETH Zurich (https://data.vision.ee.ethz.ch/cvl/datasets_extra/food-101/)"
OWNER_FILES = {"http://data.vision.ee.ethz.ch/cvl/food-101.tar.gz": "85eeb15f3717b99a5da872d97d918f87"}
HUB_COPY = ("mteb/food101", "7cca05bfde8fdad4a9b39ed14a881c800cc1dca2")
# the classes that `write_synthetic` generates
SYNTHETIC_CLASS_NAMES = ("apple_pie", "baby_back_ribs", "baklava", "beef_carpaccio", "beef_tartare")


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    folder = DatasetFolder(find_or_unpack(source, "food-101", "food-101.tar.gz", WHERE), facts, WHERE)
    classes = folder.list_class_folders("images")
    listing = folder.read_split_lists({"train": "meta/train.txt", "test": "meta/test.txt"}, classes, _parse_line)
    splits = hold_out_valid(listing, facts, "food101")
    return folder.to_source_dataset(listing, classes, splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    root = target / "food-101"
    images: dict[str, dict[str, list[str]]] = {"train": defaultdict(list), "test": defaultdict(list)}
    for label, number, split in synthetic_samples(facts):
        image = f"{SYNTHETIC_CLASS_NAMES[label]}/{1000 * number + 39}"
        write_file(root / f"images/{image}.jpg", encode_jpeg(generate_picture(label, number)))
        part = "test" if split == "test" else "train"
        images[part][SYNTHETIC_CLASS_NAMES[label]].append(image)
    write_file(root / "meta/classes.txt", "\n".join(SYNTHETIC_CLASS_NAMES) + "\n")
    for split, by_class in images.items():
        write_file(root / f"meta/{split}.json", json.dumps(by_class))
        write_file(root / f"meta/{split}.txt", "".join(f"{image}\n" for each in by_class.values() for image in each))


def _parse_line(line: str) -> tuple[str, str]:
    label, image = line.split("/")
    return f"images/{label}/{image}.jpg", label
