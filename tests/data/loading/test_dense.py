"""Test the loading of whole images with their targets, and their crops for segmentation and depth estimation."""

import colorsys
import io
import math
import shutil
import threading
from collections.abc import Iterator
from fractions import Fraction
from math import floor
from pathlib import Path

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from numpy.typing import NDArray
from PIL import Image
from torch import Tensor

from harness.data.loading.dense import DenseLoader, draw_uniforms
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.beton import Beton, DamagedDatasetError
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import VOID, decode_mask, encode_depth, encode_mask
from harness.evaluation.depth.frames import (
    DepthBatch,
    DepthDraw,
    DepthFrame,
    DepthTestTransform,
    DepthTrainTransform,
    jitter_colours,
    resize_and_crop,
)
from harness.evaluation.segmentation.crops import (
    MaskBatch,
    MaskCrop,
    SegmentationTestTransform,
    SegmentationTrainTransform,
    flip_horizontally,
    scale_and_crop,
)
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

NAME = "voc2012-synthetic"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a data directory with images of many sizes and their masks."""
    directory = tmp_path_factory.mktemp("scenes")
    prepare_dataset(NAME, directory, lambda _: None)
    return directory


@pytest.fixture
def dataset(folder: Path) -> Dataset:
    return open_dataset(NAME, folder)


@pytest.fixture(params=[1, 3])
def scenes(dataset: Dataset, request: pytest.FixtureRequest) -> Iterator[DenseLoader]:
    """Return a loader of the validation images that uses one or three threads."""
    made = DenseLoader(dataset, "valid", request.param)
    yield made
    made.close()


def kept(place: int, number: int, pixels: Tensor, target: bytes) -> tuple[int, int, Tensor, bytes]:
    return place, number, pixels, target


def test_images_come_in_order_with_their_masks(dataset: Dataset, scenes: DenseLoader) -> None:
    order = np.random.default_rng(0).permutation(len(scenes))[:11]
    batches = list(scenes.batches(order, 4, kept))
    assert [len(batch) for batch in batches] == [4, 4, 3]
    found = [one for batch in batches for one in batch]
    file = Beton(dataset.beton_path("valid"))
    where = {int(number): position for position, number in enumerate(file.indices)}
    assert [place for place, *_ in found] == list(range(11))
    assert [number for _, number, *_ in found] == dataset.image_numbers("valid")[order].tolist()
    for _, number, pixels, target in found:
        with Image.open(io.BytesIO(file.image_bytes(where[number]).tobytes())) as image:
            expected = np.array(image.convert("RGB")).astype(int)
        assert pixels.shape == expected.shape
        assert np.abs(pixels.numpy().astype(int) - expected).max() <= 1
        assert target == file.target(where[number])
        assert decode_mask(target).shape == pixels.shape[:2]


def test_an_error_in_a_thread_is_raised_in_the_caller(scenes: DenseLoader) -> None:

    def make(place: int, *_all: object) -> int:
        if place == 5:
            raise InterruptedError("five")
        return place

    reading = scenes.batches(np.arange(12), 4, make)
    assert next(reading) == [0, 1, 2, 3]
    with pytest.raises(InterruptedError, match="five"):
        next(reading)
    assert [one for batch in scenes.batches(np.arange(3), 4, make) for one in batch] == [0, 1, 2]


def test_only_a_few_batches_are_read_ahead(scenes: DenseLoader) -> None:
    """Check that at most a few batches are read ahead, so that memory use stays low."""
    made = 0
    lock = threading.Lock()

    def make(*_all: object) -> None:
        nonlocal made
        with lock:
            made += 1

    reading = scenes.batches(np.arange(len(scenes)), 2, make)
    next(reading)
    reading.close()  # type: ignore[attr-defined]  # a generator
    assert 2 <= made <= 6


def test_a_damaged_image_is_named(folder: Path, tmp_path: Path) -> None:
    shutil.copytree(folder / NAME, tmp_path / NAME)
    broken = open_dataset(NAME, tmp_path)
    file = Beton(broken.beton_path("valid"))
    position = int(broken.positions("valid")[2])
    with file.path.open("r+b") as raw:
        raw.seek(int(file.starts[position]))
        raw.write(b"\0" * 64)
    scenes = DenseLoader(open_dataset(NAME, tmp_path), "valid", 1)
    with raises_naming(DamagedDatasetError, file.path, file.indices[position]):
        list(scenes.batches(np.arange(4), 4, kept))
    scenes.close()


def test_draws_depend_only_on_seed_epoch_image_and_slot() -> None:
    assert np.array_equal(draw_uniforms(1, 2, 3, 9)[:5], draw_uniforms(1, 2, 3, 5))
    many = np.concatenate(
        [draw_uniforms(seed, epoch, number, 5) for seed in (0, 1) for epoch in (0, 1) for number in (0, 1)]
    )
    assert len(np.unique(many)) == many.size == 40
    wide = np.concatenate([draw_uniforms(0, 0, number, 8) for number in range(500)])
    assert (wide.min(), wide.max()) == pytest.approx((0, 1), abs=0.01)
    assert wide.max() < 1
    assert wide.mean() == pytest.approx(0.5, abs=0.02)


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
def test_every_pixel_of_a_crop_equals_a_direct_calculation(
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


def drawn_crops(size: int, sides: tuple[int, int], **changes: object) -> list[MaskCrop]:
    """Return the random crops that one image gets in 200 epochs."""
    make = SegmentationTrainTransform(**{"size": size, "scales": (0.5, 2.0), "flip": 0.5, "seed": 1, **changes})  # type: ignore[arg-type]
    pixels, mask = image(*sides)
    return [make(epoch, 3, pixels, encode_mask(mask)) for epoch in range(200)]


def test_scales_are_uniform_and_equal_for_both_sides() -> None:
    """Check that an image's random scale is uniform between 0.5 and 2, and the same for its height and width.

    In this test, the scaled image always fits into the crop, so its size in the crop shows the scale.
    """
    heights, widths = [], []
    for crop in drawn_crops(200, (40, 60)):
        top, bottom, left, right = crop.inside
        heights.append((bottom - top) / 40)
        widths.append((right - left) / 60)
        assert abs(heights[-1] - widths[-1]) <= 0.5 / 40 + 0.5 / 60
    assert (min(widths), max(widths)) == pytest.approx((0.5, 2.0), abs=0.03)
    assert np.histogram(widths, 3, (0.5, 2.0))[0] == pytest.approx([67, 67, 67], abs=25)


@pytest.mark.parametrize(("size", "side"), soak_except([(10, 13), (13, 10), (10, 10)], (10, 13), (13, 10)))
def test_all_positions_of_the_crop_are_equally_likely(size: int, side: int) -> None:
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


@pytest.mark.slow
def test_a_flip_mirrors_pixels_mask_and_padding() -> None:
    for plain, flipped in zip(drawn_crops(50, (40, 30), flip=0.0), drawn_crops(50, (40, 30), flip=1.0), strict=True):
        assert torch.equal(flipped.pixels, plain.pixels.flip(1))
        assert torch.equal(flipped.mask, plain.mask.flip(1))
        assert flipped.inside == flip_horizontally(plain).inside
        _, _, left, right = flipped.inside
        assert (flipped.mask[:, left:right] != VOID).any(0).all()
        assert (flipped.mask[:, :left] == VOID).all()
        assert (flipped.mask[:, right:] == VOID).all()
    half = drawn_crops(50, (40, 30), flip=0.5)
    same = sum(
        torch.equal(one.mask, other.mask) for one, other in zip(half, drawn_crops(50, (40, 30), flip=0.0), strict=True)
    )
    assert 70 <= same <= 130


def test_a_crop_depends_only_on_seed_epoch_and_image() -> None:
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


def test_a_larger_image_is_cropped_at_its_centre() -> None:
    pixels, mask = image(9, 12)
    crop = SegmentationTestTransform(5)(0, 1, pixels, encode_mask(mask))
    assert torch.equal(crop.pixels, pixels[2:7, 3:8])
    assert np.array_equal(crop.mask.numpy(), mask[2:7, 3:8])
    assert crop.inside == (0, 5, 0, 5)


def test_the_padding_is_0_after_normalisation() -> None:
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


def scene(height: int, width: int) -> tuple[np.ndarray, np.ndarray]:
    """Return a random image, and a depth map in which all depths are different."""
    pixels = np.random.default_rng(0).integers(0, 256, (height, width, 3), dtype=np.uint8)
    return pixels, 1 + np.arange(height * width, dtype=np.float32).reshape(height, width)


def test_a_frame_is_halved_and_cropped_as_in_the_paper() -> None:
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


def drawn_frames(frame: DepthTrainTransform, epochs: range, numbers: range) -> np.ndarray:
    """Return one row for each image and epoch: whether the image was mirrored, and its colour changes."""
    pixels = torch.zeros(4, 8, 3, dtype=torch.uint8)
    depth = np.tile(np.arange(1, 9, dtype=np.float32), (4, 1))
    rows = []
    for epoch in epochs:
        for number in numbers:
            made = frame(epoch, number, pixels, encode_depth(depth))
            assert made.colours is not None
            rows.append((float(made.depth[0, 0] > made.depth[0, -1]), *made.colours))
    return np.array(rows)


SMALL = DepthTrainTransform((4, 8), (4, 8), 0.5, 0.3, 0.1255, (0.5, 1.5), 0.2, seed=3)


def test_depth_draws_have_the_papers_probabilities_and_ranges() -> None:
    found = drawn_frames(SMALL, range(2), range(600))
    assert found[:, 0].mean() == pytest.approx(0.5, abs=0.06)
    assert found[:, 1].mean() == pytest.approx(0.3, abs=0.06)
    for values, (low, high) in zip(found.T[2:], ((-0.1255, 0.1255), (0.5, 1.5), (-0.2, 0.2)), strict=True):
        assert low <= values.min() < low + 0.01 * (high - low)
        assert high >= values.max() > high - 0.01 * (high - low)
        assert values.mean() == pytest.approx((low + high) / 2, abs=0.03 * (high - low))
    tied = np.corrcoef(found.T) - np.eye(5)
    assert np.abs(tied).max() < 0.1


def test_depth_draws_do_not_depend_on_the_ranges_of_other_parameters() -> None:
    found = drawn_frames(SMALL, range(2), range(20))
    assert np.array_equal(found, drawn_frames(SMALL, range(2), range(20)))
    assert len(np.unique(found[:, 2])) == 40
    other = drawn_frames(
        DepthTrainTransform((4, 8), (4, 8), 0.5, 0.9, 0.1255, (0.2, 3.0), 0.2, seed=3), range(2), range(20)
    )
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
