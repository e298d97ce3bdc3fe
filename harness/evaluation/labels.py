"""Read the labels of a split without its images: which classes occur, and what random guessing scores."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import DIFFICULT, PRESENT, decode_labels


def chance_score(dataset: Dataset, split: str) -> float:
    """Return the score of random guessing, in percent.

    If images may have several classes, the score is an average precision. Random guessing then gets the percentage of
    labels that are positive.
    """
    if dataset.facts.record == "class":
        return 100 / dataset.classes
    flags = read_flags(dataset, split)
    return 100 * float((flags == PRESENT).sum() / (flags != DIFFICULT).sum())


def check_every_class_occurs(dataset: Dataset, split: str) -> None:
    """Raise DataError if a class has no training images, because a classifier could never learn it."""
    absent = np.setdiff1d(np.arange(dataset.classes), present_classes(dataset, split))
    if absent.size:
        first = ", ".join(dataset.manifest.classes[number] for number in absent[:3])
        raise DataError(
            f"{dataset.folder}: the list {split} has no image of {absent.size} of the {dataset.classes} classes "
            f"({first}{', ...' if absent.size > 3 else ''}); train on a list with images of every class"
        )


def present_classes(dataset: Dataset, split: str) -> NDArray[np.int64]:
    """Return the class of each image in a split; if images may have several classes, return all classes that occur."""
    if dataset.facts.record != "labels":
        return Beton(dataset.beton_path(split)).labels[dataset.positions(split)]
    return np.flatnonzero((read_flags(dataset, split) == PRESENT).any(0))


def read_flags(dataset: Dataset, split: str) -> NDArray[np.int8]:
    """Return which classes each image of a split shows, as flags (images, classes)."""
    file, positions = Beton(dataset.beton_path(split)), dataset.positions(split)
    file.verify(positions)
    return np.stack([decode_labels(file.target(position)) for position in positions.tolist()])
