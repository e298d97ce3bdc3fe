"""Read PASCAL VOC 2007 (Everingham et al.) for classification: each image has a flag for each of 20 classes."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from harness.data.raw_files.folders import DatasetFolder
from harness.data.raw_files.voc import (
    CLASSES,
    OFFICIAL_SPLITS,
    VOC_WHERE,
    open_voc2007,
    read_image_ids,
    write_voc2007,
)
from harness.data.storage.source import SourceDataset
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, encode_labels
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=20,
    train_images=2_501,
    valid_images=2_510,
    test_images=4_952,
    split_id="official",
    record="labels",
    metric="map11",
)
TITLE = "VOC 2007"
LAYOUT = "VOCdevkit/VOC2007, or VOCtrainval_06-Nov-2007.tar and VOCtest_06-Nov-2007.tar"
WHERE = VOC_WHERE
# the files of VOC have left the host that torchvision 0.26 names
OWNER_FILES = {
    "https://thor.robots.ox.ac.uk/pascal/VOC/voc2007/VOCtrainval_06-Nov-2007.tar": "c52e279531787c972589f7e41ab4ae64",
    "https://thor.robots.ox.ac.uk/pascal/VOC/voc2007/VOCtest_06-Nov-2007.tar": "b6e924de25625d8de591ea690078ad9f",
}
FLAGS = {"1": PRESENT, "0": DIFFICULT, "-1": ABSENT}


def read(source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return VOC 2007 with its three official splits; each image is labelled with all classes that it shows."""
    folder, listing = open_voc2007(source, facts)
    classes = CLASSES[: facts.classes]
    flags = np.concatenate([_read_flags(folder, split, classes) for split in OFFICIAL_SPLITS.values()])
    dataset = folder.to_source_dataset(listing, classes, listing.splits)
    return replace(dataset, target=lambda number: encode_labels(flags[number]))


write_synthetic = write_voc2007


def _read_flags(folder: DatasetFolder, split: str, classes: Sequence[str]) -> NDArray[np.int8]:
    """Return which classes each image of a split shows, read from the official lists, one for each class."""
    images = read_image_ids(folder, f"ImageSets/Main/{split}.txt")
    columns = []
    for name in classes:
        file = f"ImageSets/Main/{name}_{split}.txt"
        flags = {}
        for place, line in folder.read_lines(file):
            image, _, flag = line.partition(" ")
            if flag.strip() not in FLAGS:
                raise folder.error(f"{folder.locate(file)}, line {place}: {line!r} is not an image name and 1, 0 or -1")
            flags[image] = FLAGS[flag.strip()]
        absent = [image for image in images if image not in flags]
        if absent:
            raise folder.error(f"{folder.locate(file)} lacks {len(absent)} images of the split, such as {absent[0]}")
        columns.append([flags[image] for image in images])
    return np.array(columns, dtype=np.int8).T
