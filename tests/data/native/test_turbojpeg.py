"""Test JPEG decoding against PIL, and that damaged files are refused."""

import io
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from PIL import ExifTags, Image

from harness.core.errors import DataError
from harness.data.loading.loader import decode_image
from harness.data.storage.beton import Beton, Sample, write_beton
from tests.support.messages import raises_naming

turbojpeg = pytest.importorskip("harness.data.native.turbojpeg", exc_type=ImportError)


def photo(height: int, width: int, channels: int = 3) -> np.ndarray:
    """Return a smooth image with noise."""
    y, x, c = np.mgrid[:height, :width, :channels]
    noise = np.random.default_rng(0).normal(0, 12, (height, width, channels))
    return np.clip(128 + 90 * np.sin(x / 9 + c) * np.cos(y / 13 - c) + noise, 0, 255).astype(np.uint8).squeeze()


def jpeg(pixels: np.ndarray, **options: object) -> bytes:
    """Return an image as a JPEG file."""
    file = io.BytesIO()
    Image.fromarray(pixels).save(file, "JPEG", **options)
    return file.getvalue()


WHOLE = jpeg(photo(61, 83))


@pytest.mark.parametrize("options", [{"quality": 95, "subsampling": 0}, {"subsampling": 2}, {"progressive": True}])
@pytest.mark.parametrize("shape", [(61, 83), (1, 1), (16, 200)])
def test_pixels_equal_pil(options: dict, shape: tuple[int, int]) -> None:
    """Check that pixels equal PIL's, which requires the exact DCT and smooth chroma upsampling."""
    data = jpeg(photo(*shape, 3).reshape(*shape, 3), **options)
    np.testing.assert_array_equal(turbojpeg.decode_rgb(data), np.asarray(Image.open(io.BytesIO(data))))


def test_a_grey_file_has_three_equal_channels() -> None:
    """Check that grey images, which occur in ImageNet, get three equal channels."""
    data = jpeg(photo(30, 40, 1))
    expected = np.asarray(Image.open(io.BytesIO(data)).convert("RGB"))
    np.testing.assert_array_equal(turbojpeg.decode_rgb(data), expected)


def test_both_decoders_of_the_loader_give_equal_pixels_and_turn_no_image(tmp_path: Path) -> None:
    sideways = Image.Exif()
    sideways[ExifTags.Base.Orientation] = 6
    colour = photo(61, 83)
    grey = photo(61, 83, 1)
    files = [WHOLE, jpeg(grey), jpeg(colour, progressive=True), jpeg(colour, exif=sideways), WHOLE + b"appended"]
    samples = [Sample(file, b"", 0, number, 61, 83) for number, file in enumerate(files)]
    write_beton(tmp_path / "train.beton", "jpeg", samples, len(samples))
    beton = Beton(tmp_path / "train.beton")
    for position, file in enumerate(files):
        np.testing.assert_array_equal(decode_image(beton, position).numpy(), turbojpeg.decode_rgb(file), strict=True)


@pytest.mark.parametrize("part", [0.0, 0.01, 0.2, 0.5, 0.9, 0.99, 0.9999])
def test_a_truncated_file_is_refused(part: float) -> None:
    """Check that a truncated file is refused, since the lower part of its image is missing."""
    with pytest.raises(DataError, match="JPEG"):
        turbojpeg.decode_rgb(WHOLE[: int(part * len(WHOLE))])


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff",
        np.random.default_rng(0).bytes(5000),
        WHOLE[:200] + np.random.default_rng(0).bytes(len(WHOLE) - 200),
        WHOLE[:-400] + b"\xff\xc4" * 150 + WHOLE[-100:],
    ],
    ids=["empty", "short", "noise", "noise after a header", "damaged"],
)
def test_damaged_data_is_refused(data: bytes) -> None:
    """Check that damaged data is refused; some decoders would continue with arbitrary memory content."""
    with pytest.raises(DataError, match="JPEG"):
        turbojpeg.decode_rgb(data)


def test_cmyk_files_are_refused() -> None:
    """Check that CMYK files are refused, which libjpeg-turbo cannot convert to RGB."""
    file = io.BytesIO()
    Image.new("CMYK", (20, 20)).save(file, "JPEG")
    with pytest.raises(DataError, match="color conversion"):
        turbojpeg.decode_rgb(file.getvalue())


def test_harmless_warnings_are_ignored() -> None:
    expected = turbojpeg.decode_rgb(WHOLE)
    extraneous = WHOLE[:-2] + b"\x00\x12\x34\x56" + WHOLE[-2:]
    revision = bytearray(WHOLE)
    revision[WHOLE.index(b"JFIF\0") + 5] = 7
    for data in (extraneous, bytes(revision), WHOLE + b"appended"):
        np.testing.assert_array_equal(turbojpeg.decode_rgb(data), expected)
    with pytest.raises(DataError):  # truncated, but libjpeg reports only the first, harmless warning
        turbojpeg.decode_rgb(bytes(revision[:-500]))


def test_a_file_of_another_size_is_refused() -> None:
    """Check that an image of unexpected height or width is refused; libjpeg-turbo would scale the image down."""
    handle = turbojpeg.create_decoder()
    data = np.frombuffer(WHOLE, np.uint8)
    out = np.empty(4 * 61 * 83, np.uint8)
    assert turbojpeg.read_size(handle, data) == (61, 83)
    assert turbojpeg.decode(handle, data, 61, 83, out) == 0
    for height, width in ((61, 82), (60, 83), (31, 42)):
        assert turbojpeg.decode(handle, data, height, width, out) == turbojpeg.STATUS_WRONG_SIZE
    wrong_size = turbojpeg.error_message(handle, turbojpeg.STATUS_WRONG_SIZE)
    assert wrong_size != turbojpeg.error_message(handle, turbojpeg.STATUS_BROKEN)
    with raises_naming(ValueError):  # the same call succeeded with one more byte
        turbojpeg.decode(handle, data, 61, 83, out[:-1])
    turbojpeg.destroy_decoder(handle)


def test_a_decoder_can_be_used_after_a_damaged_file() -> None:
    handle = turbojpeg.create_decoder()
    out = np.empty(4 * 61 * 83, np.uint8)
    broken, whole = (np.frombuffer(data, np.uint8) for data in (WHOLE[: len(WHOLE) // 2], WHOLE))
    assert turbojpeg.decode(handle, broken, 61, 83, out) == turbojpeg.STATUS_BROKEN
    assert turbojpeg.decode(handle, whole, 61, 83, out) == 0
    np.testing.assert_array_equal(out.reshape(61, 83, 4)[..., :3], turbojpeg.decode_rgb(WHOLE))
    turbojpeg.destroy_decoder(handle)


@pytest.mark.soak
def test_a_second_process_uses_the_cached_code(tmp_path: Path) -> None:
    """Check that a second process uses the cached code, although libjpeg-turbo has another address in that process."""
    image = tmp_path / "image.jpg"
    image.write_bytes(WHOLE)
    code = (
        "import pathlib, sys; from harness.data.native import turbojpeg as t;"
        "pixels = t.decode_rgb(pathlib.Path(sys.argv[1]).read_bytes());"
        "print(int(pixels.sum()), sum(t.decode.stats.cache_misses.values()))"
    )
    environment = {**os.environ, "NUMBA_CACHE_DIR": str(tmp_path / "cache")}
    first, second = (
        subprocess.run([sys.executable, "-c", code, image], env=environment, capture_output=True, text=True, check=True)
        for _ in range(2)
    )
    total = int(turbojpeg.decode_rgb(WHOLE).sum())
    assert first.stdout.split() == [str(total), "1"]
    assert second.stdout.split() == [str(total), "0"]
