"""Cut squares from images and their masks: at random for training, and from the centre for scores."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum, auto, unique

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from harness.core.devices import copy_arrays_to_device
from harness.data.augmentation import augment
from harness.data.loading.dense import draw_uniforms, sample_nearest
from harness.data.storage.targets import VOID, decode_mask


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
    labels[top:bottom, left:right] = sample_nearest(mask, scaled, y, x)
    return MaskCrop(number, square, torch.from_numpy(labels), (top, bottom, left, right))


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
