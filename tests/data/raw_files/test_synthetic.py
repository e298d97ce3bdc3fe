"""Test that generated pictures can be classified by their texture."""

import numpy as np
import pytest
import torch
from PIL import Image
from sklearn.linear_model import LogisticRegression

from harness.data.raw_files.synthetic import generate_picture
from harness.specs.datasets import SYNTHETIC_CLASSES

TRAIN, TEST = 40, 20  # number of training and test pictures in each class


@pytest.fixture(scope="module")
def pictures() -> list[list[np.ndarray]]:
    """Return some pictures of every class."""
    return [[generate_picture(label, number) for number in range(TRAIN + TEST)] for label in range(SYNTHETIC_CLASSES)]


@pytest.mark.slow
def test_classes_differ_in_texture_more_than_in_colour(pictures: list[list[np.ndarray]]) -> None:
    small = [np.asarray(Image.fromarray(each).resize((64, 64))) for row in pictures for each in row]
    batch = torch.from_numpy(np.stack(small)).permute(0, 3, 1, 2) / 255 - 0.5
    filters = torch.randn(32, 3, 7, 7, generator=torch.Generator().manual_seed(0))
    maps = torch.nn.functional.conv2d(batch, filters, stride=2).relu().flatten(2)
    texture = _accuracy(torch.cat([maps.mean(2), maps.std(2)], 1).numpy())
    colour = _accuracy(batch.mean((2, 3)).numpy())
    assert texture > 0.6
    assert colour < texture - 0.15


def _accuracy(features: np.ndarray) -> float:
    features = (features - features.mean(0)) / features.std(0)
    labels = np.repeat(np.arange(SYNTHETIC_CLASSES), TRAIN + TEST)
    train = np.tile(np.arange(TRAIN + TEST) < TRAIN, SYNTHETIC_CLASSES)
    return float(
        LogisticRegression(max_iter=500).fit(features[train], labels[train]).score(features[~train], labels[~train])
    )
