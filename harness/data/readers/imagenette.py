"""Read Imagenette (version 2): ten classes of ImageNet that are easy to distinguish, with 13394 images.

There are 9469 training images. The 3925 official validation images are used for testing. The variants in which the
shorter side has 320 or 160 pixels have the same file names, and therefore the same splits.
"""

from __future__ import annotations

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.readers.imagenet import SYNTHETIC_WNIDS, list_class_images
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=10, train_images=8_469, valid_images=1_000, test_images=3_925, split_id="balanced-100")
TITLE = "Imagenette"
LAYOUT = "imagenette2/train/<synset>/*.JPEG and imagenette2/val/<synset>/*.JPEG"
WHERE = "fast.ai's Imagenette page (https://github.com/fastai/imagenette)"
OWNER_FILES = {"https://s3.amazonaws.com/fast-ai-imageclas/imagenette2.tgz": "fe2fc210e6bb7c5664d602c3cd71e612"}
FOLDER_NAMES = ("imagenette2", "imagenette2-320", "imagenette2-160")


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    name = _find_variant(source)
    folder = DatasetFolder(find_or_unpack(source, name, f"{name}.tgz", WHERE), facts, WHERE)
    classes = folder.list_class_folders("train")
    listing = concatenate_splits(
        {"train": list_class_images(folder, "train", classes), "test": list_class_images(folder, "val", classes)}
    )
    splits = hold_out_valid(listing, facts, "imagenette")
    return folder.to_source_dataset(listing, classes, splits)


def write_synthetic(target: Path, facts: DatasetFacts) -> None:
    """Write a small generated dataset with the layout of the real one.

    All files are named as in ImageNet's train split.
    """
    for label, number, split in synthetic_samples(facts):
        part = "val" if split == "test" else "train"
        wnid = SYNTHETIC_WNIDS[label]
        content = encode_jpeg(generate_picture(label, number))
        write_file(target / f"imagenette2/{part}/{wnid}/{wnid}_{number}.JPEG", content)


def _find_variant(source: Path) -> str:
    """Return the name of the folder with the largest images that `source` has, or is."""
    for name in FOLDER_NAMES:
        if (source / name).is_dir() or (source / f"{name}.tgz").is_file():
            return name
    return source.name if source.name in FOLDER_NAMES else FOLDER_NAMES[0]
