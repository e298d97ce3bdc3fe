"""Test cropping and resizing against TensorFlow's results."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from harness.data.augmentation.crop import crop_and_resize, crop_and_resize_float
from harness.data.augmentation.random_params import ViewParams, crop_only_params, draw_view_params
from harness.specs.views import ViewSpec
from tests.support import GOLDEN_FOLDER

CROPS = np.load(GOLDEN_FOLDER / "bicubic_crops.npz")


def whole(batch: int, height: int, width: int) -> ViewParams:
    """Return augmentation parameters that resize an image and change nothing else."""
    corner, heights, widths = (np.full(batch, number) for number in (0, height, width))
    return crop_only_params(corner, corner, heights, widths)


def random_draws(view: ViewSpec, batch: int, height: int, width: int) -> ViewParams:
    """Draw augmentation parameters for the first `batch` images of a dataset."""
    index = np.arange(batch)
    return draw_view_params(view, seed=0, epoch=index * 0, index=index, view_number=0, height=height, width=width)


@pytest.mark.parametrize("size", [96, 32])
@pytest.mark.parametrize("number", range(8))
def test_the_crop_equals_tensorflows_bicubic(number: int, size: int) -> None:
    crop, expected = CROPS[f"crop{number}"], CROPS[f"resized{number}_{size}"]
    found = crop_and_resize_float(torch.from_numpy(crop)[None], whole(1, *crop.shape[:2]), size)
    np.testing.assert_allclose(found[0].permute(1, 2, 0).numpy(), expected, atol=1e-6)


def test_a_crop_uses_no_pixel_outside_its_box(noise: np.ndarray, second_view: ViewSpec) -> None:
    d = random_draws(second_view, len(noise), 24, 30)
    found = crop_and_resize_float(torch.from_numpy(noise), replace(d, flip=np.zeros_like(d.flip)), 16)
    for i, image in enumerate(noise):
        cut = image[d.top[i] : d.top[i] + d.height[i], d.left[i] : d.left[i] + d.width[i]]
        alone = crop_and_resize_float(torch.from_numpy(cut)[None], whole(1, *cut.shape[:2]), 16)
        torch.testing.assert_close(found[i], alone[0], atol=1e-5, rtol=0)


def test_a_flip_mirrors_the_crop(noise: np.ndarray) -> None:
    d = whole(len(noise), 24, 30)
    flipped = replace(d, flip=np.arange(len(noise)) % 2 == 0)
    plain, mirrored = (crop_and_resize(torch.from_numpy(noise), each, 16) for each in (d, flipped))
    assert torch.equal(mirrored[0::2], plain[0::2].flip(2))
    assert torch.equal(mirrored[1::2], plain[1::2])


def test_a_crop_that_keeps_its_size_equals_the_image(noise: np.ndarray) -> None:
    """Check that resampling an image to its own size changes nothing, which requires half-pixel centres."""
    square = torch.from_numpy(noise[:, :, :24])
    found = crop_and_resize(square, whole(len(noise), 24, 24), 24)
    assert found.dtype == torch.uint8
    assert torch.equal(found, square)
