"""Compiled CPU version of crop.py, which processes an image on a single core.

Four output rows are computed together. The source rows around each output row are blended first, and the columns
afterwards. The four blended rows are stored interleaved, so that one vector instruction processes the same pixel of all
four rows.

This is the paper's resizing. If a function gets a `resize_filter`, resample_numba.py resizes instead. numba compiles a
function separately for the argument None, and leaves out the other branch, so a run compiles only the code it uses.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.data.augmentation.filters import BICUBIC_TABLE_STEPS, ResizeFilter
from harness.data.augmentation.resample_numba import cubic_kernel, resample
from harness.data.native import simd
from harness.data.native.jit_cache import kernel

try:
    from harness.data.native import turbojpeg
except ImportError:  # turbojpeg is needed only for `decode_and_crop`
    turbojpeg = None  # type: ignore[assignment]

ROWS_AT_ONCE = 4  # number of output rows that are computed together
PIXELS_AT_ONCE = 4  # number of neighbouring source pixels that are blended together
# resizing may read this many columns to the left and right of the crop, but their weights are zero
_BEFORE, _AFTER = 2, 2

_Bytes = NDArray[np.uint8]
_Floats = NDArray[np.float32]
_Integers = NDArray[np.int64]


@kernel
def crop_and_resize(
    pixels: _Bytes,
    top: int,
    left: int,
    height: int,
    width: int,
    flip: bool,
    out: NDArray[Any],
    resize_filter: ResizeFilter | None = None,
) -> None:
    """Cut a box from an image with 3 or 4 bytes per pixel, and resize it to the size of `out`.

    If `out` has the type uint8, it receives rounded values. If `out` has the type float32, it receives unrounded values
    in [0, 1]; this is possible only without a `resize_filter`.
    """
    if top < 0 or left < 0 or height < 1 or width < 1:
        raise ValueError("a crop's box is empty or starts outside its image")
    if top + height > pixels.shape[0] or left + width > pixels.shape[1]:
        raise ValueError("a crop's box reaches beyond its image")
    if out.shape[0] != out.shape[1] or out.shape[2] != 3 or not 3 <= pixels.shape[2] <= 4:
        raise ValueError("a crop must be square with 3 channels, and the image must have 3 or 4 bytes per pixel")
    if pixels.shape[1] < PIXELS_AT_ONCE:
        _resize_box(_pad_columns(pixels), top, left, height, width, bool(flip), out, resize_filter)
    else:
        _resize_box(pixels, top, left, height, width, bool(flip), out, resize_filter)


@kernel
def crop_batch(pixels: _Bytes, boxes: _Integers, out: _Bytes, resize_filter: ResizeFilter | None) -> None:
    """Cut one box (top, left, height, width, flip) from each image of a batch and resize it."""
    for i in range(len(pixels)):
        box = boxes[i]
        crop_and_resize(pixels[i], box[0], box[1], box[2], box[3], box[4], out[i], resize_filter)


@kernel
def crop_views(
    pixels: _Bytes, boxes: _Integers, sizes: _Integers, out: _Bytes, resize_filter: ResizeFilter | None
) -> None:
    """Cut boxes (top, left, height, width, flip) from one image, and write the crops to `out` one after the other."""
    start = 0
    for i in range(len(boxes)):
        box, size = boxes[i], sizes[i]
        end = start + 3 * size * size
        crop = out[start:end].reshape(size, size, 3)
        crop_and_resize(pixels, box[0], box[1], box[2], box[3], box[4], crop, resize_filter)
        start = end


@kernel
def decode_and_crop(
    data: _Bytes,
    shape: tuple[int, int],
    boxes: _Integers,
    sizes: _Integers,
    out: _Bytes,
    scratch: _Bytes,
    handle: int,
    resize_filter: ResizeFilter | None = None,
) -> int:
    """Decode a JPEG file once and cut boxes from it, as `crop_views` does.

    Returns the result of `turbojpeg.decode`, which is 0 if the image was decoded. `shape` is the image's height and
    width. `scratch` is memory for the decoded image, and needs at least 4 bytes per pixel.
    """
    height, width = shape
    status = turbojpeg.decode(handle, data, height, width, scratch)
    if status == 0:
        crop_views(scratch[: height * width * 4].reshape(height, width, 4), boxes, sizes, out, resize_filter)
    return status


@kernel
def _resize_box(
    pixels: _Bytes,
    top: int,
    left: int,
    height: int,
    width: int,
    flip: bool,
    out: NDArray[Any],
    resize_filter: ResizeFilter | None,
) -> None:
    if resize_filter is None:
        _crop(pixels, top, left, height, width, flip, out)
    else:
        resample(pixels, top, left, height, width, flip, resize_filter, out)


@kernel
def _crop(pixels: _Bytes, top: int, left: int, height: int, width: int, flip: bool, out: NDArray[Any]) -> None:
    size = len(out)
    row_taps, row_weights = _resize_taps(height, size, False)
    taps, weights = _resize_taps(width, size, flip)
    # pixels are read in groups, and a whole group must lie inside the image
    begin = min(left, pixels.shape[1] - PIXELS_AT_ONCE)
    end = max(left + width, begin + PIXELS_AT_ONCE)
    taps += _BEFORE + left - begin
    blended = simd.aligned_zeros((_BEFORE + end - begin + _AFTER) * simd.LANES)
    for first in range(0, size, ROWS_AT_ONCE):
        for r in range(ROWS_AT_ONCE):
            # if `size` is not a multiple of ROWS_AT_ONCE, the last row is computed more than once
            row = min(first + r, size - 1)
            places = _row_offsets(pixels, top, height, row_taps[row])
            _blend_rows(pixels, places, row_weights[row], begin, end, blended, r)
        _blend_columns(blended, taps, weights, first, out)


@kernel
def _row_offsets(pixels: _Bytes, top: int, height: int, tap: int) -> tuple[int, int, int, int]:
    """Return where four neighbouring source rows start in memory; the first of them has the number `tap`.

    Rows outside the crop have no weight, so the nearest row of the crop is read in their place.
    """
    pitch = pixels.shape[1] * pixels.shape[2]
    last = height - 1
    return (
        (top + min(max(tap, 0), last)) * pitch,
        (top + min(max(tap + 1, 0), last)) * pitch,
        (top + min(max(tap + 2, 0), last)) * pitch,
        (top + min(max(tap + 3, 0), last)) * pitch,
    )


@kernel
def _blend_rows(
    pixels: _Bytes, places: tuple[int, int, int, int], weights: _Floats, begin: int, end: int, out: _Floats, row: int
) -> None:
    """Blend the columns `begin` to `end` of four source rows, and store the result as one of four interleaved rows."""
    a, b, c, d = places
    w0 = simd.splat(weights[0])
    w1 = simd.splat(weights[1])
    w2 = simd.splat(weights[2])
    w3 = simd.splat(weights[3])
    for start in range(begin, end, PIXELS_AT_ONCE):
        x = min(start, end - PIXELS_AT_ONCE)
        at = x * pixels.shape[2]
        total = simd.multiply(simd.load_pixels(pixels, a + at), w0)
        total = simd.multiply_add(simd.load_pixels(pixels, b + at), w1, total)
        total = simd.multiply_add(simd.load_pixels(pixels, c + at), w2, total)
        total = simd.multiply_add(simd.load_pixels(pixels, d + at), w3, total)
        simd.scatter(out, (_BEFORE + x - begin) * simd.LANES + 4 * row, total)


@kernel
def _blend_columns(blended: _Floats, taps: _Integers, weights: _Floats, first: int, out: NDArray[Any]) -> None:
    """Blend the columns of four interleaved rows, and write them to the crop, beginning with row `first`."""
    size = len(out)
    pitch = 3 * size
    a = first * pitch
    b = min(first + 1, size - 1) * pitch
    c = min(first + 2, size - 1) * pitch
    d = min(first + 3, size - 1) * pitch
    for j in range(size):
        start = taps[j] * simd.LANES
        total = simd.multiply(simd.load(blended, start), simd.splat(weights[j, 0]))
        total = simd.multiply_add(simd.load(blended, start + simd.LANES), simd.splat(weights[j, 1]), total)
        total = simd.multiply_add(simd.load(blended, start + 2 * simd.LANES), simd.splat(weights[j, 2]), total)
        total = simd.multiply_add(simd.load(blended, start + 3 * simd.LANES), simd.splat(weights[j, 3]), total)
        at = 3 * j
        if j < size - 1:
            simd.store_rgbx(out, (a + at, b + at, c + at, d + at), total)
        else:
            simd.store_rgb(out, (a + at, b + at, c + at, d + at), total)


@kernel
def _resize_taps(length: int, size: int, flip: bool) -> tuple[_Integers, _Floats]:
    """For each output pixel, return the first of the four source pixels around it, and the weights of all four.

    Source pixels outside the crop have the weight 0.
    """
    first = np.empty(size, np.int64)
    weights = np.empty((size, 4), np.float32)
    for i in range(size):
        centre = (i + 0.5) * (length / size) - 0.5
        start = int(np.floor(centre)) - 1
        between = np.rint((centre - np.floor(centre)) * BICUBIC_TABLE_STEPS) / BICUBIC_TABLE_STEPS
        at = size - 1 - i if flip else i
        first[at] = start
        total = 0.0
        for k in range(4):
            weight = cubic_kernel(abs(between + 1 - k)) if 0 <= start + k < length else 0.0
            weights[at, k] = weight
            total += weight
        for k in range(4):
            weights[at, k] /= total
    return first, weights


@kernel
def _pad_columns(pixels: _Bytes) -> _Bytes:
    """Add columns of zeros to a narrow image, so that a whole group of pixels can be read."""
    height, width, channels = pixels.shape
    wide = np.zeros((height, PIXELS_AT_ONCE, channels), np.uint8)
    for row in range(height):  # numba would compile `wide[:, :width] = pixels` for ten seconds
        for column in range(width):
            for channel in range(channels):
                wide[row, column, channel] = pixels[row, column, channel]
    return wide
