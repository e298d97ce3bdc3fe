"""Draw the random parameters of views; augment.py applies them.

Every random number depends only on the seed, the epoch, the image and the index of the view. The views therefore do not
depend on the number of GPUs, on interruptions of the run, or on the implementation of the operations. Each parameter is
computed from its own random number, so changing the probability or range of one parameter does not affect any other
parameter.
"""

import math
from dataclasses import dataclass, replace
from enum import IntEnum, auto, unique
from itertools import permutations

import numpy as np
from numpy.typing import NDArray

from harness.core.array_types import Floats, Integers
from harness.data.augmentation import philox
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.specs.views import NO_AUGMENTATION, ViewSpec

Booleans = NDArray[np.bool_]

# part of the key of the random number generator, so that views and shuffling use different random numbers
_VIEW_KEY = 2
_CROP_TRIES_KEY = 4
CROP_TRIES = 10  # how many sizes torchvision's RandomResizedCrop draws before it falls back to a central crop
ASPECT_RATIO_RANGE = (3 / 4, 4 / 3)  # the paper's range for the ratio between the width and the height of a crop
CENTRE_CROP_FRACTION = (7, 8)  # evaluation uses 224/256 of the shorter side of an image
RANDAUGMENT_OPERATIONS = 16  # number of operations in RandAugment
RANDAUGMENT_LEVELS = 30  # number of magnitude levels in RandAugment
JITTER_ORDERS = np.array(list(permutations(range(4))), dtype=np.int64)


@unique
class DrawIndex(IntEnum):
    """For each augmentation parameter, the index of the random number that determines it.

    Append new parameters at the end, because a different order would change the views of existing runs.
    """

    AREA = 0
    ASPECT = auto()
    TOP = auto()
    LEFT = auto()
    FLIP = auto()
    JITTER = auto()
    BRIGHTNESS = auto()
    CONTRAST = auto()
    SATURATION = auto()
    HUE = auto()
    ORDER = auto()
    GRAYSCALE = auto()
    BLUR = auto()
    SIGMA = auto()
    SOLARIZE = auto()
    OPERATION = auto()
    OPERATION_SIGN = auto()
    SECOND_OPERATION = auto()
    SECOND_OPERATION_SIGN = auto()


OPERATION_DRAWS = [DrawIndex.OPERATION, DrawIndex.SECOND_OPERATION]
OPERATION_SIGN_DRAWS = [DrawIndex.OPERATION_SIGN, DrawIndex.SECOND_OPERATION_SIGN]


@dataclass(frozen=True)
class ViewParams:
    """The augmentation parameters of a batch: an array for each parameter, with one entry per image.

    Crop boxes are in pixels of the original image. `brightness` and `hue` are offsets, `contrast` and `saturation` are
    factors. Brightness, contrast, saturation and hue are changed only where `jitter` is true. `order` says in which
    order the colour operations are applied (0 brightness, 1 contrast, 2 saturation, 3 hue). `sigma` has an effect only
    where `blur` is true. `operations` (B, n) holds the numbers of RandAugment's operations, which are applied to the
    crops before everything else, and `levels` holds their strengths from -30 to 30. `places` holds numbers in
    [0, 1) that say where a cutout lies; they are the random numbers of the signs, which a cutout does not need.

    `style` is the same for all images, and says how the operations are defined. In torchvision's style, `brightness` is
    a factor.
    """

    top: Integers
    left: Integers
    height: Integers
    width: Integers
    flip: Booleans
    jitter: Booleans
    brightness: Floats
    contrast: Floats
    saturation: Floats
    hue: Floats
    order: Integers
    grayscale: Booleans
    blur: Booleans
    sigma: Floats
    solarize: Booleans
    operations: Integers
    levels: Integers
    places: Floats
    style: ViewStyle = PAPER_STYLE


def draw_view_params(
    view: ViewSpec,
    *,
    seed: int,
    epoch: np.ndarray,
    index: np.ndarray,
    view_number: int,
    height: np.ndarray | int,
    width: np.ndarray | int,
    style: ViewStyle = PAPER_STYLE,
) -> ViewParams:
    """Draw the parameters of one view for each image of a batch.

    The image at position i of the batch has the number `index[i]` in the dataset, is used in epoch `epoch[i]`, and has
    `height` x `width` pixels.
    """
    u = draw_batch_uniforms((seed, _VIEW_KEY), epoch, index, view_number, len(DrawIndex))

    def between(slot: DrawIndex, low: float, high: float) -> Floats:
        return low + (high - low) * u[:, slot]

    brightness = between(DrawIndex.BRIGHTNESS, -view.brightness, view.brightness)
    if style.is_torchvision:
        brightness = 1 + brightness
        tries = draw_batch_uniforms((seed, _CROP_TRIES_KEY), epoch, index, view_number, 2 * CROP_TRIES)
        top, left, crop_height, crop_width = _draw_fitting_boxes(view.crop_scale, u, tries, height, width)
    else:
        top, left, crop_height, crop_width = _draw_boxes(view.crop_scale, u, height, width)
    return ViewParams(
        top=top,
        left=left,
        height=crop_height,
        width=crop_width,
        flip=u[:, DrawIndex.FLIP] < view.flip_prob,
        jitter=u[:, DrawIndex.JITTER] < view.color_jitter_prob,
        brightness=brightness,
        contrast=between(DrawIndex.CONTRAST, 1 - view.contrast, 1 + view.contrast),
        saturation=between(DrawIndex.SATURATION, 1 - view.saturation, 1 + view.saturation),
        hue=between(DrawIndex.HUE, -view.hue, view.hue),
        order=JITTER_ORDERS[(u[:, DrawIndex.ORDER] * len(JITTER_ORDERS)).astype(np.int64)],
        grayscale=u[:, DrawIndex.GRAYSCALE] < view.grayscale_prob,
        blur=u[:, DrawIndex.BLUR] < view.blur_prob,
        sigma=between(DrawIndex.SIGMA, *view.blur_sigma),
        solarize=u[:, DrawIndex.SOLARIZE] < view.solarize_prob,
        operations=(u[:, OPERATION_DRAWS[: view.operations]] * RANDAUGMENT_OPERATIONS).astype(np.int64),
        levels=np.where(u[:, OPERATION_SIGN_DRAWS[: view.operations]] < 0.5, view.magnitude, -view.magnitude),
        places=u[:, OPERATION_SIGN_DRAWS[: view.operations]],
        style=style,
    )


def crop_flip_view(crop_scale: tuple[float, float], flip_prob: float) -> ViewSpec:
    """Return the view settings for training classifiers: a random crop and flip, and no other operation."""
    return replace(NO_AUGMENTATION, crop_scale=crop_scale, flip_prob=flip_prob)


def centre_crop_params(height: np.ndarray, width: np.ndarray, style: ViewStyle = PAPER_STYLE) -> ViewParams:
    """Return parameters that only cut out the central square, whose side is 224/256 of the image's shorter side.

    As in DeepMind's released code, the side of the square is rounded down and its offset is rounded up. The square is
    resized only once, to its final size.
    """
    numerator, denominator = CENTRE_CROP_FRACTION
    side = np.maximum(np.minimum(height, width) * numerator // denominator, 1)
    return _central_square(side, height, width, style)


def largest_square_params(height: np.ndarray, width: np.ndarray, style: ViewStyle = PAPER_STYLE) -> ViewParams:
    """Return parameters that only cut out the largest central square of each image.

    The square is resized only once, to its final size. Resizing the whole image first and then cropping it, as
    torchvision's presets do, gives the same picture with a shift of about a pixel at most.
    """
    return _central_square(np.minimum(height, width), height, width, style)


def _central_square(side: Integers, height: np.ndarray, width: np.ndarray, style: ViewStyle) -> ViewParams:
    params = crop_only_params((height - side + 1) // 2, (width - side + 1) // 2, side, side)
    return replace(params, style=style)


def crop_only_params(top: Integers, left: Integers, height: Integers, width: Integers) -> ViewParams:
    """Return parameters that cut these boxes from the images and apply no other operation."""
    batch = len(top)
    zeros = np.zeros(batch)
    ones = np.ones(batch)
    never = np.zeros(batch, dtype=bool)
    return ViewParams(
        top=top,
        left=left,
        height=height,
        width=width,
        flip=never,
        jitter=never,
        brightness=zeros,
        contrast=ones,
        saturation=ones,
        hue=zeros,
        order=np.tile(JITTER_ORDERS[0], (batch, 1)),
        grayscale=never,
        blur=never,
        sigma=ones,
        solarize=never,
        operations=np.zeros((batch, 0), dtype=np.int64),
        levels=np.zeros((batch, 0), dtype=np.int64),
        places=np.zeros((batch, 0)),
    )


def draw_batch_uniforms(
    key: tuple[int, int], epoch: np.ndarray, index: np.ndarray, view_number: int, count: int
) -> Floats:
    """Return uniform random numbers, with a row for each image and `count` columns."""
    blocks = math.ceil(count / 4)  # a counter gives four numbers
    counter = (
        np.arange(blocks, dtype=np.uint64)[None, :],
        np.uint64(view_number),
        np.asarray(index).astype(np.uint64)[:, None],
        np.asarray(epoch).astype(np.uint64)[:, None],
    )
    words = philox.random_words(counter, key)
    return philox.to_uniform(words.reshape(len(words), 4 * blocks))[:, :count]


def _draw_boxes(
    crop_scale: tuple[float, float], u: Floats, height: np.ndarray | int, width: np.ndarray | int
) -> tuple[Integers, Integers, Integers, Integers]:
    """Draw crop boxes; their areas and the logarithms of their aspect ratios are uniformly distributed.

    The sides are rounded and then limited to the size of the image. A crop box that is larger than the image is
    shortened, not drawn again.
    """
    drawn_height, drawn_width = _box_sides(crop_scale, u[:, DrawIndex.AREA], u[:, DrawIndex.ASPECT], height * width)
    crop_height = np.clip(drawn_height, 1, height)
    crop_width = np.clip(drawn_width, 1, width)
    top = _box_offset(u[:, DrawIndex.TOP], crop_height, height)
    left = _box_offset(u[:, DrawIndex.LEFT], crop_width, width)
    return top, left, crop_height, crop_width


def _draw_fitting_boxes(
    crop_scale: tuple[float, float], u: Floats, tries: Floats, height: np.ndarray | int, width: np.ndarray | int
) -> tuple[Integers, Integers, Integers, Integers]:
    """Draw crop boxes like torchvision's RandomResizedCrop; `tries` has two random numbers for each try.

    The first try that fits into the image is used. If no try fits, the box is the largest central box whose aspect
    ratio is within the allowed range.
    """
    u_area, u_aspect = np.split(tries.T, 2)  # a row for each try, and a column for each image
    heights, widths = _box_sides(crop_scale, u_area, u_aspect, height * width)
    fits = (heights > 0) & (heights <= height) & (widths > 0) & (widths <= width)
    found = fits.any(axis=0)
    first = fits.argmax(axis=0), np.arange(len(tries))

    narrowest, widest = ASPECT_RATIO_RANGE
    central_height = np.minimum(height, np.rint(width / narrowest)).astype(np.int64)
    central_width = np.minimum(width, np.rint(height * widest)).astype(np.int64)
    crop_height = np.where(found, heights[first], central_height)
    crop_width = np.where(found, widths[first], central_width)
    top = np.where(found, _box_offset(u[:, DrawIndex.TOP], crop_height, height), (height - crop_height) // 2)
    left = np.where(found, _box_offset(u[:, DrawIndex.LEFT], crop_width, width), (width - crop_width) // 2)
    return top, left, crop_height, crop_width


def _box_sides(
    crop_scale: tuple[float, float], u_area: Floats, u_aspect: Floats, image_area: np.ndarray | int
) -> tuple[Integers, Integers]:
    """Return the rounded heights and widths that uniform random numbers give; they may not fit into the image."""
    low, high = crop_scale
    area = (low + (high - low) * u_area) * image_area
    shortest, longest = np.log(ASPECT_RATIO_RANGE)
    aspect = np.exp(shortest + (longest - shortest) * u_aspect)
    return np.rint(np.sqrt(area / aspect)).astype(np.int64), np.rint(np.sqrt(area * aspect)).astype(np.int64)


def _box_offset(u: Floats, side: Integers, image_side: np.ndarray | int) -> Integers:
    """Return the position of boxes along an axis; every position at which a box fits is equally likely."""
    return np.floor(u * (image_side - side + 1)).astype(np.int64)
