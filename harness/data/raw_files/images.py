"""Encode images for storage: unchanged if training can read the original file, and otherwise converted.

Images are converted if they are not RGB or grey JPEG files, or if they have damage that some decoders overlook. The
converted images are JPEG files of quality 95 without chroma subsampling, whose pixel values differ from the original by
at most one or two. Like other data loaders, the conversion removes transparency, keeps only the first picture of an
animation, and ignores the camera's orientation tag. custom_images.py treats custom images before that.
"""

import io
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageFile, UnidentifiedImageError

from harness.core.errors import DataError, first_line
from harness.data.storage import source

JPEG_QUALITY = 95
# A file may have any of these formats, whatever its name is.
# No other formats are allowed, because PIL would run Ghostscript to read PostScript.
ALLOWED_FORMATS = ("JPEG", "PNG", "GIF", "BMP", "TIFF", "WEBP", "PPM")
JPEG_FORMATS = ("JPEG", "MPO")  # some cameras write MPO files, which are a JPEG file followed by further JPEG files
REASON_DAMAGED = "JPEG with damaged data"
REASON_TURNED = "JPEG that is not upright"
REASON_RESIZED = "longer side above {} pixels"
LONGEST_SIDE_PREFIX = "longest-side-"  # `store: longest-side-N` limits the longer side of images to N pixels


@dataclass(frozen=True)
class EncodedImage:
    """An image as it is stored.

    `converted` describes the original format, and is empty if the file was kept unchanged.
    """

    data: bytes
    height: int
    width: int
    grey: bool = False
    converted: str = ""


def encode_image(
    image: source.SourceImage, store: str, show: Callable[[bytes], Image.Image] | None = None
) -> EncodedImage:
    """Return an image in the form in which it is stored; raise DataError if the image cannot be decoded completely.

    `show` opens a file, and may change its pixels; the picture then has no `format`.
    """
    if isinstance(image, bytes) and not image:
        raise DataError("the file is empty")
    if store == "raw":
        pixels = image if isinstance(image, np.ndarray) else decode_image(image)
        return EncodedImage(_require_rgb_pixels(pixels).tobytes(), *pixels.shape[:2])
    longest = int(store.removeprefix(LONGEST_SIDE_PREFIX)) if store.startswith(LONGEST_SIDE_PREFIX) else None
    if isinstance(image, np.ndarray):
        return _encode_jpeg(Image.fromarray(_require_rgb_pixels(image)), "pixels", longest)
    picture: Image.Image = open_image(image)
    reason = _reason_to_convert(picture, image)
    if show:
        picture = show(image)
        if not reason and not picture.format:
            reason = REASON_TURNED
    if reason or (longest and max(picture.size) > longest):
        return _encode_jpeg(load_pixels(picture), reason, longest)
    return EncodedImage(image, picture.height, picture.width, grey=picture.mode == "L")


def decode_image(image: bytes | Image.Image) -> NDArray[np.uint8]:
    """Return the RGB pixels (height, width, 3) of a file or picture; raise DataError if it cannot be decoded."""
    picture = image if isinstance(image, Image.Image) else open_image(image)
    return np.array(_to_rgb(load_pixels(picture)))


def find_jpeg_problem(data: bytes, height: int, width: int) -> str | None:
    """Check that a stored JPEG file is intact and has this height and width; return the problem, or None."""
    try:
        picture = open_image(data)
        if (picture.height, picture.width) != (height, width):
            return f"it has {picture.height} x {picture.width} pixels, not {height} x {width}"
        reason = _reason_to_convert(picture, data)
    except DataError as error:
        return str(error)
    return f"it is a {reason}" if reason else None


def open_image(data: bytes) -> ImageFile.ImageFile:
    try:
        return Image.open(io.BytesIO(data), formats=ALLOWED_FORMATS)
    except MemoryError:  # running out of memory does not mean that this image is broken
        raise
    except UnidentifiedImageError as error:  # its message has only the address of a Python object
        raise DataError("it is not an image that can be decoded (unknown format)") from error
    except Exception as error:  # every image format raises its own types of errors
        raise DataError(f"it is not an image that can be decoded ({first_line(error)})") from error


def load_pixels(picture: Image.Image) -> Image.Image:
    with refuse_undecodable():
        picture.load()
    return picture


@contextmanager
def refuse_undecodable() -> Iterator[None]:
    try:
        yield
    except MemoryError:  # running out of memory does not mean that this image is broken
        raise
    except Exception as error:  # every image format raises its own types of errors
        raise DataError(f"it cannot be decoded ({first_line(error)})") from error


def _reason_to_convert(picture: Image.Image, data: bytes) -> str:
    """Say why training cannot read an image in its original format; return an empty string if it can."""
    if picture.format not in JPEG_FORMATS:
        return f"{picture.format} {picture.mode}"
    if picture.mode not in ("RGB", "L"):
        return f"JPEG {picture.mode}"
    try:
        from harness.data.native import turbojpeg  # noqa: PLC0415 - compiles code, and is missing on some machines

        turbojpeg.decode_rgb(data)
    except ImportError:  # without turbojpeg, training accepts the same damaged files as PIL
        load_pixels(picture)
    except DataError:
        return REASON_DAMAGED
    return ""


def _encode_jpeg(picture: Image.Image, reason: str, longest: int | None) -> EncodedImage:
    """Encode a picture as JPEG; if its longer side exceeds `longest` pixels, reduce its size first."""
    if picture.mode != "L":
        picture = _to_rgb(picture)
    if longest and max(picture.size) > longest:
        width, height = (max(1, round(side * longest / max(picture.size))) for side in picture.size)
        picture = picture.resize((width, height), Image.Resampling.BICUBIC)
        reason = reason or REASON_RESIZED.format(longest)
    out = io.BytesIO()
    picture.save(out, format="JPEG", quality=JPEG_QUALITY, subsampling=0)
    return EncodedImage(out.getvalue(), picture.height, picture.width, picture.mode == "L", reason)


def _to_rgb(picture: Image.Image) -> Image.Image:
    # in pictures with 16 bits per value, PIL would clip values above 255 instead of scaling them
    if picture.mode.startswith("I"):
        return Image.fromarray((np.asarray(picture).clip(0, 65_535) // 257).astype(np.uint8)).convert("RGB")
    return picture.convert("RGB")


def _require_rgb_pixels(pixels: NDArray[np.uint8]) -> NDArray[np.uint8]:
    if pixels.dtype != np.uint8 or pixels.ndim != 3 or pixels.shape[-1] != 3 or not pixels.size:
        raise DataError(f"its pixels are {pixels.dtype} {pixels.shape}, not uint8 (height, width, 3)")
    return np.ascontiguousarray(pixels)
