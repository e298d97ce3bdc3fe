"""Read Imagenette (version 2): ten classes of ImageNet that are easy to distinguish, with 13394 images.

There are 9469 training images. The 3925 official validation images are used for testing. This is the variant whose
shorter side has 160 pixels, as in lightly's benchmark. The larger variants have the same file names, so run keys
could not tell them apart; they can be prepared as custom datasets.
"""

from pathlib import Path

from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, concatenate_splits, hold_out_valid
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture, synthetic_samples, write_file
from harness.data.readers.imagenet import SYNTHETIC_WNIDS, list_class_images
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(classes=10, train_images=8_469, valid_images=1_000, test_images=3_925, split_id="balanced-100")
TITLE = "Imagenette"
LAYOUT = "imagenette2-160/train/<synset>/*.JPEG and imagenette2-160/val/<synset>/*.JPEG"
WHERE = "fast.ai's Imagenette page (https://github.com/fastai/imagenette)"
OWNER_FILES = {"https://s3.amazonaws.com/fast-ai-imageclas/imagenette2-160.tgz": "e793b78cc4c9e9a4ccc0c1155377a412"}
SMALL_VARIANT = "imagenette2-160"


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the official splits; the same number of training images from each class is held out for validation."""
    folder = DatasetFolder(find_or_unpack(source, SMALL_VARIANT, f"{SMALL_VARIANT}.tgz", WHERE), facts, WHERE)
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
        write_file(target / f"{SMALL_VARIANT}/{part}/{wnid}/{wnid}_{number}.JPEG", content)
