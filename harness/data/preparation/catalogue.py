"""List the public datasets that can be prepared from their owners' files, each with its reader."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from harness.data.readers import (
    aircraft,
    birdsnap,
    caltech101,
    cars,
    cifar10,
    cifar100,
    dtd,
    flowers,
    food101,
    imagenet,
    imagenet100,
    imagenette,
    nyu_depth,
    nyu_depth_labelled,
    pets,
    places365,
    places365_small,
    sun397,
    voc2007,
    voc2007_boxes,
    voc2012,
)
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DATASETS, DatasetFacts


class DatasetReader(Protocol):
    """The names that the module of a public dataset defines.

    Attributes:
        TITLE: the name of the dataset in the literature.
        LAYOUT: the files that the folder with the original dataset must contain.
        WHERE: where to get these files.

    """

    TITLE: str
    LAYOUT: str
    WHERE: str

    def read(self, source: Path, facts: DatasetFacts) -> SourceDataset:
        """Read the dataset from the original files in the folder `source`."""

    def write_stand_in(self, target: Path, facts: DatasetFacts) -> None:
        """Write a small generated dataset with the same layout as the real one to the folder `target`."""


# The digits and custom images are not listed, because they are not read from the files of a dataset's owner.
READERS: dict[str, DatasetReader] = {
    "imagenet": imagenet,
    "food101": food101,
    "cifar10": cifar10,
    "cifar100": cifar100,
    "birdsnap": birdsnap,
    "sun397": sun397,
    "cars": cars,
    "aircraft": aircraft,
    "voc2007": voc2007,
    "voc2007-boxes": voc2007_boxes,
    "voc2012": voc2012,
    "dtd": dtd,
    "pets": pets,
    "caltech101": caltech101,
    "flowers": flowers,
    "places365": places365,
    "places365-small": places365_small,
    "nyu-depth": nyu_depth,
    "nyu-depth-labelled": nyu_depth_labelled,
    "imagenette": imagenette,
    "imagenet100": imagenet100,
}
# For these datasets, class-balanced subsets of the training images are selected, with the percentages of the paper's
# Figures 4 and 5.
SUBSET_PERCENTS = (1, 2, 5, 10, 20, 50)
DATASETS_WITH_SUBSETS = ("digits", "imagenet", "cifar10", "imagenette", "imagenet100")


def original_name(name: str) -> str:
    """Return the name of the public dataset of which `name` is a stand-in or a copy with smaller images, or itself."""
    return max((real for real in ("digits", *READERS) if name == real or name.startswith(f"{real}-")), key=len)


def find_reader(name: str) -> DatasetReader:
    """Return the reader of a public dataset, which also reads its stand-in and its copies with smaller images."""
    return READERS[original_name(name)]


def subset_percents(name: str) -> tuple[int, ...]:
    """Return the sizes of a dataset's class-balanced subsets, in percent of its training images."""
    if DATASETS[name].is_custom:
        return SUBSET_PERCENTS if DATASETS[name].classes else ()
    return SUBSET_PERCENTS if original_name(name) in DATASETS_WITH_SUBSETS else ()
