"""Test the image augmentations, mostly against recorded outputs of DeepMind's released code."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import Tensor

from harness.data.augmentation import augment
from harness.data.augmentation.crop import crop_and_resize
from harness.data.augmentation.filters import blur_kernel_width
from harness.data.augmentation.random_params import (
    ViewParams,
    crop_only_params,
    draw_view_params,
)
from harness.specs.views import ViewSpec
from tests.support import GOLDEN_FOLDER
from tests.support.tiers import soak_except

MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
ZERO, ONE = (0.0, 0.0, 0.0), (1.0, 1.0, 1.0)
VECTORS = np.load(GOLDEN_FOLDER / "augmentation.npz")
IMAGES = torch.from_numpy(VECTORS["images"]).permute(0, 3, 1, 2)


def check(found: Tensor, name: str) -> None:
    """Compare a batch in NCHW order with the recorded output `name`, which is in NHWC order."""
    expected = torch.from_numpy(VECTORS[name]).permute(0, 3, 1, 2)
    torch.testing.assert_close(found.to(expected), expected, atol=1e-5, rtol=0)


def whole(batch: int, height: int, width: int) -> ViewParams:
    """Return augmentation parameters that resize an image and change nothing else."""
    corner, heights, widths = (np.full(batch, number) for number in (0, height, width))
    return crop_only_params(corner, corner, heights, widths)


def views(pixels: Tensor, draws: ViewParams, size: int) -> Tensor:
    """Crop, augment and normalise a batch of images."""
    return augment.make_views(crop_and_resize(pixels, draws, size), draws, MEAN, STD)


def random_draws(view: ViewSpec, batch: int, height: int, width: int) -> ViewParams:
    """Draw augmentation parameters for the first `batch` images of a dataset."""
    index = np.arange(batch)
    return draw_view_params(view, seed=0, epoch=index * 0, index=index, view_number=0, height=height, width=width)


@pytest.mark.parametrize("dtype", [torch.float32, torch.float64])
@pytest.mark.parametrize("name", ["brightness", "contrast", "saturation", "hue"])
def test_colour_operations_equal_the_released_code(name: str, dtype: torch.dtype) -> None:
    """Check each colour operation against DeepMind's released code, which differs from torchvision."""
    operation: Callable[..., Tensor] = getattr(augment, f"adjust_{name}")
    found = operation(IMAGES.to(dtype), torch.from_numpy(VECTORS[f"param_{name}"]).to(dtype))
    assert found.dtype == dtype
    check(found, f"out_{name}")


def test_jitter_applies_the_operations_in_each_images_order() -> None:
    draws = replace(
        whole(len(IMAGES), 64, 64),
        jitter=np.ones(len(IMAGES), dtype=bool),
        order=VECTORS["jitter_order"],
        **{name: VECTORS[f"param_{name}"] for name in ("brightness", "contrast", "saturation", "hue")},
    )
    before = IMAGES.clone()
    on = {name: torch.from_numpy(getattr(draws, name)) for name in augment.COLOUR_PARAMS}
    check(augment.jitter_and_grayscale(IMAGES, on), "out_jitter")
    assert torch.equal(IMAGES, before)


def test_grayscale_solarize_and_normalize_equal_the_released_code() -> None:
    check(augment.to_grayscale(IMAGES), "out_grayscale")
    check(augment.solarize(IMAGES), "out_solarize")
    check(augment.normalize(IMAGES, MEAN, STD), "out_normalize")


@pytest.mark.parametrize("taps", [7, 23])
def test_blur_equals_the_released_code(taps: int) -> None:
    """Check the kernel of the blur and its zero padding, which darkens the borders."""
    check(augment.gaussian_blur(IMAGES, torch.from_numpy(VECTORS["param_sigma"]), taps), f"out_blur_kernel{taps}")


def test_the_blur_has_23_taps_at_224_pixels() -> None:
    assert [blur_kernel_width(size) for size in (224, 96, 32, 16)] == [23, 9, 3, 1]


@pytest.mark.parametrize("blur", [0.0, 0.5, 1.0])
def test_views_are_in_the_layout_of_the_networks(noise: np.ndarray, second_view: ViewSpec, blur: float) -> None:
    d = random_draws(replace(second_view, blur_prob=blur), len(noise), 24, 30)
    found = augment.make_views_torch(crop_and_resize(torch.from_numpy(noise), d, 40), d, MEAN, STD)
    assert found.is_contiguous(memory_format=torch.channels_last)


def test_autocast_does_not_affect_the_views(noise: np.ndarray, second_view: ViewSpec) -> None:
    """Check that views are computed in full precision even if the training step around them uses autocast."""
    d = random_draws(second_view, len(noise), 24, 30)
    expected = views(torch.from_numpy(noise), d, 40)
    with torch.autocast("cpu", dtype=torch.bfloat16):
        assert torch.equal(views(torch.from_numpy(noise), d, 40), expected)


def test_black_and_white_images_stay_finite(second_view: ViewSpec) -> None:
    pixels = torch.zeros(64, 20, 20, 3, dtype=torch.uint8)
    pixels[32:] = 255
    found = views(pixels, random_draws(replace(second_view, color_jitter_prob=1.0), 64, 20, 20), 16)
    assert torch.isfinite(found).all()


@pytest.mark.gpu
def test_views_are_the_same_on_a_gpu(noise: np.ndarray, second_view: ViewSpec) -> None:
    d = random_draws(second_view, len(noise), 24, 30)
    pixels = torch.from_numpy(noise)
    crops = crop_and_resize(pixels, d, 40)
    assert (crop_and_resize(pixels.cuda(), d, 40).cpu().int() - crops.int()).abs().max() <= 1
    found = augment.make_views(crops.cuda(), d, ZERO, ONE).cpu()
    truth = augment.make_views_torch(crops, d, ZERO, ONE, torch.float64)
    agree(found, truth)


def agree(found: Tensor, truth: Tensor) -> None:
    """Check that two batches differ by at most 2e-3, except for a few pixels at the threshold of solarization."""
    apart = (found.double() - truth).abs() > 2e-3
    assert apart.sum() <= 1e-5 * truth.numel(), f"{int(apart.sum())} of {truth.numel()} pixels differ"


@pytest.mark.parametrize("size", soak_except([16, 40, 96], 40))
def test_views_agree_with_float64(noise: np.ndarray, second_view: ViewSpec, size: int) -> None:
    many = np.concatenate([noise] * 4)
    d = random_draws(replace(second_view, grayscale_prob=0.3, blur_prob=0.5, solarize_prob=0.3), len(many), 24, 30)
    crops = crop_and_resize(torch.from_numpy(many), d, size)
    truth = augment.make_views_torch(crops, d, ZERO, ONE, torch.float64)
    agree(augment.make_views(crops, d, ZERO, ONE), truth)
    agree(augment.make_views_torch(crops, d, ZERO, ONE), truth)


@pytest.mark.slow
def test_compiled_colour_operations_equal_the_plain_ones(noise: np.ndarray, second_view: ViewSpec) -> None:
    d = random_draws(replace(second_view, grayscale_prob=0.5), len(noise), 24, 30)
    on = {name: torch.from_numpy(getattr(d, name)) for name in augment.COLOUR_PARAMS}
    x = torch.rand(len(noise), 3, 16, 16)
    graph = torch.compile(augment.jitter_and_grayscale, fullgraph=True, backend="aot_eager")
    torch.testing.assert_close(graph(x, on), augment.jitter_and_grayscale(x, on))
