"""Define the fixtures shared by the tests of harness/data: the settings of a view, and images of noise."""

import numpy as np
import pytest

from harness.specs.views import ViewSpec


@pytest.fixture
def second_view() -> ViewSpec:
    """Return the paper's settings for the second view (T' in Table 6), in which every augmentation can occur."""
    return ViewSpec(
        crop_scale=(0.08, 1.0),
        flip_prob=0.5,
        color_jitter_prob=0.8,
        brightness=0.4,
        contrast=0.4,
        saturation=0.2,
        hue=0.1,
        grayscale_prob=0.2,
        blur_prob=0.1,
        blur_sigma=(0.1, 2.0),
        solarize_prob=0.2,
    )


@pytest.fixture
def noise() -> np.ndarray:
    """Return a batch of 16 images of noise, 24 x 30 pixels, as uint8 in NHWC order."""
    return np.random.default_rng(0).integers(0, 256, (16, 24, 30, 3), dtype=np.uint8)
