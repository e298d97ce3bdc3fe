"""Describe a dataset in its original form, before it is converted for training.

Images are numbered in their original order. An image is read and decoded only when it is requested.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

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
