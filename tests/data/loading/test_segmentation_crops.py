"""Test the crops for segmentation against pixels computed one by one, and their random scales and positions."""

from __future__ import annotations

import math

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from numpy.typing import NDArray
from torch import Tensor

from harness.data.loading.dense import (
    MaskBatch,
    MaskCrop,
    SegmentationTestTransform,
    SegmentationTrainTransform,
    flip_horizontally,
    scale_and_crop,
)
from harness.data.storage.targets import VOID, encode_mask
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD

CPU = torch.device("cpu")


def image(height: int, width: int, seed: int = 0) -> tuple[Tensor, NDArray[np.uint8]]:
    """Return a random image and a random segmentation mask."""
    generator = np.random.default_rng(seed)
    pixels = generator.integers(0, 256, (height, width, 3), dtype=np.uint8)
    return torch.from_numpy(pixels), generator.integers(0, 21, (height, width), dtype=np.uint8)


def taps(at: int, old: int, new: int) -> tuple[tuple[int, int], float]:
    """Return the two pixels of the original image that contribute to a scaled pixel, and the weight of the second.

    The image is scaled from `old` to `new` pixels along one axis, and `at` is the position of the scaled pixel.
    """
    centre = min(max((at + 0.5) * old / new - 0.5, 0.0), old - 1.0)
    first = min(math.floor(centre), old - 1)
    return (first, min(first + 1, old - 1)), centre - first


@settings(deadline=None, max_examples=60)
@given(
    sides=st.tuples(st.integers(1, 12), st.integers(1, 12)),
    scaled=st.tuples(st.integers(1, 24), st.integers(1, 24)),
    u=st.tuples(st.floats(0, 0.999), st.floats(0, 0.999)),
    size=st.integers(1, 16),
)
def test_every_pixel_of_a_crop(
    sides: tuple[int, int], scaled: tuple[int, int], u: tuple[float, float], size: int
) -> None:
    """Check every pixel of a crop from a scaled image against a direct calculation.

    Pixels are interpolated bilinearly, with an error of at most 1. The mask has the value of the nearest source pixel.
    Where the crop extends beyond the image, the mask is VOID.
    """
    pixels, mask = image(*sides)
    corner = tuple(round(each * (long - size)) for each, long in zip(u, scaled, strict=True))
    crop = scale_and_crop(7, pixels, mask, scaled, corner, size)
    top, bottom, left, right = crop.inside
    for row in range(size):
        for column in range(size):
            y, x = row + corner[0], column + corner[1]
            there = 0 <= y < scaled[0] and 0 <= x < scaled[1]
            assert there == (top <= row < bottom and left <= column < right)
            if not there:
                assert crop.mask[row, column] == VOID
                continue
            rows, down = taps(y, sides[0], scaled[0])
            columns, along = taps(x, sides[1], scaled[1])
            four = pixels.numpy().astype(float)[np.ix_(rows, columns)]
            expected = np.array([1 - down, down]) @ np.moveaxis(four, 2, 0) @ np.array([1 - along, along])
            # the tolerance is 1, because values are rounded twice: once along columns and once along rows
            assert np.abs(crop.pixels[row, column].numpy() - expected).max() <= 1.01
            holds = int((y + 0.5) * sides[0] / scaled[0]), int((x + 0.5) * sides[1] / scaled[1])
            assert crop.mask[row, column] == mask[holds]


def drawn(size: int, sides: tuple[int, int], **changes: object) -> list[MaskCrop]:
    """Return the random crops that one image gets in 200 epochs."""
    make = SegmentationTrainTransform(**{"size": size, "scales": (0.5, 2.0), "flip": 0.5, "seed": 1, **changes})  # type: ignore[arg-type]
    pixels, mask = image(*sides)
    return [make(epoch, 3, pixels, encode_mask(mask)) for epoch in range(200)]


def test_scales_are_uniform_and_equal_for_both_sides() -> None:
    """Check that an image's random scale is uniform between 0.5 and 2, and the same for its height and width.

    In this test, the scaled image always fits into the crop, so its size in the crop shows the scale.
    """
    heights, widths = [], []
    for crop in drawn(200, (40, 60)):
        top, bottom, left, right = crop.inside
        heights.append((bottom - top) / 40)
        widths.append((right - left) / 60)
        assert abs(heights[-1] - widths[-1]) <= 0.5 / 40 + 0.5 / 60
    assert (min(widths), max(widths)) == pytest.approx((0.5, 2.0), abs=0.03)
    assert np.histogram(widths, 3, (0.5, 2.0))[0] == pytest.approx([67, 67, 67], abs=25)


@pytest.mark.parametrize(("size", "side"), [(10, 13), (13, 10), (10, 10)])
def test_all_positions_of_the_crop_are_equally_likely(size: int, side: int) -> None:
    """Check that all positions of the crop are equally likely, and that the crop has no unnecessary padding."""
    pixels = torch.arange(1, 1 + side, dtype=torch.uint8)[:, None, None].expand(side, side, 3)
    mask = np.zeros((side, side), np.uint8)
    make = SegmentationTrainTransform(size=size, scales=(1.0, 1.0), flip=0.0, seed=0)
    starts = []
    for number in range(400):
        crop = make(0, number, pixels, encode_mask(mask))
        top, bottom, _, _ = crop.inside
        assert bottom - top == min(size, side)
        starts.append(int(crop.pixels[top, (crop.inside[2] + crop.inside[3]) // 2, 0]) - 1 - top)
    places, often = np.unique(starts, return_counts=True)
    assert places.tolist() == list(range(min(0, side - size), max(0, side - size) + 1))
    assert often == pytest.approx(np.full(len(places), 400 / len(places)), abs=35)


def test_a_flip_mirrors_pixels_mask_and_padding() -> None:
    """Check that a flip mirrors pixels, mask and padding, and that it changes no other random parameter."""
    for plain, flipped in zip(drawn(50, (40, 30), flip=0.0), drawn(50, (40, 30), flip=1.0), strict=True):
        assert torch.equal(flipped.pixels, plain.pixels.flip(1))
        assert torch.equal(flipped.mask, plain.mask.flip(1))
        assert flipped.inside == flip_horizontally(plain).inside
        _, _, left, right = flipped.inside
        assert (flipped.mask[:, left:right] != VOID).any(0).all()
        assert (flipped.mask[:, :left] == VOID).all()
        assert (flipped.mask[:, right:] == VOID).all()
    half = drawn(50, (40, 30), flip=0.5)
    same = sum(
        torch.equal(one.mask, other.mask) for one, other in zip(half, drawn(50, (40, 30), flip=0.0), strict=True)
    )
    assert 70 <= same <= 130


def test_draws_depend_only_on_seed_epoch_and_image() -> None:
    """Check that a random crop depends only on the seed, the epoch and the image."""
    pixels, mask = image(30, 30)

    def make(seed: int, epoch: int, number: int) -> MaskCrop:
        return SegmentationTrainTransform(20, (0.5, 2.0), 0.5, seed)(epoch, number, pixels, encode_mask(mask))

    assert torch.equal(make(0, 1, 2).pixels, make(0, 1, 2).pixels)
    for other in ((1, 1, 2), (0, 2, 2), (0, 1, 3)):
        assert not torch.equal(make(0, 1, 2).pixels, make(*other).pixels)


def test_the_central_crop_contains_a_whole_voc_image() -> None:
    """Check that the central crop of 513 pixels contains the whole VOC image, which has at most 500 pixels a side."""
    pixels, mask = image(375, 500)
    crop = SegmentationTestTransform(513)(0, 1, pixels, encode_mask(mask))
    top, bottom, left, right = crop.inside
    assert (top, bottom, left, right) == (69, 444, 7, 507)
    assert torch.equal(crop.pixels[top:bottom, left:right], pixels)
    assert np.array_equal(crop.mask[top:bottom, left:right].numpy(), mask)
    assert int((crop.mask != VOID).sum()) == mask.size


def test_the_central_crop_of_a_larger_image() -> None:
    """Check that an image larger than the crop is cropped at its centre, to within a pixel."""
    pixels, mask = image(9, 12)
    crop = SegmentationTestTransform(5)(0, 1, pixels, encode_mask(mask))
    assert torch.equal(crop.pixels, pixels[2:7, 3:8])
    assert np.array_equal(crop.mask.numpy(), mask[2:7, 3:8])
    assert crop.inside == (0, 5, 0, 5)


def test_the_padding_is_0_after_normalisation() -> None:
    """Check that padding is exactly 0 after normalisation, and that the pixels of the image are normalised as usual."""
    crops = [
        SegmentationTestTransform(16)(0, number, *_encoded(*sides)) for number, sides in enumerate([(8, 12), (20, 9)])
    ]
    batch = MaskBatch.stack(crops, CPU)
    assert batch.numbers.tolist() == [0, 1]
    images = batch.normalized_images(IMAGENET_MEAN, IMAGENET_STD, torch.float64)
    assert (images.shape, images.dtype) == ((2, 3, 16, 16), torch.float64)
    for one, crop in zip(images, crops, strict=True):
        top, bottom, left, right = crop.inside
        outside = torch.ones(16, 16, dtype=torch.bool)
        outside[top:bottom, left:right] = False
        assert (one[:, outside] == 0).all()
        mean, std = (torch.tensor(each, dtype=torch.float64) for each in (IMAGENET_MEAN, IMAGENET_STD))
        expected = (crop.pixels[top:bottom, left:right].double() / 255 - mean) / std
        torch.testing.assert_close(one[:, top:bottom, left:right].permute(1, 2, 0), expected)


def _encoded(height: int, width: int) -> tuple[Tensor, bytes]:
    pixels, mask = image(height, width)
    return pixels, encode_mask(mask)
