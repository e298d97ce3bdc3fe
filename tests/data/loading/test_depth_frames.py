"""Test how images and depth maps are resized, cropped, mirrored and recoloured for depth estimation."""

from __future__ import annotations

import colorsys
from fractions import Fraction
from math import floor

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.data.loading.dense import (
    DepthBatch,
    DepthDraw,
    DepthFrame,
    DepthTestTransform,
    DepthTrainTransform,
    jitter_colours,
    resize_and_crop,
)
from harness.data.storage.targets import encode_depth

CPU = torch.device("cpu")
PAPER = DepthTrainTransform(
    frame=(240, 320),
    crop=(228, 304),
    flip=0.5,
    grayscale=0.3,
    brightness=0.1255,
    saturation=(0.5, 1.5),
    hue=0.2,
    seed=3,
)


def scene(height: int, width: int) -> tuple[np.ndarray, np.ndarray]:
    """Return a random image, and a depth map in which all depths are different."""
    pixels = np.random.default_rng(0).integers(0, 256, (height, width, 3), dtype=np.uint8)
    return pixels, 1 + np.arange(height * width, dtype=np.float32).reshape(height, width)


def test_the_frames_of_the_paper() -> None:
    """Check that a 640 x 480 image is halved in size and cropped to its central 304 x 228 pixels, as in the paper.

    Each resulting pixel is the mean of four original pixels, and each resulting depth is one of four original depths.
    """
    pixels, depth = scene(480, 640)
    frame = DepthTestTransform((240, 320), (228, 304))(0, 7, torch.from_numpy(pixels), encode_depth(depth))
    assert frame.number == 7
    assert frame.colours is None
    means = pixels.reshape(240, 2, 320, 2, 3).mean((1, 3))[6:234, 8:312]
    assert tuple(frame.pixels.shape) == (228, 304, 3)
    assert np.abs(frame.pixels.numpy() - means).max() <= 0.5
    four = depth.reshape(240, 2, 320, 2).transpose(0, 2, 1, 3).reshape(240, 320, 4)[6:234, 8:312]
    assert (four == frame.depth.numpy()[..., None]).any(-1).all()


@settings(max_examples=40, deadline=None)
@given(old=st.tuples(*[st.integers(1, 40)] * 2), new=st.tuples(*[st.integers(1, 40)] * 2), data=st.data())
def test_depths_are_never_averaged(old: tuple[int, int], new: tuple[int, int], data: st.DataObject) -> None:
    """Check that resizing a depth map copies the nearest depth and never averages, so missing depths stay missing."""
    height, width = (data.draw(st.integers(1, side)) for side in new)
    pixels, depth = scene(*old)
    depth[::2, ::3], depth[1::3] = 0, np.nan
    image, found = resize_and_crop(torch.from_numpy(pixels), depth, new, (height, width))
    assert tuple(found.shape) == (height, width) == tuple(image.shape[:2])
    for y, x in np.ndindex(height, width):
        centre = (Fraction(2 * (y + (new[0] - height) // 2) + 1, 2), Fraction(2 * (x + (new[1] - width) // 2) + 1, 2))
        row, column = (floor(at * before / after) for at, before, after in zip(centre, old, new, strict=True))
        np.testing.assert_equal(found[y, x].item(), depth[row, column].item())


def test_pixels_and_depths_are_mirrored_together() -> None:
    """Check that pixels and depths are mirrored together."""
    depth = np.tile(np.arange(1, 41, dtype=np.float32), (30, 1))
    pixels = torch.from_numpy(np.repeat(depth[..., None].astype(np.uint8), 3, axis=2))
    seen = set()
    for epoch in range(8):
        frame = DepthTrainTransform((30, 40), (20, 30), 0.5, 0.0, 0.0, (1.0, 1.0), 0.0, seed=1)(
            epoch, 5, pixels, encode_depth(depth)
        )
        assert torch.equal(frame.pixels[..., 0].float(), frame.depth)
        seen.add(tuple(frame.depth[0].tolist()))
        assert torch.equal(frame.depth, frame.depth[:1].expand(20, 30))
    straight = tuple(float(value) for value in range(6, 36))
    assert seen == {straight, straight[::-1]}


def drawn(frame: DepthTrainTransform, epochs: range, numbers: range) -> np.ndarray:
    """Return one row for each image and epoch: whether the image was mirrored, and its colour changes."""
    pixels, depth = torch.zeros(4, 8, 3, dtype=torch.uint8), np.tile(np.arange(1, 9, dtype=np.float32), (4, 1))
    rows = []
    for epoch in epochs:
        for number in numbers:
            made = frame(epoch, number, pixels, encode_depth(depth))
            assert made.colours is not None
            rows.append((float(made.depth[0, 0] > made.depth[0, -1]), *made.colours))
    return np.array(rows)


SMALL = DepthTrainTransform((4, 8), (4, 8), 0.5, 0.3, 0.1255, (0.5, 1.5), 0.2, seed=3)


def test_probabilities_and_ranges_of_the_draws() -> None:
    """Check that the random augmentations are independent, and have the paper's probabilities and ranges."""
    found = drawn(SMALL, range(2), range(600))
    assert found[:, 0].mean() == pytest.approx(0.5, abs=0.06)
    assert found[:, 1].mean() == pytest.approx(0.3, abs=0.06)
    for values, (low, high) in zip(found.T[2:], ((-0.1255, 0.1255), (0.5, 1.5), (-0.2, 0.2)), strict=True):
        assert low <= values.min() < low + 0.01 * (high - low)
        assert high >= values.max() > high - 0.01 * (high - low)
        assert values.mean() == pytest.approx((low + high) / 2, abs=0.03 * (high - low))
    tied = np.corrcoef(found.T) - np.eye(5)
    assert np.abs(tied).max() < 0.1


def test_draws_depend_only_on_the_image_and_the_epoch() -> None:
    """Check that random parameters depend on the image and the epoch, but not on the ranges of other parameters."""
    found = drawn(SMALL, range(2), range(20))
    assert np.array_equal(found, drawn(SMALL, range(2), range(20)))
    assert len(np.unique(found[:, 2])) == 40
    other = drawn(DepthTrainTransform((4, 8), (4, 8), 0.5, 0.9, 0.1255, (0.2, 3.0), 0.2, seed=3), range(2), range(20))
    assert np.array_equal(found[:, [0, 2, 4]], other[:, [0, 2, 4]])
    assert [slot.name for slot in DepthDraw] == ["FLIP", "GRAYSCALE", "BRIGHTNESS", "SATURATION", "HUE"]


def by_hand(rgb: np.ndarray, grey: bool, brightness: float, factor: float, turn: float) -> list[float]:
    """Return the colour of one pixel after all colour changes, computed by Python's colorsys."""
    if grey:
        rgb = np.full(3, rgb @ (0.2989, 0.587, 0.114))
    rgb = np.clip(rgb + brightness, 0, 1)
    hue, saturation, value = colorsys.rgb_to_hsv(*rgb)
    return list(colorsys.hsv_to_rgb((hue + turn) % 1, min(1.0, saturation * factor), value))


def test_colour_operations_equal_colorsys() -> None:
    """Check the colour operations and their order against Python's colorsys."""
    rng = np.random.default_rng(1)
    x = rng.uniform(size=(6, 3, 4, 5))
    colours = np.stack(
        [np.arange(6) % 2, rng.uniform(-0.3, 0.3, 6), rng.uniform(0, 3, 6), rng.uniform(-0.5, 0.5, 6)], 1
    )
    found = jitter_colours(torch.from_numpy(x), torch.from_numpy(colours)).numpy()
    for image, made, (grey, brightness, factor, turn) in zip(x, found, colours, strict=True):
        for y, column in np.ndindex(4, 5):
            wanted = by_hand(image[:, y, column], bool(grey), brightness, factor, turn)
            np.testing.assert_allclose(made[:, y, column], wanted, rtol=0, atol=1e-12)


def test_images_are_normalised_last() -> None:
    """Check that images are normalised after their colours have been changed."""
    pixels = torch.tensor([[[255, 102, 51]]], dtype=torch.uint8)
    depth = torch.ones(1, 1)
    mean, std = (0.5, 0.25, 0.1), (0.2, 0.5, 0.1)
    plain = DepthBatch.stack([DepthFrame(4, pixels, depth), DepthFrame(9, pixels, depth)], CPU)
    assert plain.numbers.tolist() == [4, 9]
    wanted = [(1.0 - 0.5) / 0.2, (0.4 - 0.25) / 0.5, (0.2 - 0.1) / 0.1]
    assert plain.normalized_images(mean, std, torch.float64)[1, :, 0, 0].tolist() == pytest.approx(wanted)
    bright = [DepthFrame(one, pixels, depth, (0.0, 0.1 * one, 1.0, 0.0)) for one in (0, 1)]
    made = DepthBatch.stack(bright, CPU).normalized_images(mean, std, torch.float64)[..., 0, 0]
    assert made[0].tolist() == pytest.approx(wanted)
    assert made[1].tolist() == pytest.approx([wanted[0], wanted[1] + 0.1 / 0.5, wanted[2] + 0.1 / 0.1])
