"""Read Oxford-IIIT Pets (Parkhi et al., 2012): 37 breeds of cats and dogs.

Some of the original .jpg files contain a PNG or GIF image. The format of an image is therefore recognised by the
content of the file, not by its name.
"""

from pathlib import Path

from harness.data.raw_files.folders import DatasetFolder, dataset_root, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, encode_png, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=37, train_images=2_940, valid_images=740, test_images=3_669, split_id="balanced-20", metric="mean_per_class"
)
TITLE = "Oxford-IIIT Pets"
LAYOUT = "images/*.jpg and annotations/, or images.tar.gz and annotations.tar.gz"
WHERE = "the Pets page of Oxford (https://www.robots.ox.ac.uk/~vgg/data/pets/)"
OWNER_FILES = {
    "https://www.robots.ox.ac.uk/~vgg/data/pets/data/images.tar.gz": "5c4f3ee8e5d25df40f4fd59a7f44e54c",
    "https://www.robots.ox.ac.uk/~vgg/data/pets/data/annotations.tar.gz": "95a8c909bbe2e81eed6a22bccdf3f68f",
}
HUB_COPY = ("mteb/OxfordPets", "557b480fae8d69247be74d9503b378a09425096f")
# the classes that `write_synthetic` generates
SYNTHETIC_BREEDS = ("Abyssinian", "american_bulldog", "Egyptian_Mau", "Russian_Blue", "yorkshire_terrier")
CAT_BREEDS = ("Abyssinian", "Egyptian_Mau", "Russian_Blue")


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    folder = DatasetFolder(dataset_root(source, "oxford-iiit-pet"), facts, WHERE)
    for part in ("images", "annotations"):
        folder = folder.with_unpacked(part, f"{part}.tar.gz")
    numbers = [str(number) for number in range(1, facts.classes + 1)]
    files = {"train": "annotations/trainval.txt", "test": "annotations/test.txt"}
    listing = folder.read_split_lists(files, numbers, _parse_line)
    breeds = {label: _breed(name) for name, label in zip(listing.names, listing.labels.tolist(), strict=True)}
    splits = hold_out_valid(listing, facts, "pets")
    return folder.to_source_dataset(listing, tuple(breeds[label] for label in sorted(breeds)), splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset, in which the first image of each class is a PNG file whose name ends in .jpg."""
    root = target / "oxford-iiit-pet"
    lists: dict[str, list[str]] = {"trainval": [], "test": []}
    for label, number, split in synthetic_samples(facts):
        image = f"{SYNTHETIC_BREEDS[label]}_{number + 1}"
        pixels = generate_picture(label, number)
        write_file(root / f"images/{image}.jpg", encode_jpeg(pixels) if number else encode_png(pixels))
        species = 1 if SYNTHETIC_BREEDS[label] in CAT_BREEDS else 2
        lists["test" if split == "test" else "trainval"].append(f"{image} {label + 1} {species} 1")
    for part, images in lists.items():
        write_file(root / f"annotations/{part}.txt", "\n".join(images) + "\n")


def _parse_line(line: str) -> tuple[str, str]:
    image, label, _, _ = line.split()
    return f"images/{image}.jpg", label


def _breed(name: str) -> str:
    """Return the breed from an image's path: american_bulldog for `images/american_bulldog_10.jpg`."""
    return name.removeprefix("images/").rsplit("_", 1)[0]
