"""Show a user's images as a viewer does: upright, on white, and with more than 8 bits scaled alike for a whole set."""

from __future__ import annotations

import hashlib
import math
import re
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import ExifTags, Image, ImageOps

from harness.core.errors import DataError
from harness.core.text import pluralize
from harness.data.raw_files.images import load_pixels, open_image, refuse_undecodable

ImageFile = bytes | Image.Image
TURNED, FLATTENED, SCALED = "turned by the EXIF orientation", "with transparency put on white", "with more than 8 bits"
OUTLIERS = 0.001  # this share of an image's values at each end does not count for its range: hot and dead pixels
HASHED_ROWS = 256  # pixels are hashed in strips, so that a large image is not in memory twice
_DEEP_COLOURS = re.compile(r"(RGB[AX]?;16)([BLN])")  # Pillow's names for 16 bits a channel, with the order of the bytes


@dataclass(frozen=True)
class ImageSurvey:
    """How many images need each conversion, and the extreme values of those that have more than 8 bits."""

    conversions: Counter[str] = field(default_factory=Counter)
    lowest: float = math.inf
    highest: float = -math.inf

    def __add__(self, other: ImageSurvey) -> ImageSurvey:
        ends = min(self.lowest, other.lowest), max(self.highest, other.highest)
        return ImageSurvey(self.conversions + other.conversions, *ends)

    @property
    def value_range(self) -> tuple[float, float]:
        """Return the values that become black and white.

        If that wastes few levels, they are 0 and a round number such as 1.0 or 4095, so that other images from the same
        sensor get the same scale.
        """
        low, high = self.lowest, self.highest
        if low < high and not 0 <= low <= high / 2:
            return low, high
        if high > 2:
            return 0.0, 2.0 ** math.ceil(math.log2(high + 1)) - 1
        return 0.0, 2.0 ** math.ceil(math.log2(high)) if high > 0 else 1.0

    def describe(self) -> list[str]:
        scale = " scaled so that {:g} is black and {:g} is white".format(*self.value_range)
        counts = sorted(self.conversions.items())
        return [f"{pluralize(count, 'image')} {what}{scale * (what == SCALED)}" for what, count in counts]


def survey_image(file: ImageFile) -> ImageSurvey:
    """Find what showing an image takes; of an ordinary JPEG file, only the header is read."""
    picture, values = _open_with_all_bits(file)
    conversions = Counter(_list_conversions(picture, values))
    if values is None or not (finite := values[np.abs(values) < 1e30]).size:  # no NaN, and no mark for missing data
        return ImageSurvey(conversions)
    low, high = np.quantile(finite, [OUTLIERS, 1 - OUTLIERS], method="nearest").tolist()
    return ImageSurvey(conversions, *((low, high) if low < high else (float(finite.min()), float(finite.max()))))


def show_image(file: ImageFile, survey: ImageSurvey) -> Image.Image:
    """Return a picture as a viewer shows it, given the survey of its set. It keeps its `format` if it is unchanged."""
    picture, values = _open_with_all_bits(file)
    conversions, shown = _list_conversions(picture, values), picture
    if values is not None:
        low, high = survey.value_range
        levels = (np.nan_to_num(values, nan=low).clip(low, high) - low) * (255 / (high - low))
        shown = Image.fromarray(levels.round().astype(np.uint8))
    with refuse_undecodable():
        if FLATTENED in conversions:
            white = Image.new("RGB", picture.size, "white")
            shown = Image.composite(shown.convert("RGBA").convert("RGB"), white, picture.convert("RGBA"))
        if TURNED in conversions:
            shown = shown.copy()
            shown.info = {}  # Pillow would write the other tags again, and fail if one is damaged
            shown.getexif()[ExifTags.Base.Orientation] = picture.getexif()[ExifTags.Base.Orientation]
            ImageOps.exif_transpose(shown, in_place=True)
    return shown


def hash_pixels(file: bytes) -> str:
    """Return the SHA-256 of an image's size and pixels; raise DataError if the image cannot be decoded."""
    picture, values = _open_with_all_bits(file)
    if values is not None:  # the scale of the set is not known yet
        return hashlib.sha256(repr(values.shape).encode() + values.tobytes()).hexdigest()
    picture = load_pixels(show_image(picture, ImageSurvey()))
    digest = hashlib.sha256(repr(picture.size).encode())
    for top in range(0, picture.height, HASHED_ROWS):
        strip = picture.crop((0, top, picture.width, min(top + HASHED_ROWS, picture.height)))
        digest.update(strip.convert("RGB").tobytes())
    return digest.hexdigest()


def refuse_blank_images(images: Iterable[NDArray[np.uint8]], where: object) -> None:
    """Raise DataError if all RGB pixels of all images are equal; usually the first image shows that they are not."""
    colour = None
    for pixels in images:
        colour = pixels[0, 0] if colour is None else colour
        if (pixels != colour).any():
            return
    if colour is not None:
        problem = f"{where}: all images are blank, in the colour #{colour.tobytes().hex()}"
        raise DataError(problem, "check how they were saved, and note that transparency becomes white")


def _list_conversions(picture: Image.Image, values: NDArray[Any] | None) -> list[str]:
    with refuse_undecodable():
        if picture.format == "TIFF":  # Pillow turns these itself, as it loads them
            picture.load()
        needs = {
            TURNED: picture.getexif().get(ExifTags.Base.Orientation) in range(2, 9),
            FLATTENED: picture.has_transparency_data and picture.convert("RGBA").getextrema()[-1] != (255, 255),
            SCALED: values is not None,
        }
    return [conversion for conversion, is_needed in needs.items() if is_needed]


def _open_with_all_bits(file: ImageFile) -> tuple[Image.Image, NDArray[np.float32] | None]:
    """Return a picture, and its grey values or colours if they have more than 8 bits."""
    picture = file if isinstance(file, Image.Image) else open_image(file)
    if picture.mode.startswith(("I", "F")):
        return picture, np.asarray(load_pixels(picture), dtype=np.float32)
    tiles = getattr(picture, "tile", ())
    if isinstance(file, Image.Image) or not (tiles and (deep := _DEEP_COLOURS.search(str(tiles[0].args)))):
        return picture, None
    # Pillow keeps only the high byte of such colours. With the opposite order of bytes, it gives the low one.
    is_big_endian = deep[2] == "B" or (deep[2] == "N" and sys.byteorder == "big")
    opposite, again = deep[1] + ("L" if is_big_endian else "B"), open_image(file)
    again.tile = [
        one._replace(args=opposite if isinstance(one.args, str) else (opposite, *one.args[1:])) for one in tiles
    ]
    high, low = (np.asarray(load_pixels(one), dtype=np.float32)[..., :3] for one in (picture, again))
    return picture, 256 * high + low
