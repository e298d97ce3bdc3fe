"""RandAugment (Cubuk et al. 2020): apply randomly chosen operations to uint8 crops, one after the other.

There are fourteen operations, with the same strengths as in torchvision. Areas that an operation leaves empty are
black.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor
from torchvision.transforms.v2 import functional as F

from harness.data.augmentation.random_params import RANDAUGMENT_LEVELS, ViewParams

# a function of images (B, 3, H, W) and the strength of the change, whose sign gives the direction
Operation = Callable[[Tensor, int], Tensor]
MAX_SHEAR, MAX_SHIFT, MAX_ROTATION_DEGREES, MAX_COLOUR_CHANGE = (
    0.3,
    150 / 331,
    30.0,
    0.9,
)  # largest shear (as a tangent), shift (as a fraction of the side), rotation (in degrees), and colour change (factor)
MAX_POSTERIZE_BITS = 4  # largest number of bits that are removed from a value


def randaugment(crops: Tensor, params: ViewParams) -> Tensor:
    """Apply to each crop in a batch (B, H, W, 3) the operations that were randomly selected for it.

    Images with the same operation and strength are processed together.
    """
    images = crops.permute(0, 3, 1, 2).clone()
    for operations, levels in zip(params.operations.T, params.levels.T, strict=True):
        for number, level in sorted(set(zip(operations.tolist(), levels.tolist(), strict=True))):
            rows = np.flatnonzero((operations == number) & (levels == level))
            images[rows] = OPERATIONS[number](images[rows], level)
    return images.permute(0, 2, 3, 1).contiguous()


def _magnitude(most: float, level: int) -> float:
    """Return level / 30 times the largest value `most`, in single precision as in torchvision."""
    return math.copysign(float(torch.linspace(0, most, RANDAUGMENT_LEVELS + 1)[abs(level)]), level)


def _shear(images: Tensor, x: float = 0.0, y: float = 0.0) -> Tensor:
    """Shear images by the angles whose tangents are `x` and `y`; the upper left corner stays in place."""
    degrees = [math.degrees(math.atan(x)), math.degrees(math.atan(y))]
    sheared: Tensor = F.affine(images, angle=0.0, translate=[0, 0], scale=1.0, shear=degrees, center=[0.0, 0.0])
    return sheared


def _shift(images: Tensor, x: float = 0.0, y: float = 0.0) -> Tensor:
    """Shift images by a whole number of pixels."""
    shifted: Tensor = F.affine(images, angle=0.0, translate=[int(x), int(y)], scale=1.0, shear=[0.0, 0.0])
    return shifted


# The operations are in torchvision's order. Append new operations at the end.
OPERATIONS: tuple[Operation, ...] = (
    lambda images, _: images,
    lambda images, level: _shear(images, x=_magnitude(MAX_SHEAR, level)),
    lambda images, level: _shear(images, y=_magnitude(MAX_SHEAR, level)),
    lambda images, level: _shift(images, x=_magnitude(MAX_SHIFT * images.shape[3], level)),
    lambda images, level: _shift(images, y=_magnitude(MAX_SHIFT * images.shape[2], level)),
    lambda images, level: F.rotate(images, _magnitude(MAX_ROTATION_DEGREES, level)),
    lambda images, level: F.adjust_brightness(images, 1 + _magnitude(MAX_COLOUR_CHANGE, level)),
    lambda images, level: F.adjust_saturation(images, 1 + _magnitude(MAX_COLOUR_CHANGE, level)),
    lambda images, level: F.adjust_contrast(images, 1 + _magnitude(MAX_COLOUR_CHANGE, level)),
    lambda images, level: F.adjust_sharpness(images, 1 + _magnitude(MAX_COLOUR_CHANGE, level)),
    lambda images, level: F.posterize(images, 8 - round(MAX_POSTERIZE_BITS * abs(level) / RANDAUGMENT_LEVELS)),
    lambda images, level: F.solarize(images, 255 * (1 - abs(level) / RANDAUGMENT_LEVELS)),
    lambda images, _: F.autocontrast(images),
    lambda images, _: F.equalize(images),
)
