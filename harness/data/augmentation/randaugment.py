"""RandAugment (Cubuk et al. 2020): apply randomly chosen operations to uint8 crops, one after the other.

The sixteen operations and their strengths are those of the code that the authors have released (tensorflow/tpu,
efficientnet/autoaugment.py), because their recommended magnitudes refer to it. Our magnitude 30 is their magnitude 10.
That code gives lengths in pixels; here they are the same fraction of every image as of an image of 224 px.

As in that code, posterize and solarize get weaker with the magnitude, and the colour operations leave an image
unchanged at half of the full magnitude. torchvision's RandAugment differs in all of this.
"""

import functools
import math
from collections.abc import Callable

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import avg_pool2d, pad
from torchvision.transforms.v2 import functional as F

from harness.core.array_types import Floats
from harness.core.devices import copy_arrays_to_device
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

    Images with the same operation and strength are processed together. The host selects them, and computes where
    each pixel moves, so that it never waits for a GPU.
    """
    groups = {}
    for turn, (operations, levels) in enumerate(zip(params.operations.T, params.levels.T, strict=True)):
        for number, level in sorted(set(zip(operations.tolist(), levels.tolist(), strict=True))):
            groups[turn, number, level] = np.flatnonzero((operations == number) & (levels == level))
    on_device = copy_arrays_to_device({str(group): rows for group, rows in groups.items()}, crops.device)

    images = crops.permute(0, 3, 1, 2).clone()
    for ((turn, number, level), rows), index in zip(groups.items(), on_device.values(), strict=True):
        images[index] = OPERATIONS[number](images[index], level / RANDAUGMENT_LEVELS, params.places[rows, turn])
    return images.permute(0, 2, 3, 1).contiguous()


def _colour_factor(strength: float) -> float:
    return 0.1 + 1.8 * abs(strength)


def _change_contrast(images: Tensor, factor: float) -> Tensor:
    return (CONTRAST_CENTRE + factor * (images.float() - CONTRAST_CENTRE)).clamp_(0, 255).to(torch.uint8)


def _stretch_contrast(images: Tensor) -> Tensor:
    """Map the darkest value of each channel to 0 and the brightest to 255, unless the channel is constant."""
    values = images.float()
    darkest = values.amin(dim=(2, 3), keepdim=True)
    step = (values.amax(dim=(2, 3), keepdim=True) - darkest) * (1 / 255)
    return torch.where(step > 0, (values - darkest) / step, values).clamp_(0, 255).to(torch.uint8)


def _posterize(images: Tensor, bits: int) -> Tensor:
    """Keep the highest bits of each value."""
    step = 2 ** (8 - bits)
    return (images.short() // step * step).to(torch.uint8)


def _sharpen(images: Tensor, factor: float) -> Tensor:
    """Blend the inner pixels with Pillow's smoothing filter, which weights a pixel by 5 and its neighbours by 1."""
    if min(images.shape[2:]) < 3:  # there are no inner pixels
        return images
    values = images.float()
    inner = values[..., 1:-1, 1:-1]
    smooth = ((avg_pool2d(values, 3, stride=1, divisor_override=1) + 4 * inner) / 13).round_()
    inner.add_(smooth - inner, alpha=1 - factor)
    return values.clamp_(0, 255).to(torch.uint8)


def _move_pixels(images: Tensor, move: Callable[..., Tensor], *amounts: float) -> Tensor:
    """Return `move(images, *amounts)` for an operation that only moves pixels."""
    sources = _trace_pixels(move, amounts, images.shape[2], images.shape[3], images.device)
    return pad(images.flatten(2), (1, 0), value=GREY).index_select(2, sources).unflatten(2, images.shape[2:])


@functools.lru_cache
def _trace_pixels(
    move: Callable[..., Tensor], amounts: tuple[float, ...], height: int, width: int, device: torch.device
) -> Tensor:
    """Return the number of the pixel that moves to each place, counting from 1; 0 means that the place stays empty."""
    numbers = torch.arange(1, height * width + 1, dtype=torch.float32).view(1, 1, height, width)
    sources = move(numbers, *amounts).flatten().long().numpy()
    return copy_arrays_to_device({"sources": sources}, device)["sources"]


def _shear(images: Tensor, x: float, y: float) -> Tensor:
    """Shear images by the angles whose tangents are `x` and `y`; the upper left corner stays in place."""
    degrees = [math.degrees(math.atan(x)), math.degrees(math.atan(y))]
    sheared: Tensor = F.affine(images, 0.0, translate=[0, 0], scale=1.0, shear=degrees, center=[0.0, 0.0])
    return sheared


def _shift(images: Tensor, x: float, y: float) -> Tensor:
    """Shift images by these fractions of their sides, rounded to whole pixels."""
    pixels = [round(x * images.shape[3]), round(y * images.shape[2])]
    shifted: Tensor = F.affine(images, 0.0, translate=pixels, scale=1.0, shear=[0.0, 0.0])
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


# The operations are in the order of the released code. Those that are not torchvision's would wait for a GPU there.
OPERATIONS: tuple[Operation, ...] = (
    lambda images, *_: _stretch_contrast(images),
    lambda images, *_: F.equalize(images),
    lambda images, *_: F.invert(images),
    lambda images, strength, _: _move_pixels(images, F.rotate, MAX_ROTATION_DEGREES * strength),
    lambda images, strength, _: _posterize(images, int(MAX_KEPT_BITS * abs(strength))),
    lambda images, strength, _: _solarize(images, int(256 * abs(strength))),
    lambda images, strength, _: F.adjust_saturation(images, _colour_factor(strength)),
    lambda images, strength, _: _change_contrast(images, _colour_factor(strength)),
    lambda images, strength, _: F.adjust_brightness(images, _colour_factor(strength)),
    lambda images, strength, _: _sharpen(images, _colour_factor(strength)),
    lambda images, strength, _: _move_pixels(images, _shear, MAX_SHEAR * strength, 0.0),
    lambda images, strength, _: _move_pixels(images, _shear, 0.0, MAX_SHEAR * strength),
    lambda images, strength, _: _move_pixels(images, _shift, MAX_SHIFT * strength, 0.0),
    lambda images, strength, _: _move_pixels(images, _shift, 0.0, MAX_SHIFT * strength),
    _cut_out,
    lambda images, strength, _: _brighten_dark_values(images, int(MAX_ADDITION * abs(strength))),
)
