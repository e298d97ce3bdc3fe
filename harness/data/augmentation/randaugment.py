"""RandAugment (Cubuk et al. 2020): apply randomly chosen operations to uint8 crops, one after the other.

The sixteen operations and their strengths are those of the code that the authors have released (tensorflow/tpu,
efficientnet/autoaugment.py), because their recommended magnitudes refer to it. Our magnitude 30 is their magnitude 10.
That code gives lengths in pixels; here they are the same fraction of every image as of an image of 224 px.

As in that code, posterize and solarize get weaker with the magnitude, and the colour operations leave an image
unchanged at half of the full magnitude. torchvision's RandAugment differs in all of this.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor
from torchvision.transforms.v2 import functional as F

from harness.core.array_types import Floats
from harness.data.augmentation.random_params import RANDAUGMENT_LEVELS, ViewParams

# A function of images (B, 3, H, W), a strength from -1 to 1 and each image's entry of `ViewParams.places`. Only
# rotation, shear and shift use the sign of the strength.
Operation = Callable[[Tensor, float, Floats], Tensor]
GREY = 128  # fills the areas that an operation leaves empty
MAX_SHEAR = 0.3  # as a tangent
MAX_ROTATION_DEGREES = 30.0
MAX_SHIFT = 100 / 224  # as a fraction of the side
MAX_CUTOUT_RADIUS = 40 / 224  # as a fraction of the side
MAX_KEPT_BITS = 4
MAX_ADDITION = 110
# The released code means to change the contrast around the mean grey of the image, but computes the number of pixels
# divided by 256 instead.
CONTRAST_CENTRE = 224 * 224 // 256


def randaugment(crops: Tensor, params: ViewParams) -> Tensor:
    """Apply to each crop in a batch (B, H, W, 3) the operations that were randomly selected for it.

    Images with the same operation and strength are processed together.
    """
    images = crops.permute(0, 3, 1, 2).clone()
    for turn, (operations, levels) in enumerate(zip(params.operations.T, params.levels.T, strict=True)):
        for number, level in sorted(set(zip(operations.tolist(), levels.tolist(), strict=True))):
            rows = np.flatnonzero((operations == number) & (levels == level))
            images[rows] = OPERATIONS[number](images[rows], level / RANDAUGMENT_LEVELS, params.places[rows, turn])
    return images.permute(0, 2, 3, 1).contiguous()


def _colour_factor(strength: float) -> float:
    return 0.1 + 1.8 * abs(strength)


def _change_contrast(images: Tensor, factor: float) -> Tensor:
    return (CONTRAST_CENTRE + factor * (images.float() - CONTRAST_CENTRE)).clamp_(0, 255).to(torch.uint8)


def _shear(images: Tensor, x: float = 0.0, y: float = 0.0) -> Tensor:
    """Shear images by the angles whose tangents are `x` and `y`; the upper left corner stays in place."""
    degrees = [math.degrees(math.atan(x)), math.degrees(math.atan(y))]
    sheared: Tensor = F.affine(images, 0.0, translate=[0, 0], scale=1.0, shear=degrees, center=[0.0, 0.0], fill=[GREY])
    return sheared


def _shift(images: Tensor, x: float = 0.0, y: float = 0.0) -> Tensor:
    """Shift images by these fractions of their sides, rounded to whole pixels."""
    pixels = [round(x * images.shape[3]), round(y * images.shape[2])]
    shifted: Tensor = F.affine(images, 0.0, translate=pixels, scale=1.0, shear=[0.0, 0.0], fill=[GREY])
    return shifted


def _cut_out(images: Tensor, strength: float, places: Floats) -> Tensor:
    """Fill a square of each image with grey, in place; its centre is any pixel, so it may extend beyond the image."""
    height, width = images.shape[2:]
    radius = round(abs(strength) * MAX_CUTOUT_RADIUS * min(height, width))
    for image, place in zip(images, places, strict=True):
        row, column = divmod(int(place * height * width), width)
        image[:, max(row - radius, 0) : row + radius, max(column - radius, 0) : column + radius] = GREY
    return images


def _solarize(images: Tensor, threshold: int) -> Tensor:
    """Invert the values from `threshold` upwards; the threshold may be 256, which uint8 cannot hold."""
    return torch.where(images.short() < threshold, images, 255 - images)


def _brighten_dark_values(images: Tensor, addition: int) -> Tensor:
    return torch.where(images < GREY, images + addition, images)


# The operations are in the order of the released code.
OPERATIONS: tuple[Operation, ...] = (
    lambda images, *_: F.autocontrast(images),
    lambda images, *_: F.equalize(images),
    lambda images, *_: F.invert(images),
    lambda images, strength, _: F.rotate(images, MAX_ROTATION_DEGREES * strength, fill=[GREY]),
    lambda images, strength, _: F.posterize(images, int(MAX_KEPT_BITS * abs(strength))),
    lambda images, strength, _: _solarize(images, int(256 * abs(strength))),
    lambda images, strength, _: F.adjust_saturation(images, _colour_factor(strength)),
    lambda images, strength, _: _change_contrast(images, _colour_factor(strength)),
    lambda images, strength, _: F.adjust_brightness(images, _colour_factor(strength)),
    lambda images, strength, _: F.adjust_sharpness(images, _colour_factor(strength)),
    lambda images, strength, _: _shear(images, x=MAX_SHEAR * strength),
    lambda images, strength, _: _shear(images, y=MAX_SHEAR * strength),
    lambda images, strength, _: _shift(images, x=MAX_SHIFT * strength),
    lambda images, strength, _: _shift(images, y=MAX_SHIFT * strength),
    _cut_out,
    lambda images, strength, _: _brighten_dark_values(images, int(MAX_ADDITION * abs(strength))),
)
