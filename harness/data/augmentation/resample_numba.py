"""Resize a crop as Pillow does, on a single CPU core; crop_numba.py uses this for every style except the paper's.

With antialiasing, the filter is wider when a crop is shrunk, so an output pixel depends on any number of source pixels.
The code first resizes the rows, rounds and clips the result to uint8, and then resizes the columns. Pillow 13 swaps the
two passes for some tall crops, which matters only where the bicubic filter overshoots black or white.
"""

import numpy as np
from numpy.typing import NDArray

from harness.data.augmentation.filters import BICUBIC_A, ResizeFilter
from harness.data.native import simd
from harness.data.native.jit_cache import kernel

GROUP = 4  # a vector holds four pixels, either of one row, or one from each of four rows

_Bytes = NDArray[np.uint8]
_Floats = NDArray[np.float32]
_Integers = NDArray[np.int64]


@kernel
def resample(
    pixels: _Bytes, top: int, left: int, height: int, width: int, flip: bool, resize_filter: ResizeFilter, out: _Bytes
) -> None:
    """Resize a box of an image to the size of `out`; the image must be at least GROUP pixels wide."""
    size = len(out)
    # the spare bytes allow whole vectors to be read and written at the end of a row
    resized_rows = np.zeros((height, 3 * size + simd.LANES), np.uint8)
    starts, weights = _filter_weights(width, size, flip, resize_filter)
    _resize_rows(pixels, top, left, width, starts, weights, resized_rows)
    starts, weights = _filter_weights(height, size, False, resize_filter)
    _resize_columns(resized_rows, starts, weights, out)


@kernel
def _resize_rows(
    pixels: _Bytes, top: int, left: int, width: int, starts: _Integers, weights: _Floats, out: _Bytes
) -> None:
    """Resize each row of a box; four rows are interleaved, so that one vector holds the same pixel of all four."""
    height, pitch = out.shape
    # pixels are read in groups, and a whole group must lie inside the image
    begin = min(left, pixels.shape[1] - GROUP)
    end = max(left + width, begin + GROUP)
    interleaved = simd.aligned_zeros((end - begin) * simd.LANES)
    last = height - 1
    for first in range(0, height, GROUP):
        # if the height is not a multiple of GROUP, the last row is computed more than once
        rows = (first, min(first + 1, last), min(first + 2, last), min(first + 3, last))
        for r in range(GROUP):
            row_start = (top + rows[r]) * pixels.shape[1]
            for column in range(begin, end, GROUP):
                x = min(column, end - GROUP)
                group = simd.load_pixels(pixels, (row_start + x) * pixels.shape[2])
                simd.scatter(interleaved, (x - begin) * simd.LANES + 4 * r, group)
        a, b, c, d = rows[0] * pitch, rows[1] * pitch, rows[2] * pitch, rows[3] * pitch
        for j in range(len(starts)):
            start = (starts[j] + left - begin) * simd.LANES
            total = simd.splat(0.0)
            for k in range(weights.shape[1]):
                source = simd.load(interleaved, start + k * simd.LANES)
                total = simd.multiply_add(source, simd.splat(weights[j, k]), total)
            at = 3 * j
            simd.store_rgbx(out, (a + at, b + at, c + at, d + at), total)


@kernel
def _resize_columns(rows: _Bytes, starts: _Integers, weights: _Floats, out: _Bytes) -> None:
    """Blend rows into the rows of `out`. All bytes of a row have the same weights, so a vector holds any 16 bytes."""
    pitch = rows.shape[1]
    length = 3 * len(out)
    values = out.reshape(len(out), length)
    line = np.empty(pitch, np.uint8)
    for i in range(len(out)):
        start = starts[i] * pitch
        for at in range(0, length, simd.LANES):
            total = simd.splat(0.0)
            for k in range(weights.shape[1]):
                source = simd.load_rgbx(rows, start + k * pitch + at)
                total = simd.multiply_add(source, simd.splat(weights[i, k]), total)
            simd.store_rgbx(line, (at, at + 4, at + 8, at + 12), total)
        for at in range(length):
            values[i, at] = line[at]


@kernel
def _filter_weights(length: int, size: int, flip: bool, resize_filter: ResizeFilter) -> tuple[_Integers, _Floats]:
    """For each output pixel, return the first source pixel that it reads, and the weights from that pixel on.

    All output pixels read the same number of source pixels, which all lie inside the crop. The weights add up to 1.
    """
    is_cubic, antialiases = resize_filter
    scale = length / size
    stretch = max(scale, 1.0) if antialiases else 1.0
    radius = 2 * stretch if is_cubic else stretch
    count = min(int(np.ceil(2 * radius)), length)
    starts = np.empty(size, np.int64)
    weights = np.empty((size, count), np.float32)
    for i in range(size):
        centre = (i + 0.5) * scale - 0.5
        start = min(max(int(np.floor(centre - radius)) + 1, 0), length - count)
        at = size - 1 - i if flip else i
        starts[at] = start
        total = 0.0
        for k in range(count):
            distance = abs(start + k - centre) / stretch
            weight = cubic_kernel(min(distance, 2.0)) if is_cubic else max(1 - distance, 0.0)
            weights[at, k] = weight
            total += weight
        for k in range(count):
            weights[at, k] /= total
    return starts, weights


@kernel
def cubic_kernel(d: float) -> float:
    """Return the value of the cubic convolution kernel of Keys (1981) at a distance from 0 to 2 pixels."""
    if d <= 1:
        return ((BICUBIC_A + 2) * d - (BICUBIC_A + 3)) * d * d + 1
    return BICUBIC_A * (((d - 5) * d + 8) * d - 4)
