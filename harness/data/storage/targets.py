"""Encode and decode labels that are not a single class: several classes, boxes, masks and depth maps.

Each decoder exactly reverses its encoder. Numbers are stored in little-endian order on every machine.
"""

import io
import struct
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.core.errors import DataError
from harness.specs.datasets import RecordType

# DIFFICULT means that all objects of the class in an image are marked as difficult to recognise
PRESENT, DIFFICULT, ABSENT = 1, 0, -1
VOID = 255  # the value of mask pixels that belong to no class
# An object is stored as six numbers: left, top, right and bottom edge, class, and 1 if it is marked as difficult.
# Edges are in pixels from 0; the right and bottom edges do not belong to the box.
NUMBERS_PER_BOX = 6
_SIZE = struct.Struct("<II")  # the height and width of an image


def encode_labels(labels: NDArray[np.int8]) -> bytes:
    """Encode for each class whether it is PRESENT, DIFFICULT or ABSENT in an image."""
    return labels.astype("<i1").tobytes()


def decode_labels(content: bytes) -> NDArray[np.int8]:
    """Reverse `encode_labels`."""
    return np.frombuffer(content, dtype="<i1").astype(np.int8)


def encode_boxes(boxes: NDArray[np.int32]) -> bytes:
    """Encode the boxes of an image; each object is a row of six numbers."""
    return boxes.reshape(-1, NUMBERS_PER_BOX).astype("<i4").tobytes()


def decode_boxes(content: bytes) -> NDArray[np.int32]:
    """Reverse `encode_boxes`."""
    row = 4 * NUMBERS_PER_BOX  # the size of a row in bytes
    if len(content) % row:
        raise DataError(f"boxes take {row} bytes each, but there are {len(content)} bytes")
    return np.frombuffer(content, dtype="<i4").reshape(-1, NUMBERS_PER_BOX).astype(np.int32)


def encode_mask(mask: NDArray[np.uint8]) -> bytes:
    """Encode a mask, which has a class or VOID for each pixel, as a PNG file."""
    out = io.BytesIO()
    Image.fromarray(mask).save(out, format="PNG")
    return out.getvalue()


def decode_mask(content: bytes) -> NDArray[np.uint8]:
    """Reverse `encode_mask`; PNG files with a colour palette, such as VOC's official masks, can be decoded too."""
    try:
        with Image.open(io.BytesIO(content), formats=["PNG"]) as image:
            mode = image.mode
            mask = np.array(image)
    except (OSError, ValueError, SyntaxError) as error:  # PIL raises a SyntaxError for a damaged PNG file
        raise DataError(f"a mask is not a complete PNG file ({error})") from error
    except Image.DecompressionBombError as error:
        raise DataError(f"a mask is too large ({error})") from error
    if mode not in ("L", "P"):
        raise DataError(f"a mask must have one 8-bit number per pixel, but this PNG has mode {mode}")
    return mask


def encode_depth(depth: NDArray[np.float32]) -> bytes:
    """Encode the height and width, and the depth of each pixel in metres; 0 or NaN means that no depth was measured."""
    return _SIZE.pack(*depth.shape) + depth.astype("<f4").tobytes()


def decode_depth(content: bytes) -> NDArray[np.float32]:
    """Reverse `encode_depth`."""
    height, width = _SIZE.unpack_from(content) if len(content) >= _SIZE.size else (0, 0)
    wanted = _SIZE.size + 4 * height * width
    if len(content) != wanted:
        raise DataError(f"a depth map of {height} x {width} pixels takes {wanted} bytes, not {len(content)}")
    return np.frombuffer(content, dtype="<f4", offset=_SIZE.size).reshape(height, width).astype(np.float32)


def check_target(record: RecordType, target: bytes, classes: int, height: int, width: int) -> None:
    """Raise DataError if a target does not fit the size of its image or the number of classes."""
    problem: str | None = None
    match record:
        case "class" | "unlabelled" if target:
            problem = f"an image with a class label needs no other target, but this target has {len(target)} bytes"
        case "labels":
            problem = _wrong_labels(decode_labels(target), classes)
        case "boxes":
            problem = _wrong_boxes(decode_boxes(target), classes, height, width)
        case "mask":
            problem = _wrong_mask(decode_mask(target), classes, height, width)
        case "depth":
            problem = _wrong_depth(decode_depth(target), height, width)
    if problem:
        raise DataError(problem)


def _wrong_labels(labels: NDArray[np.int8], classes: int) -> str | None:
    if len(labels) != classes:
        return f"there are labels of {len(labels)} classes, not {classes}"
    invalid = labels[(labels < ABSENT) | (labels > PRESENT)]
    return f"a label is {invalid[0]}, not {ABSENT}, {DIFFICULT} or {PRESENT}" if invalid.size else None


def _wrong_boxes(boxes: NDArray[np.int32], classes: int, height: int, width: int) -> str | None:
    for left, top, right, bottom, label, difficult in boxes.tolist():
        if not (0 <= left < right <= width and 0 <= top < bottom <= height):
            return f"a box from ({left}, {top}) to ({right}, {bottom}) is empty or not inside {width} x {height} pixels"
        if not 0 <= label < classes:
            return f"a box has class {label}, not 0 to {classes - 1}"
        if difficult not in (0, 1):
            return f"a box's difficult flag is {difficult}, not 0 or 1"
    return None


def _wrong_mask(mask: NDArray[np.uint8], classes: int, height: int, width: int) -> str | None:
    invalid = mask[(mask >= classes) & (mask != VOID)]
    if invalid.size:
        return f"a pixel of the mask has class {invalid[0]}, not 0 to {classes - 1} or {VOID}"
    return _wrong_size("mask", mask, height, width)


def _wrong_depth(depth: NDArray[np.float32], height: int, width: int) -> str | None:
    # NaN is allowed, because it means that no depth was measured, like 0
    invalid = depth[(depth < 0) | np.isinf(depth)]
    if invalid.size:
        return f"a depth is {invalid[0]} metres"
    return _wrong_size("depth map", depth, height, width)


def _wrong_size(what: str, values: NDArray[Any], height: int, width: int) -> str | None:
    if values.shape == (height, width):
        return None
    return f"the {what} has {values.shape[0]} x {values.shape[1]} pixels, its image {height} x {width}"
