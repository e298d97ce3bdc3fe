"""Describe and check a dataset in its original form, before it is converted for training.

Images are numbered in their original order. An image is read and decoded only when it is requested.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.specs.datasets import DatasetFacts

SPLITS = ("train", "valid", "test")

SourceImage = bytes | NDArray[np.uint8]  # the bytes of an image file, or RGB pixels (height, width, 3)


def _no_target(_number: int) -> bytes:
    return b""


@dataclass(frozen=True)
class SourceDataset:
    """All images of a dataset, and which of them belong to each split.

    The number of an image is its position in `names`. `splits` lists the images of each split by number, in ascending
    order, and no image is in two splits. `names` are the original names, which identify the images. `labels` holds the
    class of each image, or -1 if the image has a target, such as a mask, instead of a class. `image` and `target` read
    an image or a target by its number, and may be called from any thread; storage/targets.py defines the formats of
    targets. `target_file` returns the name of the file that contains a target, if this is not the file of the image.
    `read_order` is the order in which all images can be read fastest, if this is not the order of their numbers.
    `digests` identify the images when subsets are drawn, if their names do not identify them. `show` opens an image
    file if Pillow alone would not give the pixels that are meant.
    """

    names: Sequence[str]
    labels: NDArray[np.int64]
    classes: tuple[str, ...]
    splits: Mapping[str, NDArray[np.int64]]
    image: Callable[[int], SourceImage]
    target: Callable[[int], bytes] = _no_target
    target_file: Callable[[int], str] | None = None
    read_order: NDArray[np.int64] | None = None
    digests: Sequence[str] | None = None
    show: Callable[[bytes], Any] | None = None


def check_source(name: str, source: SourceDataset, facts: DatasetFacts) -> None:
    """Compare a dataset with its facts, before any image is read.

    Raises DataError if the files belong to another dataset, are incomplete, or have inconsistent splits or labels.
    """
    labels, names = source.labels, source.names
    classes = len(source.classes)
    every_image = np.concatenate([source.splits[split] for split in SPLITS])
    if classes != facts.classes:
        raise DataError(f"{name}: there are {classes} classes, not {facts.classes}")
    for split in SPLITS:
        numbers = source.splits[split]
        if len(numbers) != facts.images(split):
            wanted = facts.images(split)
            raise DataError(f"{name}: the {split} split has {len(numbers)} images, not {wanted}; is a file missing?")
        if (np.diff(numbers) <= 0).any():
            raise DataError(f"{name}: the image numbers of the {split} split are not in ascending order")
    if len(np.unique(every_image)) != len(every_image) or every_image.min() < 0 or every_image.max() >= len(names):
        raise DataError(f"{name}: the splits overlap or contain unknown image numbers")
    if len(labels) != len(names) or len(set(names)) != len(names) or any("\n" in image_name for image_name in names):
        raise DataError(f"{name}: there are {len(labels)} labels and {len(set(names))} names for {len(names)} images")
    if facts.record != "class":
        return
    mislabelled = every_image[(labels[every_image] < 0) | (labels[every_image] >= classes)]
    if mislabelled.size:
        first = int(mislabelled[0])
        raise DataError(f"{name}: image {names[first]} has the label {labels[first]}; labels are 0 to {classes - 1}")
    absent = np.flatnonzero(np.bincount(labels[source.splits["train"]], minlength=classes) == 0)
    if absent.size:
        raise DataError(f"{name}: class {source.classes[absent[0]]!r} has no training image")
