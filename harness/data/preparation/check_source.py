"""Check the lists of images and labels of an original dataset, before any image is read."""

from __future__ import annotations

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.data.storage.source import SPLITS, SourceDataset
from harness.specs.datasets import DatasetFacts

NOT_IN_TABLE_10 = ("nyu-depth", "nyu-depth-labelled", "imagenette", "imagenet100")  # of the paper


def check_source(name: str, source: SourceDataset, facts: DatasetFacts) -> None:
    """Compare a dataset with the properties in specs/datasets.py, before any image is read.

    Raises DataError if the files belong to another dataset, are incomplete, or have inconsistent splits or labels.
    """
    labels, names, classes = source.labels, source.names, len(source.classes)
    every_image = np.concatenate([source.splits[split] for split in SPLITS])
    if classes != facts.classes:
        raise DataError(f"{name}: there are {classes} classes, not {facts.classes}{_table_10_note(name, facts)}")
    for split in SPLITS:
        numbers = source.splits[split]
        if len(numbers) != facts.images(split):
            wanted = f"{facts.images(split)}{_table_10_note(name, facts)}"
            raise DataError(f"{name}: the {split} split has {len(numbers)} images, not {wanted}; is a file missing?")
        if (np.diff(numbers) <= 0).any():
            raise DataError(f"{name}: the image numbers of the {split} split are not in ascending order")
    if len(np.unique(every_image)) != len(every_image) or every_image.min() < 0 or every_image.max() >= len(names):
        raise DataError(f"{name}: the splits overlap or contain unknown image numbers")
    if len(labels) != len(names) or len(set(names)) != len(names) or any("\n" in image_name for image_name in names):
        raise DataError(f"{name}: there are {len(labels)} labels and {len(set(names))} names for {len(names)} images")
    mislabelled = (
        every_image[(labels[every_image] < 0) | (labels[every_image] >= classes)]
        if facts.record == "class"
        else every_image[:0]
    )
    if mislabelled.size:
        first = int(mislabelled[0])
        raise DataError(f"{name}: image {names[first]} has the label {labels[first]}; labels are 0 to {classes - 1}")
    absent = missing_classes(labels[source.splits["train"]], classes) if facts.record == "class" else []
    if absent:
        raise DataError(f"{name}: class {source.classes[absent[0]]!r} has no training image")


def missing_classes(labels: Integers, classes: int) -> list[int]:
    """Return the classes that no image has."""
    return np.flatnonzero(np.bincount(labels, minlength=classes) == 0).tolist()


def _table_10_note(name: str, facts: DatasetFacts) -> str:
    return "" if facts.stand_in or name in NOT_IN_TABLE_10 else " (the paper's Table 10)"
