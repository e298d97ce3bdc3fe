"""Test how images are recognised in other datasets."""

from __future__ import annotations

import zlib
from pathlib import Path

import numpy as np

from harness.data.storage.beton import Beton, BetonWriter, Sample


def fingerprint(path: Path, encoding: str, image: bytes, target: bytes = b"") -> int:
    with BetonWriter(path, encoding, 1) as writer:
        writer.add(Sample(image, target, 0, 0, 1, 3))
    return int(Beton(path).fingerprints(np.arange(1))[0])


def test_a_target_does_not_hide_an_image(tmp_path: Path) -> None:
    assert fingerprint(tmp_path / "a", "jpeg", b"image") == fingerprint(tmp_path / "b", "jpeg", b"image", b"mask")


def test_raw_images_with_one_checksum_are_told_apart(tmp_path: Path) -> None:
    one, other = b"plumless.", b"buckeroo."
    assert zlib.crc32(one) == zlib.crc32(other)
    assert fingerprint(tmp_path / "a", "rgb", one) != fingerprint(tmp_path / "b", "rgb", other)
