"""Test the numba implementation of cropping against TensorFlow's resize and against the torch implementation."""

import io
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from harness.data.augmentation.crop import crop_and_resize_float
from harness.data.augmentation.random_params import crop_flip_view, draw_view_params
from tests.support import GOLDEN_FOLDER
from tests.support.messages import raises_naming

bicubic = pytest.importorskip("harness.data.augmentation.crop_numba", exc_type=ImportError)

CROPS = np.load(GOLDEN_FOLDER / "bicubic_crops.npz")
Box = tuple[int, int, int, int, bool]


def in_torch(pixels: np.ndarray, box: Box, size: int) -> np.ndarray:
    """Return a crop computed by crop.py, with values in [0, 1]."""
    one = np.zeros(1, np.int64)
    shape = {"height": pixels.shape[0], "width": pixels.shape[1]}
    drawn = draw_view_params(crop_flip_view((1.0, 1.0), 0.0), seed=0, epoch=one, index=one, view_number=0, **shape)
    names = ("top", "left", "height", "width", "flip")
    drawn = replace(drawn, **{name: np.array([value]) for name, value in zip(names, box, strict=True)})
    return crop_and_resize_float(torch.from_numpy(pixels)[None], drawn, size)[0].permute(1, 2, 0).numpy()


def in_numba(pixels: np.ndarray, top: int, left: int, height: int, width: int, flip: bool, size: int) -> np.ndarray:
    """Return a crop computed by the compiled code, with values in [0, 1] that are not rounded."""
    out = np.empty((size, size, 3), np.float32)
    bicubic.crop_and_resize(pixels, top, left, height, width, flip, out)
    return out


def padded(pixels: np.ndarray) -> np.ndarray:
    """Return an RGB image with a random fourth byte in each pixel, which cropping must ignore."""
    noise = np.random.default_rng(1).integers(0, 256, (*pixels.shape[:2], 1), dtype=np.uint8)
    return np.concatenate([pixels, noise], axis=2)


@st.composite
def crops(draw: st.DrawFn) -> tuple[np.ndarray, Box, int]:
    """Generate a random image, a crop box inside the image, and an output size; all can be as small as one pixel."""
    height = draw(st.integers(1, 40))
    width = draw(st.integers(1, 40))
    top = draw(st.integers(0, height - 1))
    left = draw(st.integers(0, width - 1))
    box = (top, left, draw(st.integers(1, height - top)), draw(st.integers(1, width - left)), draw(st.booleans()))
    seed = draw(st.integers(0, 99))
    pixels = np.random.default_rng(seed).integers(0, 256, (height, width, 3), dtype=np.uint8)
    return pixels, box, draw(st.integers(1, 50))


@pytest.mark.parametrize("size", [96, 32])
@pytest.mark.parametrize("number", range(8))
def test_the_crop_equals_tensorflows_bicubic(number: int, size: int) -> None:
    pixels = CROPS[f"crop{number}"]
    for image in (pixels, padded(pixels)):
        found = in_numba(image, 0, 0, *pixels.shape[:2], False, size)
        np.testing.assert_allclose(found, CROPS[f"resized{number}_{size}"], atol=1e-6)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(crops())
def test_any_crop_equals_the_crop_in_torch(case: tuple[np.ndarray, Box, int]) -> None:
    pixels, box, size = case
    expected = in_torch(pixels, box, size)
    for image in (pixels, padded(pixels)):
        np.testing.assert_allclose(in_numba(image, *box, size), expected, atol=2e-5)
        out = np.empty((size, size, 3), np.uint8)
        bicubic.crop_and_resize(image, *box, out)
        assert np.abs(out - 255 * expected).max() <= 0.51


def test_a_crop_uses_only_its_own_memory() -> None:
    memory = np.full(2 * 37 * 37 * 3, 77, np.uint8)
    out = memory[1000 : 1000 + 37 * 37 * 3].reshape(37, 37, 3)
    source = np.full(20 * 30 * 3 + 64, 255, np.uint8)
    source[: 20 * 30 * 3] = 10
    bicubic.crop_and_resize(source[: 20 * 30 * 3].reshape(20, 30, 3), 3, 5, 17, 25, True, out)
    assert (out == 10).all()
    assert (memory[:1000] == 77).all()
    assert (memory[1000 + out.size :] == 77).all()


@pytest.mark.soak
def test_images_are_cropped_from_a_read_only_memory_map(tmp_path: Path, noise: np.ndarray) -> None:
    file = tmp_path / "pixels"
    noise[:2].tofile(file)
    mapped = np.memmap(file, np.uint8, mode="r")[24 * 30 * 3 :].reshape(24, 30, 3)
    box = (2, 3, 20, 20, True)  # for read-only arrays, numba compiles other code, which may round differently
    np.testing.assert_allclose(in_numba(mapped, *box, 16), in_torch(noise[1], box, 16), atol=2e-5)


@pytest.mark.parametrize(
    "box", [(-1, 0, 5, 5), (0, -1, 5, 5), (0, 0, 25, 5), (20, 0, 5, 5), (0, 26, 5, 5), (0, 0, 0, 5)]
)
def test_a_box_outside_the_image_is_refused(noise: np.ndarray, box: tuple[int, int, int, int]) -> None:
    """Check that a crop outside the image is refused, since it would read other memory."""
    in_numba(noise[0], 19, 25, 5, 5, False, 16)
    with raises_naming(ValueError):
        in_numba(noise[0], *box, False, 16)


@pytest.mark.parametrize("mode", ["RGB", "L"])
def test_several_views_are_cropped_from_one_decoded_image(mode: str) -> None:
    turbojpeg = pytest.importorskip("harness.data.native.turbojpeg", exc_type=ImportError)
    pixels = np.random.default_rng(0).integers(0, 256, (50, 70, 3), dtype=np.uint8)
    file = io.BytesIO()
    Image.fromarray(pixels).convert(mode).save(file, "JPEG")
    data = np.frombuffer(file.getvalue(), np.uint8)
    boxes = np.array([(0, 0, 50, 70, 0), (10, 20, 30, 25, 1), (49, 69, 1, 1, 0)])
    out = np.empty((3, 32, 32, 3), np.uint8)
    scratch = np.empty(4 * 50 * 70 + 999, np.uint8)
    handle = turbojpeg.create_decoder()
    sizes = np.full(len(boxes), out.shape[1])
    assert bicubic.decode_and_crop(data, (50, 70), boxes, sizes, out.ravel(), scratch, handle) == 0
    decoded = turbojpeg.decode_rgb(file.getvalue())
    for found, (*box, flip) in zip(out, boxes.tolist(), strict=True):
        assert np.abs(found - 255 * in_torch(decoded, (*box, bool(flip)), 32)).max() <= 0.51
    assert (
        bicubic.decode_and_crop(data[:-99], (50, 70), boxes, sizes, out.ravel(), scratch, handle)
        == turbojpeg.STATUS_BROKEN
    )
    turbojpeg.destroy_decoder(handle)
