"""Cut the centre from images and their depth maps; flip and recolour it at random for training."""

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
from harness.data.storage.targets import decode_depth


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
    return inside, torch.from_numpy(sample_nearest(depth, frame, y, x))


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
