"""Test the encoding of targets: labels, boxes, masks and depths."""

import io
import struct

import numpy as np
import pytest
from hypothesis import given
from hypothesis.extra.numpy import array_shapes, arrays
from PIL import Image

from harness.core.errors import DataError
from harness.data.storage.targets import (
    VOID,
    check_target,
    decode_boxes,
    decode_depth,
    decode_mask,
    encode_boxes,
    encode_depth,
    encode_labels,
    encode_mask,
)
from tests.support.messages import raises_naming

SHAPES = array_shapes(min_dims=2, max_dims=2, max_side=20)


@given(mask=arrays(np.uint8, SHAPES))
def test_masks_are_read_back(mask: np.ndarray) -> None:
    decoded = decode_mask(encode_mask(mask))
    assert decoded.dtype == np.uint8
    np.testing.assert_array_equal(decoded, mask)


@given(depth=arrays(np.float32, SHAPES))
def test_depths_are_read_back(depth: np.ndarray) -> None:
    decoded = decode_depth(encode_depth(depth))
    assert decoded.dtype == np.float32
    np.testing.assert_array_equal(decoded.view(np.uint32), depth.view(np.uint32))


def test_the_encoding_never_changes() -> None:
    """Check the encoded bytes against Python's struct module, so that files prepared earlier stay readable."""
    assert encode_labels(np.array([1, 0, -1], dtype=np.int8)) == struct.pack("<3b", 1, 0, -1)
    assert encode_boxes(np.array([[1, 2, 30, 40, 5, 1]], dtype=np.int32)) == struct.pack("<6i", 1, 2, 30, 40, 5, 1)
    assert encode_depth(np.array([[0.5, 2.0]], dtype=np.float32)) == struct.pack("<IIff", 1, 2, 0.5, 2.0)


def test_a_mask_with_a_palette_is_read_as_class_numbers() -> None:
    """Check that a mask with a colour palette, as in VOC, is read as class numbers and not as colours."""
    image = Image.fromarray(np.array([[0, 3], [255, 1]], dtype=np.uint8))
    image.putpalette(bytes(range(255, -1, -1)) * 3)
    out = io.BytesIO()
    image.save(out, format="PNG")
    np.testing.assert_array_equal(decode_mask(out.getvalue()), [[0, 3], [255, 1]])


def _png(mode: str) -> bytes:
    out = io.BytesIO()
    Image.new(mode, (4, 4)).save(out, format="PNG")
    return out.getvalue()


@pytest.mark.parametrize(
    ("decode", "content", "names"),
    [
        (decode_boxes, b"\0" * 25, [25, 24]),
        (decode_mask, b"", ["cannot identify image file"]),
        (decode_mask, encode_mask(np.eye(64, dtype=np.uint8))[:-30], ["truncated"]),
        (decode_mask, b"\xff\xd8\xff\xe0 a JPEG", ["cannot identify image file"]),
        (decode_mask, _png("RGB"), ["RGB"]),
        (decode_depth, b"\0" * 7, [8, 7]),
        (decode_depth, struct.pack("<IIf", 1, 2, 0.5), ["1 x 2", 16, 12]),
    ],
)
def test_invalid_bytes_are_refused(decode: object, content: bytes, names: list[object]) -> None:
    with raises_naming(DataError, *names):
        decode(content)  # type: ignore[operator]


def _boxes(*row: int) -> bytes:
    return encode_boxes(np.array([[0, 0, 40, 30, 4, 1], row], dtype=np.int32))


FITTING = [
    ("class", b""),
    ("labels", encode_labels(np.array([1, 0, -1, -1, 1], dtype=np.int8))),
    ("boxes", _boxes(39, 29, 40, 30, 0, 0)),
    ("boxes", b""),
    ("mask", encode_mask(np.full((30, 40), VOID, dtype=np.uint8))),
    ("depth", encode_depth(np.zeros((30, 40), dtype=np.float32))),
    ("depth", encode_depth(np.full((30, 40), np.nan, dtype=np.float32))),
]


@pytest.mark.parametrize(("record", "target"), FITTING)
def test_valid_targets_are_accepted(record: str, target: bytes) -> None:
    check_target(record, target, classes=5, height=30, width=40)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("record", "target", "names"),
    [
        ("class", b"\1", [1]),
        ("labels", b"\1" * 4, [4, 5]),
        ("labels", b"\1\1\1\1\2", [2]),
        ("labels", b"\1\1\1\1\xfe", [-2]),
        ("boxes", _boxes(0, 0, 41, 30, 0, 0), [(41, 30)]),
        ("boxes", _boxes(0, 0, 40, 31, 0, 0), [(40, 31)]),
        ("boxes", _boxes(-1, 0, 40, 30, 0, 0), [(-1, 0)]),
        ("boxes", _boxes(9, 0, 9, 30, 0, 0), [(9, 0), (9, 30)]),
        ("boxes", _boxes(0, 9, 40, 9, 0, 0), [(0, 9), (40, 9)]),
        ("boxes", _boxes(0, 0, 40, 30, 5, 0), [5, 4]),
        ("boxes", _boxes(0, 0, 40, 30, -1, 0), [-1, 4]),
        ("boxes", _boxes(0, 0, 40, 30, 0, 2), [2]),
        ("mask", encode_mask(np.full((30, 40), 5, dtype=np.uint8)), [5, 4, VOID]),
        ("mask", encode_mask(np.zeros((40, 30), dtype=np.uint8)), ["40 x 30", "30 x 40"]),
        ("depth", encode_depth(np.full((30, 40), np.inf, dtype=np.float32)), ["inf"]),
        ("depth", encode_depth(np.full((30, 40), -1, dtype=np.float32)), [-1.0]),
        ("depth", encode_depth(np.zeros((30, 41), dtype=np.float32)), ["30 x 41", "30 x 40"]),
    ],
)
def test_invalid_targets_are_refused(record: str, target: bytes, names: list[object]) -> None:
    with raises_naming(DataError, *names):
        check_target(record, target, classes=5, height=30, width=40)  # type: ignore[arg-type]
