"""Test the augmentations compiled by numba against DeepMind's released code and against augment.py in float64."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from harness.data.augmentation import augment
from harness.data.augmentation.filters import blur_kernel_width
from harness.data.augmentation.random_params import JITTER_ORDERS, ViewParams, draw_view_params
from harness.specs.views import ViewSpec
from tests.support import GOLDEN_FOLDER

colour = pytest.importorskip("harness.data.augmentation.augment_numba", exc_type=ImportError)

MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
VECTORS = np.load(GOLDEN_FOLDER / "augmentation.npz")
NAMES = ("brightness", "contrast", "saturation", "hue")


def planes(image: np.ndarray) -> tuple[np.ndarray, ...]:
    """Return the channels of an image as three flat arrays."""
    return tuple(np.ascontiguousarray(image[..., c].reshape(-1), np.float32) for c in range(3))


def draws_of(view: ViewSpec, batch: int) -> ViewParams:
    """Draw augmentation parameters for the first `batch` images of a dataset."""
    index = np.arange(batch)
    return draw_view_params(view, seed=0, epoch=index * 0, index=index, view_number=1, height=8, width=8)


def truth(crops: np.ndarray, draws: ViewParams) -> np.ndarray:
    """Return the expected views before normalisation, computed in float64 with one operation at a time."""
    x = torch.from_numpy(crops).permute(0, 3, 1, 2).double() / 255
    taps = blur_kernel_width(crops.shape[1])
    for i in range(len(x)):
        one = x[i : i + 1]
        if draws.jitter[i]:
            for number in draws.order[i]:
                strength = torch.from_numpy(getattr(draws, NAMES[number])[i : i + 1])
                one = getattr(augment, f"adjust_{NAMES[number]}")(one, strength)
        one = augment.to_grayscale(one) if draws.grayscale[i] else one
        one = (
            augment.gaussian_blur(one, torch.from_numpy(draws.sigma[i : i + 1]), taps)
            if draws.blur[i] and taps > 1
            else one
        )
        x[i] = (augment.solarize(one) if draws.solarize[i] else one)[0]
    return x.clamp(0, 1).numpy()


@pytest.mark.parametrize("name", NAMES)
def test_jitter_operations_equal_the_released_code(name: str) -> None:
    for i, image in enumerate(VECTORS["images"]):
        found = planes(image)
        strengths = np.array([VECTORS[f"param_{each}"][i] for each in NAMES], np.float32)
        colour.apply_jitter_operation(NAMES.index(name), strengths, *found)
        expected = VECTORS[f"out_{name}"][i]
        np.testing.assert_allclose(np.stack(found, 1).reshape(expected.shape), expected, atol=1e-5)


def test_gray_equals_the_released_code() -> None:
    for image, expected in zip(VECTORS["images"], VECTORS["out_grayscale"], strict=True):
        found = planes(image)
        colour.to_grayscale(*found)
        np.testing.assert_allclose(np.stack(found, 1).reshape(expected.shape), expected, atol=1e-5)


@pytest.mark.parametrize("taps", [7, 23])
def test_blur_equals_the_released_code(second_view: ViewSpec, taps: int) -> None:
    size = VECTORS["images"].shape[1]
    sigma = VECTORS["param_sigma"].astype(np.float64)
    weights, radius = colour.blur_weights(replace(draws_of(second_view, len(sigma)), sigma=sigma, blur=sigma > 0), taps)
    work = colour.allocate_planes(size)
    column, line = colour.allocate_blur_rows(size, weights.shape[1])
    for i, image in enumerate(VECTORS["images"]):
        for c in range(3):
            work[c, : size * size] = image[..., c].reshape(-1)
            for y in range(size):
                colour.blur_row(work[c], y, size, weights[i], radius[i], column, line)
                expected = VECTORS[f"out_blur_kernel{taps}"][i, y, :, c]
                np.testing.assert_allclose(line[:size], expected, atol=1e-5)


@pytest.mark.parametrize("size", [1, 8, 20, 33, 96])
def test_views_equal_float64(second_view: ViewSpec, size: int) -> None:
    """Check all operations and all 24 orders of the colour jitter, also at widths that do not fill a SIMD vector."""
    view = replace(second_view, blur_prob=0.5, solarize_prob=0.5, grayscale_prob=0.3, saturation=1.0, hue=0.5)
    draws = replace(draws_of(view, 48), order=np.tile(JITTER_ORDERS, (2, 1)))
    crops = np.random.default_rng(size).integers(0, 256, (48, size, size, 3), dtype=np.uint8)
    crops[:4] //= 255  # almost black images, with only the pixel values 0 and 1
    crops[4:8] = crops[4:8, :1, :1]
    found = colour.make_views(crops, draws, (0, 0, 0), (1, 1, 1))
    assert found.dtype == np.float32
    np.testing.assert_allclose(found, truth(crops, draws), atol=1e-5)
    mean, std = (np.array(each)[:, None, None] for each in (MEAN, STD))
    np.testing.assert_allclose(colour.make_views(crops, draws, MEAN, STD), (found - mean) / std, atol=1e-5)


def test_views_at_full_size_equal_float64(second_view: ViewSpec) -> None:
    """Check the blur of 224-pixel views at several strengths; its kernel is 23 pixels wide."""
    draws = replace(draws_of(replace(second_view, blur_prob=1.0), 4), sigma=np.array([0.1, 0.7, 1.5, 2.0]))
    crops = np.random.default_rng(0).integers(0, 256, (4, 224, 224, 3), dtype=np.uint8)
    np.testing.assert_allclose(colour.make_views(crops, draws, (0, 0, 0), (1, 1, 1)), truth(crops, draws), atol=1e-5)


def test_views_do_not_depend_on_the_threads(second_view: ViewSpec, noise: np.ndarray) -> None:
    crops = np.ascontiguousarray(noise[:, :, :24])
    draws = draws_of(second_view, len(crops))
    before = crops.copy()
    expected = colour.make_views(crops, draws, MEAN, STD)
    for threads in (2, 3, 99):
        np.testing.assert_array_equal(colour.make_views(crops, draws, MEAN, STD, threads), expected)
    np.testing.assert_array_equal(crops, before)
    assert colour.make_views(crops[:0], draws_of(second_view, 0), MEAN, STD, 2).shape == (0, 3, 24, 24)
