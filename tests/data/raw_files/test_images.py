"""Test how images are stored: original bytes if training can decode them, otherwise as an RGB JPEG."""

import io
import warnings
from types import NoneType

import numpy as np
import pytest
from PIL import Image, ImageFilter, UnidentifiedImageError

from harness.core.errors import DataError
from harness.data.raw_files.images import REASON_DAMAGED, encode_image, find_jpeg_problem
from harness.data.raw_files.synthetic import encode_jpeg, generate_picture
from tests.support.messages import mentions, raises_naming

# The test image is as smooth as a photograph.
PIXELS = np.asarray(Image.fromarray(generate_picture(2, 5)).filter(ImageFilter.GaussianBlur(1.5)))
HEIGHT, WIDTH = PIXELS.shape[:2]


def saved(image: Image.Image, kind: str, **options: object) -> bytes:
    """Return an image as a file of the given format."""
    out = io.BytesIO()
    image.save(out, format=kind, **options)  # type: ignore[arg-type]
    return out.getvalue()


def opened(data: bytes) -> Image.Image:
    """Return a stored image, decoded by PIL."""
    image = Image.open(io.BytesIO(data))
    image.load()
    return image


def apart(data: bytes, pixels: np.ndarray) -> float:
    """Return the mean difference between a stored image and the given pixels, on the scale from 0 to 255."""
    return float(np.abs(np.asarray(opened(data).convert("RGB")).astype(float) - pixels).mean())


@pytest.mark.parametrize("grey", [False, True])
def test_the_bytes_of_a_jpeg_are_kept(grey: bool) -> None:
    image = Image.fromarray(PIXELS).convert("L" if grey else "RGB")
    exif = Image.Exif()
    exif[0x0112] = 6  # this EXIF tag says that the image is rotated by 90 degrees; it must be ignored
    for data in (saved(image, "JPEG"), saved(image, "JPEG", progressive=True, exif=exif)):
        stored = encode_image(data, "original")
        assert (stored.data, stored.height, stored.width, stored.grey) == (data, HEIGHT, WIDTH, grey)
        assert not stored.converted


def test_mpo_files_are_kept_as_jpegs() -> None:
    """Check that MPO files, which some datasets contain under the name .jpg, are kept as JPEGs."""
    data = saved(Image.fromarray(PIXELS), "MPO", save_all=True, append_images=[Image.fromarray(PIXELS)])
    assert opened(data).format == "MPO"
    assert encode_image(data, "original").data == data


@pytest.mark.parametrize(
    ("kind", "mode", "named"),
    [
        ("PNG", "RGB", "PNG RGB"),
        ("PNG", "P", "PNG P"),
        ("PNG", "RGBA", "PNG RGBA"),
        ("GIF", "P", "GIF P"),
        ("BMP", "RGB", "BMP RGB"),
        ("JPEG", "CMYK", "JPEG CMYK"),
    ],
)
def test_other_formats_are_converted_to_jpeg(kind: str, mode: str, named: str) -> None:
    image = Image.fromarray(PIXELS).convert(mode)
    stored = encode_image(saved(image, kind), "original")
    assert stored.converted == named
    assert (opened(stored.data).format, opened(stored.data).size) == ("JPEG", (WIDTH, HEIGHT))
    assert apart(stored.data, np.asarray(image.convert("RGB"))) < 4
    assert opened(stored.data).layer[0][1:3] == (1, 1), "chroma is subsampled"  # type: ignore[attr-defined]


def test_images_with_16_bits_are_scaled_to_8() -> None:
    """Check that 16-bit images are scaled to 8 bits; PIL would clip all values above 255."""
    deep = Image.fromarray(PIXELS[..., 0].astype(np.uint16) * 257)
    stored = encode_image(saved(deep, "PNG"), "original")
    assert stored.converted == "PNG I;16"
    assert apart(stored.data, PIXELS[..., :1]) < 2


def test_arrays_are_stored_as_jpegs() -> None:
    stored = encode_image(PIXELS, "original")
    assert stored.converted == "pixels"
    assert apart(stored.data, PIXELS) < 2


def test_raw_stores_contain_pixels() -> None:
    for image in (PIXELS, saved(Image.fromarray(PIXELS), "PNG")):
        stored = encode_image(image, "raw")
        assert (stored.data, stored.height, stored.width) == (PIXELS.tobytes(), HEIGHT, WIDTH)


def test_the_longer_side_is_limited() -> None:
    large = np.repeat(np.repeat(PIXELS, 8, axis=0), 8, axis=1)
    stored = encode_image(saved(Image.fromarray(large), "JPEG", quality=95), "longest-side-256")
    longest = max(HEIGHT, WIDTH)
    assert (stored.height, stored.width) == (round(HEIGHT * 256 / longest), round(WIDTH * 256 / longest))
    assert mentions(stored.converted, 256)
    expected = np.asarray(Image.fromarray(large).resize((stored.width, stored.height), Image.Resampling.BICUBIC))
    assert apart(stored.data, expected) < 3
    assert encode_image(encode_jpeg(PIXELS), "longest-side-256").data == encode_jpeg(PIXELS)
    grey = encode_image(saved(Image.fromarray(large).convert("L"), "JPEG"), "longest-side-256")
    assert grey.grey
    assert opened(grey.data).mode == "L"


def damaged(data: bytes) -> bytes:
    """Return a JPEG with damaged data in the middle, which decoders can still decode by guessing."""
    middle = len(data) // 2
    return data[:middle] + b"\xff\xd1" + data[middle + 40 :]


def test_a_jpeg_that_decodes_with_a_warning_is_converted() -> None:
    """Check that a JPEG that decodes only with a warning is encoded again, since training would refuse the original."""
    pytest.importorskip("harness.data.native.turbojpeg", exc_type=ImportError)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        stored = encode_image(damaged(encode_jpeg(PIXELS)), "original")
    assert stored.converted == REASON_DAMAGED
    assert find_jpeg_problem(stored.data, HEIGHT, WIDTH) is None
    assert find_jpeg_problem(damaged(encode_jpeg(PIXELS)), HEIGHT, WIDTH) is not None


@pytest.mark.parametrize(
    ("image", "cause", "names"),
    [
        (b"", NoneType, []),
        (b"GIF? no", UnidentifiedImageError, []),
        (encode_jpeg(PIXELS)[: len(encode_jpeg(PIXELS)) // 2], OSError, ["truncated"]),
        (saved(Image.fromarray(PIXELS), "PNG")[:3000], OSError, ["truncated"]),
        (PIXELS[..., 0], NoneType, [(HEIGHT, WIDTH), "uint8"]),
        (PIXELS.astype(np.float32), NoneType, ["float32", "uint8"]),
    ],
)
def test_files_that_cannot_be_decoded_are_refused(image: bytes | np.ndarray, cause: type, names: list[object]) -> None:
    for store in ("original", "raw", "longest-side-256"):
        with raises_naming(DataError, *names) as raised:
            encode_image(image, store)
        assert type(raised.value.__cause__) is cause


def test_faults_of_stored_images_are_detected() -> None:
    good = encode_jpeg(PIXELS)
    assert find_jpeg_problem(good, HEIGHT, WIDTH) is None
    assert mentions(find_jpeg_problem(good, HEIGHT + 1, WIDTH), HEIGHT, HEIGHT + 1)
    assert "PNG" in str(find_jpeg_problem(saved(Image.fromarray(PIXELS), "PNG"), HEIGHT, WIDTH))
    assert find_jpeg_problem(good[:-500], HEIGHT, WIDTH)
    assert find_jpeg_problem(b"nothing", HEIGHT, WIDTH)
