"""Provide scikit-learn's handwritten digits, which need no download, as images of 24 x 24 pixels.

The originals are 1797 grey images of 8 x 8 pixels with values from 0 to 16. The images are enlarged so that random
crops have enough pixels. The enlarged images are identical on every machine, because they are computed with integer
arithmetic.
"""

import hashlib
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.data.storage.manifest import compute_split_id
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

FACTS = DatasetFacts(
    classes=10,
    train_images=1_097,
    valid_images=200,
    test_images=500,
    split_id="368a552e0016798d",
    store="raw",
    is_toy=True,
    grey=True,
)
TITLE = "handwritten digits"
LAYOUT = "no files"
WHERE = "built in, from scikit-learn"
MAX_PIXEL_VALUE = 16


def read(_source: Path, facts: DatasetFacts) -> SourceDataset:
    """Return the digits, after checking that their splits are those for which `split_id` stands."""
    digits = read_digits()
    split_id = compute_split_id(digits.splits)
    if split_id != facts.split_id:
        raise DataError(f"digits: its splits have the id {split_id}, not {facts.split_id}")
    return digits


def read_digits() -> SourceDataset:
    """Return the images and labels, split into train (1097), valid (200) and test (500)."""
    from sklearn.datasets import load_digits  # noqa: PLC0415 - slow to import, and only preparation needs it

    bunch = load_digits()
    pixels = np.repeat(enlarge_threefold(bunch.images.astype(np.int64))[..., None], 3, axis=-1)
    return SourceDataset(
        names=[f"digits/{number}" for number in range(len(pixels))],
        labels=bunch.target.astype(np.int64),
        classes=tuple(str(digit) for digit in range(10)),
        splits=split_by_hash(len(pixels)),
        image=pixels.__getitem__,
    )


def split_by_hash(images: int) -> dict[str, NDArray[np.int64]]:
    """Divide images into splits by the sha256 of their numbers, so that no library version can change the splits."""
    order = sorted(range(images), key=lambda number: hashlib.sha256(f"digits/{number}".encode()).digest())
    splits = {}
    start = 0
    for split in ("test", "valid", "train"):
        size = FACTS.images(split)
        splits[split] = np.array(sorted(order[start : start + size]), dtype=np.int64)
        start += size
    return splits


def enlarge_threefold(images: NDArray[np.int64]) -> NDArray[np.uint8]:
    """Triple the height and width of images by bilinear interpolation, and scale their values to the range 0 to 255."""
    for axis in (1, 2):
        here = np.moveaxis(images, axis, -1)
        padded = np.pad(here, [(0, 0), (0, 0), (1, 1)], mode="edge")
        before = padded[..., :-2]
        after = padded[..., 2:]
        triple = np.stack([before + 2 * here, 3 * here, 2 * here + after], axis=-1)
        images = np.moveaxis(triple.reshape(*here.shape[:-1], -1), -1, axis)
    full = 9 * MAX_PIXEL_VALUE
    return ((255 * images + full // 2) // full).astype(np.uint8)
