"""Test that generated pictures are reproducible, have different sizes, and can be classified by their texture."""

from __future__ import annotations

import io
from collections import Counter

import numpy as np
import pytest
import torch
from PIL import Image
from sklearn.linear_model import LogisticRegression

from harness.data.raw_files.synthetic import encode_jpeg, encode_png, generate_picture, stand_in_samples
from harness.specs.datasets import DATASETS, STAND_IN_CLASSES, STAND_IN_PER_CLASS

TRAIN, TEST = 40, 20  # number of training and test pictures in each class


@pytest.fixture(scope="module")
def pictures() -> list[list[np.ndarray]]:
    """Return some pictures of every class."""
    return [[generate_picture(label, number) for number in range(TRAIN + TEST)] for label in range(STAND_IN_CLASSES)]


def test_pictures_are_reproducible_and_different(pictures: list[list[np.ndarray]]) -> None:
    """Check that pictures are all different, and that generating a picture again gives the same pixels."""
    flat = [each.tobytes() for row in pictures for each in row]
    assert len(set(flat)) == len(flat)
    assert generate_picture(3, 7).tobytes() == pictures[3][7].tobytes()


def test_sizes_vary(pictures: list[list[np.ndarray]]) -> None:
    """Check that pictures have different sizes, which the tests of preparation and cropping need."""
    sides = np.array([each.shape for row in pictures for each in row])
    assert sides[:, :2].min() >= 64
    assert sides[:, :2].max() <= 96
    assert len({tuple(each) for each in sides}) > len(sides) / 2
    assert min(generate_picture(0, 0, 36).shape[:2]) >= 32


def test_classes_differ_in_texture_more_than_in_colour(pictures: list[list[np.ndarray]]) -> None:
    """Check that texture features separate the classes, and that the mean colour separates them much less well."""
    small = [np.asarray(Image.fromarray(each).resize((64, 64))) for row in pictures for each in row]
    batch = torch.from_numpy(np.stack(small)).permute(0, 3, 1, 2) / 255 - 0.5
    filters = torch.randn(32, 3, 7, 7, generator=torch.Generator().manual_seed(0))
    maps = torch.nn.functional.conv2d(batch, filters, stride=2).relu().flatten(2)
    texture = _accuracy(torch.cat([maps.mean(2), maps.std(2)], 1).numpy())
    colour = _accuracy(batch.mean((2, 3)).numpy())
    assert texture > 0.6
    assert colour < texture - 0.15


def test_png_files_are_lossless(pictures: list[list[np.ndarray]]) -> None:
    """Check that `encode_png` writes lossless files, as masks require, and `encode_jpeg` JPEG files."""
    pixels = pictures[0][0]
    np.testing.assert_array_equal(np.asarray(Image.open(io.BytesIO(encode_png(pixels)))), pixels)
    np.testing.assert_array_equal(np.asarray(Image.open(io.BytesIO(encode_png(pixels[..., 0])))), pixels[..., 0])
    opened = Image.open(io.BytesIO(encode_jpeg(pixels)))
    assert opened.format == "JPEG"
    assert np.abs(np.asarray(opened).astype(int) - pixels).mean() < 16


def test_every_split_has_the_declared_number_of_pictures_per_class() -> None:
    """Check that every class has the declared number of pictures in each split, and that none is used twice."""
    for name in ("pets-stand-in", "nyu-depth-stand-in"):
        facts = DATASETS[name]
        rows = list(stand_in_samples(facts))
        assert len({row[:2] for row in rows}) == len(rows)
        counts = Counter((label, split) for label, _, split in rows)
        expected = {(k, split): n for k in range(max(facts.classes, 1)) for split, n in STAND_IN_PER_CLASS.items()}
        assert counts == expected


def _accuracy(features: np.ndarray) -> float:
    features = (features - features.mean(0)) / features.std(0)
    labels = np.repeat(np.arange(STAND_IN_CLASSES), TRAIN + TEST)
    train = np.tile(np.arange(TRAIN + TEST) < TRAIN, STAND_IN_CLASSES)
    return float(
        LogisticRegression(max_iter=500).fit(features[train], labels[train]).score(features[~train], labels[~train])
    )
