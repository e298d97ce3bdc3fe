"""Compiled CPU version of those operations in augment.py that come after the crop; it processes one image at a time.

The red, green and blue values of an image stay in the second-level cache of a CPU core from the first operation to the
last. Only the operations that were randomly selected for an image are computed.
"""

from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.data.augmentation.filters import LUMA_WEIGHTS, blur_kernel_width
from harness.data.augmentation.random_params import ViewParams
from harness.data.native import simd
from harness.data.native.jit_cache import kernel

BLUR_COLUMNS = 2 * simd.LANES  # number of columns that the blur computes together
NEGLIGIBLE_WEIGHT = 1e-9  # smaller weights of the blur do not change a float32 result

_Floats = NDArray[np.float32]
_Integers = NDArray[np.int64]
_Booleans = NDArray[np.bool_]


def _float32s(*numbers: float) -> Any:
    """Return constants in single precision.

    With Python's floats, numba would compute in double precision.
    """
    return tuple(np.float32(number) for number in numbers)


# Fast-math options of LLVM: "reassoc" lets it vectorise sums; without "arcp" and "afn", divisions stay exact.
_FAST_MATH = {"contract", "nnan", "ninf", "nsz", "reassoc"}
_ZERO, _HALF, _ONE, _TWO, _FOUR, _SIX = _float32s(0, 0.5, 1, 2, 4, 6)
_LEVEL, _SIXTH, _TINY = _float32s(1 / 255, 1 / 6, float(np.finfo(np.float32).tiny))
_RED, _GREEN, _BLUE = _float32s(*LUMA_WEIGHTS)
# hues of the complementary colours of red, green and blue, in sixths of the hue circle
_CYAN, _MAGENTA, _YELLOW = _float32s(3, 5, 1)


def make_views(
    crops: NDArray[np.uint8],
    params: ViewParams,
    mean: tuple[float, float, float],
    std: tuple[float, float, float],
    threads: int = 1,
) -> _Floats:
    """Return the view of every uint8 crop (NHWC layout) as normalised floats in NCHW layout.

    The order of the operations is: colour jitter, grayscale, blur, solarize, normalisation.
    """
    crops = np.ascontiguousarray(crops)
    batch, size = crops.shape[:2]
    out = np.empty((batch, 3, size, size), np.float32)
    strengths = np.stack([params.brightness, params.contrast, params.saturation, params.hue], axis=1).astype(np.float32)
    order = np.where(params.jitter[:, None], params.order, -1).astype(np.int64)
    switches = np.stack([params.grayscale, params.solarize, np.full(batch, params.style.is_torchvision)], axis=1)
    weights, radius = blur_weights(params, blur_kernel_width(size))
    mean_and_scale = np.stack([np.asarray(mean), 1 / np.asarray(std)]).astype(np.float32)

    def part(share: slice) -> None:
        each = (order[share], strengths[share], weights[share], radius[share], switches[share])
        _augment_images(crops[share], *each, mean_and_scale, out[share])

    edges = np.linspace(0, batch, max(1, min(threads, batch)) + 1).astype(int)
    shares = [slice(first, last) for first, last in pairwise(edges)]
    if len(shares) == 1:
        part(shares[0])
    else:
        with ThreadPoolExecutor(len(shares)) as pool:
            list(pool.map(part, shares))
    return out


def blur_weights(params: ViewParams, taps: int) -> tuple[_Floats, NDArray[np.int64]]:
    """Return each image's blur weights and blur radius.

    The weights are ordered from the centre of the kernel outwards. The radius is the number of weights on each side of
    the centre, or -1 if the image is not blurred.
    """
    distance = np.arange(taps // 2 + 1)
    weights = np.exp(-(distance**2) / (2 * params.sigma[:, None] ** 2))
    weights /= 2 * weights.sum(1, keepdims=True) - weights[:, :1]
    radius = (weights > NEGLIGIBLE_WEIGHT).sum(1) - 1
    return weights.astype(np.float32), np.where(params.blur & (taps > 1), radius, -1)


@kernel
def _augment_images(
    crops: NDArray[np.uint8],
    order: _Integers,
    strengths: _Floats,
    weights: _Floats,
    radius: _Integers,
    switches: _Booleans,
    mean_and_scale: _Floats,
    out: _Floats,
) -> None:
    size = crops.shape[1]
    planes = allocate_planes(size)
    column, line = allocate_blur_rows(size, weights.shape[1])
    red, green, blue = planes[0, : size * size], planes[1, : size * size], planes[2, : size * size]
    for i in range(len(crops)):
        grayscale, solarize, torchvision = switches[i, 0], switches[i, 1], switches[i, 2]
        _split_channels(crops[i].reshape(-1), red, green, blue)
        for operation in order[i]:
            if torchvision:
                _apply_torchvision_operation(operation, strengths[i], red, green, blue)
            else:
                apply_jitter_operation(operation, strengths[i], red, green, blue)
        if grayscale:
            to_grayscale(red, green, blue)
        for c in range(3):
            for y in range(size):
                if radius[i] < 0:
                    _solarize_and_normalize(
                        planes[c, y * size : (y + 1) * size], solarize, mean_and_scale[:, c], out[i, c, y]
                    )
                else:
                    blur_row(planes[c], y, size, weights[i], radius[i], column, line, torchvision)
                    _solarize_and_normalize(line, solarize, mean_and_scale[:, c], out[i, c, y])


@kernel
def allocate_planes(size: int) -> _Floats:
    """Allocate memory for the red, green and blue values of an image.

    The values of each colour are followed by a row of zeros, which the blur reads in place of rows outside the image.
    The row of zeros is followed by padding, because vector instructions may read past its end.
    """
    return np.zeros((3, size * size + size + BLUR_COLUMNS), np.float32)


@kernel
def allocate_blur_rows(size: int, reach: int) -> tuple[_Floats, _Floats]:
    """Allocate two buffers for `blur_row`: a row that was blurred vertically, padded with zeros, and the final row."""
    padded_size = -(-size // BLUR_COLUMNS) * BLUR_COLUMNS
    return np.zeros(padded_size + 2 * reach, np.float32), np.zeros(padded_size, np.float32)


@kernel(fastmath=_FAST_MATH)
def _split_channels(pixels: NDArray[np.uint8], red: _Floats, green: _Floats, blue: _Floats) -> None:
    """Split pixels of three uint8 values into separate arrays of red, green and blue values in [0, 1]."""
    for i in range(len(red)):
        red[i] = np.float32(pixels[3 * i]) * _LEVEL
        green[i] = np.float32(pixels[3 * i + 1]) * _LEVEL
        blue[i] = np.float32(pixels[3 * i + 2]) * _LEVEL


@kernel
def apply_jitter_operation(operation: int, strengths: _Floats, red: _Floats, green: _Floats, blue: _Floats) -> None:
    """Apply the operation 0 (brightness), 1 (contrast), 2 (saturation) or 3 (hue); do nothing for other numbers."""
    if operation == 0:
        for plane in (red, green, blue):
            adjust_brightness(plane, strengths[0])
    elif operation == 1:
        for plane in (red, green, blue):
            adjust_contrast(plane, strengths[1])
    elif operation == 2:
        adjust_saturation(red, green, blue, strengths[2])
    elif operation == 3:
        adjust_hue(red, green, blue, strengths[3])


@kernel
def _apply_torchvision_operation(
    operation: int, strengths: _Floats, red: _Floats, green: _Floats, blue: _Floats
) -> None:
    """Do the same as `apply_jitter_operation`, with torchvision's definitions of the operations."""
    if operation == 0:
        for plane in (red, green, blue):
            _blend_with_constant(plane, _ZERO, strengths[0])
    elif operation == 1:
        grey = _mean_grey(red, green, blue)
        for plane in (red, green, blue):
            _blend_with_constant(plane, grey, strengths[1])
    elif operation == 2:
        _blend_with_grey(red, green, blue, strengths[2])
    elif operation == 3:
        adjust_hue(red, green, blue, strengths[3])


@kernel(fastmath=_FAST_MATH)
def _blend_with_constant(plane: _Floats, constant: float, factor: float) -> None:
    """Multiply the distance of all values from `constant` by `factor`, and clip the values to [0, 1]."""
    rest = constant * (_ONE - factor)
    for i in range(len(plane)):
        plane[i] = _clip(plane[i] * factor + rest)


@kernel(fastmath=_FAST_MATH)
def _mean_grey(red: _Floats, green: _Floats, blue: _Floats) -> float:
    """Return the mean of the grayscale image."""
    total = _ZERO
    for i in range(len(red)):
        total += red[i] * _RED + green[i] * _GREEN + blue[i] * _BLUE
    return total / np.float32(len(red))


@kernel(fastmath=_FAST_MATH)
def _blend_with_grey(red: _Floats, green: _Floats, blue: _Floats, factor: float) -> None:
    """Multiply each pixel's distance from its grayscale value by `factor`, and clip the values to [0, 1]."""
    for i in range(len(red)):
        r, g, b = red[i], green[i], blue[i]
        rest = (r * _RED + g * _GREEN + b * _BLUE) * (_ONE - factor)
        red[i] = _clip(r * factor + rest)
        green[i] = _clip(g * factor + rest)
        blue[i] = _clip(b * factor + rest)


@kernel(fastmath=_FAST_MATH)
def adjust_brightness(plane: _Floats, delta: float) -> None:
    """Add `delta` to all values and clip them to [0, 1]."""
    for i in range(len(plane)):
        plane[i] = _clip(plane[i] + delta)


@kernel(fastmath=_FAST_MATH)
def adjust_contrast(plane: _Floats, factor: float) -> None:
    """Multiply the distance of all values from their mean by `factor`, and clip the values to [0, 1]."""
    total = _ZERO
    for i in range(len(plane)):
        total += plane[i]
    rest = total / np.float32(len(plane)) * (_ONE - factor)
    for i in range(len(plane)):
        plane[i] = _clip(plane[i] * factor + rest)


@kernel(fastmath=_FAST_MATH)
def adjust_saturation(red: _Floats, green: _Floats, blue: _Floats, factor: float) -> None:
    """Multiply the saturation of the HSV colour space by `factor`, and clip it to 1."""
    factor = max(factor, _ZERO)
    for i in range(len(red)):
        r, g, b = red[i], green[i], blue[i]
        value = max(r, g, b)
        least = min(r, g, b)
        scale = min(factor, value / max(value - least, _TINY))
        red[i] = _clip(value - scale * (value - r))
        green[i] = _clip(value - scale * (value - g))
        blue[i] = _clip(value - scale * (value - b))


@kernel(fastmath=_FAST_MATH)
def adjust_hue(red: _Floats, green: _Floats, blue: _Floats, delta: float) -> None:
    """Rotate the hue of the HSV colour space by `delta`, a fraction of the full circle."""
    turn = _SIX * delta
    for i in range(len(red)):
        r, g, b = red[i], green[i], blue[i]
        value = max(r, g, b)
        least = min(r, g, b)
        span = value - least
        other = b - r + _TWO * span if g == value else r - g + _FOUR * span
        sixths = (g - b if r == value else other) / max(span, _TINY) + turn
        red[i] = _clip(value - span * _hue_weight(sixths - _CYAN))
        green[i] = _clip(value - span * _hue_weight(sixths - _MAGENTA))
        blue[i] = _clip(value - span * _hue_weight(sixths - _YELLOW))


@kernel(fastmath=_FAST_MATH)
def to_grayscale(red: _Floats, green: _Floats, blue: _Floats) -> None:
    """Replace red, green and blue by the pixel's brightness, a weighted mean of the three."""
    for i in range(len(red)):
        luma = red[i] * _RED + green[i] * _GREEN + blue[i] * _BLUE
        red[i] = luma
        green[i] = luma
        blue[i] = luma


@kernel
def blur_row(
    plane: _Floats,
    y: int,
    size: int,
    weights: _Floats,
    radius: int,
    column: _Floats,
    line: _Floats,
    reflects: bool = False,
) -> None:
    """Write the blurred row `y` of an image, for one of its three colours, into `line`.

    `plane` must be a row of the array that `allocate_planes` returns. `column` and `line` must be the arrays that
    `allocate_blur_rows` returns. The weights are ordered from the centre of the kernel outwards. Pixels outside the
    image count as zero. With `reflects`, they mirror the pixels inside, and `radius` must be less than `size`.
    """
    here = y * size
    reach = len(weights)
    for x in range(0, size, BLUR_COLUMNS):
        middle = simd.splat(weights[0])
        a = simd.multiply(simd.load(plane, here + x), middle)
        b = simd.multiply(simd.load(plane, here + x + simd.LANES), middle)
        for k in range(1, radius + 1):
            weight = simd.splat(weights[k])
            up = x + _row_start(y - k, size, reflects)
            down = x + _row_start(y + k, size, reflects)
            a = simd.multiply_add(simd.add(simd.load(plane, up), simd.load(plane, down)), weight, a)
            up, down = up + simd.LANES, down + simd.LANES
            b = simd.multiply_add(simd.add(simd.load(plane, up), simd.load(plane, down)), weight, b)
        simd.store(column, reach + x, a)
        simd.store(column, reach + x + simd.LANES, b)
    column[reach + size :] = 0  # the last load instructions of a row read past its end
    if reflects:
        last = reach + size - 1
        for k in range(1, radius + 1):
            column[reach - k] = column[reach + k]
            column[last + k] = column[last - k]
    for x in range(reach, reach + size, BLUR_COLUMNS):
        middle = simd.splat(weights[0])
        a = simd.multiply(simd.load(column, x), middle)
        b = simd.multiply(simd.load(column, x + simd.LANES), middle)
        for k in range(1, radius + 1):
            weight = simd.splat(weights[k])
            left, right = x - k, x + k
            a = simd.multiply_add(simd.add(simd.load(column, left), simd.load(column, right)), weight, a)
            left, right = left + simd.LANES, right + simd.LANES
            b = simd.multiply_add(simd.add(simd.load(column, left), simd.load(column, right)), weight, b)
        simd.store(line, x - reach, a)
        simd.store(line, x - reach + simd.LANES, b)


@kernel
def _row_start(y: int, size: int, reflects: bool) -> int:
    """Return where the blur reads row `y` of a plane; outside the image, this is a mirrored row or the row of zeros."""
    if 0 <= y < size:
        return y * size
    if not reflects:
        return size * size
    return (-y if y < 0 else 2 * (size - 1) - y) * size


@kernel(fastmath=_FAST_MATH)
def _solarize_and_normalize(row: _Floats, solarize: bool, mean_and_scale: _Floats, out: _Floats) -> None:
    """Solarize a row if requested, clip it and normalise it; `mean_and_scale` holds the mean and 1 / std."""
    centre, scale = mean_and_scale[0], mean_and_scale[1]
    if solarize:
        for i in range(len(out)):
            value = row[i]
            out[i] = (_clip(value if value < _HALF else _ONE - value) - centre) * scale
    else:
        for i in range(len(out)):
            out[i] = (_clip(row[i]) - centre) * scale


@kernel(fastmath=_FAST_MATH)
def _clip(value: float) -> float:
    return min(max(value, _ZERO), _ONE)


@kernel(fastmath=_FAST_MATH)
def _hue_weight(sixths: float) -> float:
    """Return (V - channel) / (V - min), where V and min are the largest and the smallest channel of a pixel.

    `sixths` is the difference between the hue and the channel's complementary colour, in sixths of the hue circle.
    """
    distance = abs(sixths - _SIX * np.rint(sixths * _SIXTH))
    return min(max(_TWO - distance, _ZERO), _ONE)
