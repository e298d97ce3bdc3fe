"""Read Caltech-101 (Fei-Fei et al., 2004): 9144 images of 101 object categories and a background class.

There are no official splits. As in the paper, 25 images of every class are used for training, 5 for validation, and the
rest for testing.
"""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, dataset_root
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.data.storage.splits import hold_out_balanced
from harness.specs.datasets import DatasetFacts

# the paper's Table 10 states 101 classes, but counts the images of the background too
FACTS = DatasetFacts(
    classes=102,
    train_images=2_550,
    valid_images=510,
    test_images=6_084,
    split_id="random-25-and-5-a-class",
    metric="mean_per_class",
)
TITLE = "Caltech-101"
LAYOUT = "101_ObjectCategories/<class>/*.jpg, 101_ObjectCategories.tar.gz or caltech-101.zip"
WHERE = "CaltechDATA (https://data.caltech.edu/records/mzrjq-6wc02: caltech-101.zip)"
OWNER_FILES = {"https://data.caltech.edu/records/mzrjq-6wc02/files/caltech-101.zip": "3138e1922a9193bfa496528edbbc45d0"}
HUB_COPY = ("mteb/Caltech101", "011e51e5fb01f0c820824734edb7a539ab8e6650")
# the classes that `write_synthetic` generates
SYNTHETIC_CLASS_NAMES = ("BACKGROUND_Google", "Faces_easy", "accordion", "airplanes", "yin_yang")


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return all images.

    The hash of an image's name decides whether the image is used for training, validation or testing.
    """
    folder = DatasetFolder(_find_images(source), facts, WHERE)
    classes = folder.list_class_folders()
    rows = []
    for label, name in enumerate(classes):
        rows += [(f"{name}/{file.name}", label) for file in sorted((folder.root / name).glob("image_*.jpg"))]
    listing = concatenate_splits({"all": rows})
    names, labels = listing.names, listing.labels
    train_each = facts.train_images // facts.classes
    valid_each = facts.valid_images // facts.classes
    test, drawn = hold_out_balanced(names, labels, listing.splits["all"], train_each + valid_each, "caltech101")
    train, valid = hold_out_balanced(names, labels, drawn, valid_each, "caltech101")
    return folder.to_source_dataset(listing, classes, {"train": train, "valid": valid, "test": test})


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the same folders and file formats as the real one."""
    for label, number, _ in synthetic_samples(facts):
        write_file(
            target / f"101_ObjectCategories/{SYNTHETIC_CLASS_NAMES[label]}/image_{number + 1:04d}.jpg",
            encode_jpeg(generate_picture(label, number)),
        )


def _find_images(source: Path) -> Path:
    """Return the folder of images, after unpacking caltech-101.zip or 101_ObjectCategories.tar.gz if necessary."""
    outer = dataset_root(dataset_root(source, "caltech101"), "caltech-101")
    if (outer / "caltech-101.zip").is_file() and not (outer / "101_ObjectCategories").is_dir():
        outer = find_or_unpack(outer, "caltech-101", "caltech-101.zip", WHERE)
    return find_or_unpack(outer, "101_ObjectCategories", "101_ObjectCategories.tar.gz", WHERE)
