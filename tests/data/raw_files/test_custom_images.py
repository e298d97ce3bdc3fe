"""Check that a user's images arrive as a viewer shows them in a prepared dataset."""

import io
import struct
import zlib
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import ExifTags, Image

from harness.core.errors import DataError
from harness.data.preparation.prepare import prepare_custom_dataset
from harness.data.raw_files.custom_images import (
    FLATTENED,
    SCALED,
    TURNED,
    ImageSurvey,
    hash_pixels,
    show_image,
    survey_image,
)
from harness.data.raw_files.images import decode_image, encode_image
from harness.data.raw_files.synthetic import write_file
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import open_dataset
from tests.support.messages import mentions, raises_naming

RAMP = np.arange(256, dtype=np.uint8).reshape(8, 32)
# how a camera stores an upright picture, by the orientation that it writes (EXIF 2.32, section 4.6.4)
STORED = {
    2: RAMP[:, ::-1],
    3: RAMP[::-1, ::-1],
    4: RAMP[::-1],
    5: RAMP.T,
    6: RAMP.T[::-1],
    7: RAMP.T[::-1, ::-1],
    8: RAMP.T[:, ::-1],
}


def save(pixels: Any, form: str = "PNG", orientation: int = 1) -> bytes:
    file = io.BytesIO()
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = orientation
    Image.fromarray(np.ascontiguousarray(pixels)).save(
        file, form, exif=exif, **({"quality": 100} if form == "JPEG" else {})
    )
    return file.getvalue()


def save_deep_colours(grey: Any) -> bytes:
    """Write an RGB PNG file with 16 bits a channel, which Pillow cannot."""
    rows = b"".join(b"\0" + row.repeat(3).astype(">u2").tobytes() for row in grey)
    chunks = (
        b"IHDR" + struct.pack(">IIBBBBB", *grey.shape[::-1], 16, 2, 0, 0, 0),
        b"IDAT" + zlib.compress(rows),
        b"IEND",
    )
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        (len(one) - 4).to_bytes(4) + one + zlib.crc32(one).to_bytes(4) for one in chunks
    )


def show(*files: bytes) -> list[Any]:
    survey = sum(map(survey_image, files), ImageSurvey())
    return [decode_image(show_image(file, survey))[..., 0] for file in files]


TWELVE_BITS = np.round(RAMP / 255 * 4095).astype(np.uint16)
FILES = {
    "turned.png": save(STORED[6], orientation=6),
    "twelve_bits.png": save(TWELVE_BITS),
    "twelve_bits_rgb.png": save_deep_colours(TWELVE_BITS),
    "floats.tif": save(RAMP / np.float32(255), "TIFF"),
    "signed.tif": save(RAMP * np.float32(8) - 1000, "TIFF"),
    "narrow_band.tif": save(RAMP.astype(np.uint16) + 30_000, "TIFF"),
    "ink.png": save(np.dstack([0 * RAMP] * 3 + [255 - RAMP])),
}


@pytest.mark.parametrize("form", ["PNG", "JPEG", "TIFF"])
@pytest.mark.parametrize("orientation", STORED)
def test_every_exif_orientation_is_shown_upright(orientation: int, form: str) -> None:
    (shown,) = show(save(STORED[orientation], form, orientation))
    np.testing.assert_allclose(shown.astype(int), RAMP, atol=form == "JPEG")


@pytest.mark.parametrize("name", FILES)
def test_a_dataset_gets_all_grey_levels(name: str, tmp_path: Path) -> None:
    write_file(tmp_path / "images" / name, FILES[name])
    said: list[str] = []
    prepare_custom_dataset("mine", tmp_path, said.append, tmp_path / "images")
    assert sum(mentions(line, 1, conversion) for line in said for conversion in (TURNED, FLATTENED, SCALED)) == 1
    stored = Beton(open_dataset("mine", tmp_path).beton_path("train")).image_bytes(0).tobytes()
    np.testing.assert_allclose(decode_image(stored)[..., 0].astype(int), RAMP, atol=2)  # it is a JPEG file


def test_a_dark_image_stays_darker_than_the_others() -> None:
    """Check one scale for the set, which neither a hot pixel nor missing data moves."""
    dark = np.tile(TWELVE_BITS / np.float32(4), (4, 4))
    dark[0, :3] = 65_535, np.nan, np.finfo(np.float32).min
    bright, shown = show(save(TWELVE_BITS), save(dark, "TIFF"))
    np.testing.assert_array_equal(bright, RAMP)
    assert shown[1:].max() == 64


def test_different_images_are_not_taken_for_copies() -> None:
    inks = [save(np.dstack([0 * RAMP] * 3 + [alpha])) for alpha in (RAMP, RAMP // 2)]
    floats = [save(RAMP / np.float32(top), "TIFF") for top in (300, 400)]
    assert len(set(map(hash_pixels, inks + floats))) == 4


def test_only_a_custom_jpeg_file_is_turned() -> None:
    file = save(STORED[6], "JPEG", 6)
    assert encode_image(file, "original").data == file
    turned = encode_image(file, "original", lambda one: show_image(one, ImageSurvey()))
    assert decode_image(turned.data).shape[:2] == (turned.height, turned.width) == RAMP.shape


def test_blank_images_are_refused(tmp_path: Path) -> None:
    names, folder = ["a.png", "b.png"], tmp_path / "images"
    for name, alpha in zip(names, (RAMP, 255 - RAMP), strict=True):
        write_file(folder / name, save(np.dstack([0 * RAMP + 255] * 3 + [alpha])))
    with raises_naming(DataError, folder, "#ffffff"):
        prepare_custom_dataset("mine", tmp_path, print, folder)
    assert list(tmp_path.iterdir()) == [folder]
