"""Test the reader of the digits dataset, which consists of scikit-learn's images of handwritten digits."""

from __future__ import annotations

import hashlib

import numpy as np
import pytest

from harness.data.readers.digits import enlarge_threefold, read_digits, split_by_hash
from harness.data.storage.manifest import compute_split_id
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DATASETS


@pytest.fixture(scope="module")
def source() -> SourceDataset:
    """Return the digits dataset as its reader returns it."""
    return read_digits()


def test_the_splits_match_the_recorded_id(source: SourceDataset) -> None:
    """Check that the splits have the recorded hash `split_id`, since changed splits would need new run keys."""
    facts = DATASETS["digits"]
    assert compute_split_id(source.splits) == facts.split_id
    for split, numbers in source.splits.items():
        assert len(numbers) == facts.images(split)
    assert len(source.classes) == facts.classes
    assert source.names[1796] == "digits/1796"


def test_the_splits_share_no_image(source: SourceDataset) -> None:
    """Check that every image of the digits dataset is in exactly one split."""
    joined = np.concatenate(list(source.splits.values()))
    assert sorted(joined) == list(range(1797))


def test_every_split_has_every_class(source: SourceDataset) -> None:
    """Check that every split of the digits dataset has images of every class."""
    for numbers in source.splits.values():
        assert np.bincount(source.labels[numbers], minlength=10).min() >= 10


def test_images_and_labels_never_change(source: SourceDataset) -> None:
    """Check that the images and labels of the digits dataset never change without a new version of the dataset."""
    images = np.stack([source.image(number) for number in range(1797)])
    assert images.shape == (1797, 24, 24, 3)
    assert hashlib.sha256(images.tobytes()).hexdigest()[:16] == "c92c2f52a77c1404"
    assert hashlib.sha256(source.labels.tobytes()).hexdigest()[:16] == "a3c91c262eddcf7b"


def test_enlargement_is_bilinear() -> None:
    """Check that images are enlarged as by torch's bilinear interpolation, up to rounding to whole numbers."""
    torch = pytest.importorskip("torch")
    images = np.random.default_rng(0).integers(0, 17, (5, 8, 8))
    exact = torch.from_numpy(images / 16 * 255)[:, None]
    expected = torch.nn.functional.interpolate(exact, scale_factor=3, mode="bilinear", align_corners=False)
    assert np.abs(enlarge_threefold(images) - expected[:, 0].numpy()).max() < 0.501


def test_the_images_of_each_split_are_in_ascending_order() -> None:
    """Check that the image numbers of each split are in ascending order."""
    for numbers in split_by_hash(1797).values():
        assert (np.diff(numbers) > 0).all()
