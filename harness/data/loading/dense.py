"""Load whole images with their targets for detection, segmentation and depth, and crop them for the latter two.

Training crops are random, and test crops are cut from the centre. Masks and depth maps move with their images.
"""

from __future__ import annotations

import functools
import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from enum import IntEnum, auto, unique
from typing import TypeVar

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from harness.core.array_types import Floats, Integers
from harness.core.devices import copy_arrays_to_device
from harness.core.parallel_map import map_in_order, usable_cores
from harness.data.augmentation import augment, philox
from harness.data.loading.loader import PREFETCH_BATCHES, decode_image
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import VOID, decode_depth, decode_mask

ExampleT = TypeVar("ExampleT")

# A function that processes a loaded image. The arguments of a `Transform` function are the image's index in the
# requested sequence, its number in the dataset, its pixels (H, W, 3) and its target.
Transform = Callable[[int, int, Tensor, bytes], ExampleT]

_DENSE_KEY = 3  # part of the key of the random number generator; shuffling and views use other values


class DenseLoader:
    """The images of a split with their targets, addressed by their position in the split, which starts at 0."""

    def __init__(self, dataset: Dataset, split: str, threads: int) -> None:
        self.numbers: Integers = dataset.image_numbers(split)
        self._beton = Beton(dataset.beton_path(split))
        self._positions = dataset.positions(split)
        self._pool = ThreadPoolExecutor(min(threads, usable_cores()), thread_name_prefix="scenes")

    def __len__(self) -> int:
        return len(self.numbers)

    def batches(self, order: Integers, batch: int, transform: Transform[ExampleT]) -> Iterator[list[ExampleT]]:
        """Call `transform` for the images at the positions in `order`, and yield its results in batches.

        The last batch may be smaller. Several threads decode images and call `transform` for a few batches in advance.
        The result of `transform` must therefore not depend on when or in which thread it is called.
        """
        load = functools.partial(self._load_example, transform, order)
        examples = map_in_order(self._pool, load, range(len(order)), PREFETCH_BATCHES * batch)
        while next_batch := list(itertools.islice(examples, batch)):
            yield next_batch

    def close(self) -> None:
        """Stop the threads that decode images."""
        self._pool.shutdown(cancel_futures=True)

    def _load_example(self, transform: Transform[ExampleT], order: Integers, place: int) -> ExampleT:
        at = int(order[place])
        position = int(self._positions[at])
        self._beton.read_ahead(self._positions[at : at + 1])
        self._beton.verify(self._positions[at : at + 1])
        pixels = decode_image(self._beton, position)
        return transform(place, int(self.numbers[at]), pixels, self._beton.target(position))


def draw_uniforms(seed: int, epoch: int, number: int, slots: int) -> Floats:
    """Return `slots` random numbers in [0, 1), which depend only on the seed, the epoch and the image.

    Each augmentation parameter has its own random number, so a change to one parameter does not affect the others.
    """
    blocks = np.arange(math.ceil(slots / 4), dtype=np.uint64)  # a counter gives four numbers
    words = philox.random_words((blocks, np.uint64(0), np.uint64(number), np.uint64(epoch)), (seed, _DENSE_KEY))
    return philox.to_uniform(words.reshape(-1))[:slots]


@unique
class CropDraw(IntEnum):
    """For each augmentation parameter, the index of the random number that determines it.

    Append new parameters at the end, because a different order would change the crops of existing runs.
    """

    SCALE = 0
    TOP = auto()
    LEFT = auto()
    FLIP = auto()


@dataclass(frozen=True)
class MaskCrop:
    """A square part of an image and of its mask.

    `number` is the image's number in the dataset. `pixels` (S, S, 3) and `mask` (S, S) have the type uint8. `inside`
    holds the top, bottom, left and right limits of the part of the square that the image fills. Outside this part, the
    mask is VOID.
    """

    number: int
    pixels: Tensor
    mask: Tensor
    inside: tuple[int, int, int, int]


@dataclass(frozen=True)
class MaskBatch:
    """A batch of `MaskCrop` objects on a device."""

    numbers: Tensor
    pixels: Tensor
    masks: Tensor
    inside: Tensor

    @classmethod
    def stack(cls, crops: Sequence[MaskCrop], device: torch.device) -> MaskBatch:
        """Combine crops into a batch."""
        columns = {
            "numbers": np.array([crop.number for crop in crops]),
            "pixels": np.stack([crop.pixels.numpy() for crop in crops]),
            "masks": np.stack([crop.mask.numpy() for crop in crops]),
            "inside": np.array([crop.inside for crop in crops]),
        }
        return cls(**copy_arrays_to_device(columns, device))

    def normalized_images(
        self, mean: tuple[float, float, float], std: tuple[float, float, float], dtype: torch.dtype
    ) -> Tensor:
        """Return the normalised images (B, 3, S, S).

        The area outside the original image is 0, which is the mean colour.
        """
        side = torch.arange(self.pixels.shape[1], device=self.pixels.device)
        top, bottom, left, right = self.inside[:, :, None].unbind(1)
        rows = (side >= top) & (side < bottom)
        columns = (side >= left) & (side < right)
        image = (rows[:, :, None] & columns[:, None])[:, None]
        return augment.normalize(self.pixels.permute(0, 3, 1, 2).to(dtype).div_(255), mean, std).where(image, 0.0)


@dataclass(frozen=True)
class SegmentationTrainTransform:
    """Scales an image by a random factor from `scales`, cuts out a random square of `size` and flips it at random.

    `flip` is the probability of a horizontal flip. All positions of the square inside the image are equally likely. If
    the image is smaller than the square, all positions of the image inside the square are equally likely.
    """

    size: int
    scales: tuple[float, float]
    flip: float
    seed: int

    def __call__(self, epoch: int, number: int, pixels: Tensor, target: bytes) -> MaskCrop:
        """Return the random crop of an image for one epoch."""
        u = draw_uniforms(self.seed, epoch, number, len(CropDraw))
        low, high = self.scales
        scale = low + (high - low) * u[CropDraw.SCALE]
        height, width = (max(1, round(side * scale)) for side in pixels.shape[:2])
        top = _random_offset(height - self.size, u[CropDraw.TOP])
        left = _random_offset(width - self.size, u[CropDraw.LEFT])
        crop = scale_and_crop(number, pixels, decode_mask(target), (height, width), (top, left), self.size)
        return flip_horizontally(crop) if u[CropDraw.FLIP] < self.flip else crop


@dataclass(frozen=True)
class SegmentationTestTransform:
    """Cuts out the central square of `size` pixels, without scaling the image."""

    size: int

    def __call__(self, _order_index: int, number: int, pixels: Tensor, target: bytes) -> MaskCrop:
        """Return the central square of an image.

        If the image is smaller than the square, it is placed in the centre.
        """
        height, width = pixels.shape[:2]
        corner = (height - self.size) // 2, (width - self.size) // 2
        return scale_and_crop(number, pixels, decode_mask(target), (height, width), corner, self.size)


def scale_and_crop(
    number: int,
    pixels: Tensor,
    mask: NDArray[np.uint8],
    scaled: tuple[int, int],
    corner: tuple[int, int],
    size: int,
) -> MaskCrop:
    """Scale an image to the height and width in `scaled`, and cut out the square that begins at `corner`.

    `corner` may be negative if the image is smaller than the square. Pixels are interpolated bilinearly, and each mask
    value is copied from the nearest pixel. Images and masks are resized with half-pixel centres and without
    antialiasing.
    """
    if scaled != tuple(pixels.shape[:2]):
        pixels = F.interpolate(pixels.permute(2, 0, 1)[None], scaled, mode="bilinear")[0].permute(1, 2, 0)
    height, width = scaled
    first_row, first_column = corner
    # the part of the square that the image fills
    top = max(0, -first_row)
    bottom = min(size, height - first_row)
    left = max(0, -first_column)
    right = min(size, width - first_column)
    y = np.arange(top, bottom) + first_row
    x = np.arange(left, right) + first_column

    square = torch.zeros(size, size, 3, dtype=torch.uint8)
    square[top:bottom, left:right] = pixels[y[0] : y[-1] + 1, x[0] : x[-1] + 1]
    labels = np.full((size, size), VOID, np.uint8)
    labels[top:bottom, left:right] = _sample_nearest(mask, scaled, y, x)
    return MaskCrop(number, square, torch.from_numpy(labels), (top, bottom, left, right))


def _sample_nearest(values: np.ndarray, resized: tuple[int, int], y: np.ndarray, x: np.ndarray) -> np.ndarray:
    """Return the rows `y` and columns `x` of a map that is resized by taking the nearest pixel."""
    rows = (2 * y + 1) * values.shape[0] // (2 * resized[0])
    columns = (2 * x + 1) * values.shape[1] // (2 * resized[1])
    return values[rows[:, None], columns]


def flip_horizontally(crop: MaskCrop) -> MaskCrop:
    """Flip a crop horizontally."""
    top, bottom, left, right = crop.inside
    inside = top, bottom, len(crop.mask) - right, len(crop.mask) - left
    return MaskCrop(crop.number, crop.pixels.flip(1), crop.mask.flip(1), inside)


def _random_offset(slack: int, u: float) -> int:
    """Return the square's offset in the image along one axis, a random whole number between 0 and `slack`.

    `slack` is the image's side along this axis minus the square's side, and may be negative.
    """
    place = int(u * (abs(slack) + 1))
    return place if slack >= 0 else -place


@unique
class DepthDraw(IntEnum):
    """For each augmentation parameter, the index of the random number that determines it.

    Append new parameters at the end, because a different order would change the images of existing runs.
    """

    FLIP = 0
    GRAYSCALE = auto()
    BRIGHTNESS = auto()
    SATURATION = auto()
    HUE = auto()


@dataclass(frozen=True)
class DepthFrame:
    """The central part of an image, with the depth of each pixel.

    `number` is the image's number in the dataset, and `pixels` has the shape (H, W, 3) and the type uint8. `depth` (H,
    W) is in metres, and is 0 or not finite where no depth was measured. `colours` holds the arguments of
    `jitter_colours`, or None if the colours stay unchanged.
    """

    number: int
    pixels: Tensor
    depth: Tensor
    colours: tuple[float, ...] | None = None


@dataclass(frozen=True)
class DepthBatch:
    """A batch of `DepthFrame` objects on a device."""

    numbers: Tensor
    pixels: Tensor
    depths: Tensor
    colours: Tensor | None = None

    @classmethod
    def stack(cls, frames: Sequence[DepthFrame], device: torch.device) -> DepthBatch:
        """Combine frames into a batch; either all of them have `colours`, or none has."""
        columns = {
            "numbers": np.array([frame.number for frame in frames]),
            "pixels": np.stack([frame.pixels.numpy() for frame in frames]),
            "depths": np.stack([frame.depth.numpy() for frame in frames]),
        }
        if frames[0].colours is not None:
            columns["colours"] = np.array([frame.colours for frame in frames], np.float64)
        return cls(**copy_arrays_to_device(columns, device))

    def normalized_images(
        self, mean: tuple[float, float, float], std: tuple[float, float, float], dtype: torch.dtype
    ) -> Tensor:
        """Return the images after recolouring and normalisation: (B, 3, H, W)."""
        x = self.pixels.permute(0, 3, 1, 2).to(dtype).div_(255)
        if self.colours is not None:
            x = jitter_colours(x, self.colours)
        return augment.normalize(x, mean, std)


@dataclass(frozen=True)
class DepthTestTransform:
    """Resizes an image to the height and width in `frame`, and cuts out the central part with the size `crop`."""

    frame: tuple[int, int]
    crop: tuple[int, int]

    def __call__(self, _order_index: int, number: int, pixels: Tensor, target: bytes) -> DepthFrame:
        """Return the central part of an image, as it is used for testing."""
        return DepthFrame(number, *resize_and_crop(pixels, decode_depth(target), self.frame, self.crop))


@dataclass(frozen=True)
class DepthTrainTransform:
    """Resizes and crops an image like `DepthTestTransform`, then flips it and changes its colours at random.

    `flip` and `grayscale` are probabilities. `brightness` and `hue` are the largest offsets in either direction, and
    `saturation` is the range of the saturation factor.
    """

    frame: tuple[int, int]
    crop: tuple[int, int]
    flip: float
    grayscale: float
    brightness: float
    saturation: tuple[float, float]
    hue: float
    seed: int

    def __call__(self, epoch: int, number: int, pixels: Tensor, target: bytes) -> DepthFrame:
        """Return the central part of an image, flipped at random, with random colour changes for this epoch."""
        u = draw_uniforms(self.seed, epoch, number, len(DepthDraw))
        image, depth = resize_and_crop(pixels, decode_depth(target), self.frame, self.crop)
        if u[DepthDraw.FLIP] < self.flip:
            image = image.flip(1)
            depth = depth.flip(1)
        low, high = self.saturation
        colours = (
            float(u[DepthDraw.GRAYSCALE] < self.grayscale),
            self.brightness * (2 * u[DepthDraw.BRIGHTNESS] - 1),
            low + (high - low) * u[DepthDraw.SATURATION],
            self.hue * (2 * u[DepthDraw.HUE] - 1),
        )
        return DepthFrame(number, image, depth, colours)


def resize_and_crop(
    pixels: Tensor, depth: NDArray[np.float32], frame: tuple[int, int], crop: tuple[int, int]
) -> tuple[Tensor, Tensor]:
    """Resize an image and its depths to the size `frame`, and cut out the central part with the size `crop`.

    Pixels are interpolated bilinearly, which is the mean of 2 x 2 pixels if the size is halved. The depth of a pixel is
    copied from the nearest original pixel, because interpolation could mix in pixels without a measured depth. Images
    and depths are resized with half-pixel centres and without antialiasing.
    """
    # convert to float, because torch rounds twice when it resizes uint8 images, which makes them brighter
    planes = pixels.permute(2, 0, 1)[None].float()
    image = F.interpolate(planes, frame, mode="bilinear")[0].round_().to(torch.uint8).permute(1, 2, 0)
    y = np.arange(crop[0]) + (frame[0] - crop[0]) // 2
    x = np.arange(crop[1]) + (frame[1] - crop[1]) // 2
    inside = image[y[0] : y[-1] + 1, x[0] : x[-1] + 1]
    return inside, torch.from_numpy(_sample_nearest(depth, frame, y, x))


def jitter_colours(x: Tensor, colours: Tensor) -> Tensor:
    """Change the colours of images (B, 3, H, W) with values in [0, 1].

    `colours` (B, 4) holds four numbers for each image, in the order in which they are applied: whether the image
    becomes grey, the brightness offset, the saturation factor and the hue rotation. As in the paper, the change to grey
    comes first, so rotating the hue of a grey image has no effect.
    """
    grey, brightness, saturation, hue = colours.to(x.dtype).unbind(1)
    x = torch.where(grey.bool().view(-1, 1, 1, 1), augment.to_grayscale(x), x)
    x = augment.adjust_brightness(x, brightness)
    x = augment.adjust_saturation(x, saturation)
    return augment.adjust_hue(x, hue)
