"""Test the reader of the digits dataset, which consists of scikit-learn's images of handwritten digits."""

import hashlib

import numpy as np
import pytest

from harness.data.readers.digits import enlarge_threefold, read_digits
from harness.data.storage.manifest import compute_split_id
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import dataset_facts


@pytest.fixture(scope="module")
def source() -> SourceDataset:
    """Return the digits dataset as its reader returns it."""
    return read_digits()


def test_the_splits_match_the_recorded_id(source: SourceDataset) -> None:
    """Check that the splits have the recorded hash `split_id`, since changed splits would need new run keys."""
    facts = dataset_facts("digits")
    assert compute_split_id(source.splits) == facts.split_id
    for split, numbers in source.splits.items():
        assert len(numbers) == facts.images(split)
    assert len(source.classes) == facts.classes
    assert source.names[1796] == "digits/1796"


def test_images_and_labels_never_change(source: SourceDataset) -> None:
    images = np.stack([source.image(number) for number in range(1797)])
    assert images.shape == (1797, 24, 24, 3)
    assert hashlib.sha256(images.tobytes()).hexdigest()[:16] == "c92c2f52a77c1404"
    assert hashlib.sha256(source.labels.tobytes()).hexdigest()[:16] == "a3c91c262eddcf7b"


def test_enlargement_is_bilinear() -> None:
    torch = pytest.importorskip("torch")
    images = np.random.default_rng(0).integers(0, 17, (5, 8, 8))
    exact = torch.from_numpy(images / 16 * 255)[:, None]
    expected = torch.nn.functional.interpolate(exact, scale_factor=3, mode="bilinear", align_corners=False)
    assert np.abs(enlarge_threefold(images) - expected[:, 0].numpy()).max() < 0.501
