"""Generate the pictures of synthetic datasets.

The pictures are small and have various sizes. A network can learn the classes of the pictures, but not from the mean
colour alone.

The class of a picture determines the direction of its stripes and the range of their hue. Pictures of the same class
differ in the background colour, the position, phase, width and contrast of the stripes, the light, and noise. The
stripes of different classes range from horizontal to vertical, so a mirrored picture is still most similar to its own
class.
"""

import colorsys
import io
from collections.abc import Iterator
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.data.augmentation import philox
from harness.data.storage.source import SPLITS
from harness.specs.datasets import SYNTHETIC_CLASSES, DatasetFacts

_KEY = (0x57A2D1, 0)  # key of the random number generator; views use other keys


def synthetic_samples(facts: DatasetFacts) -> Iterator[tuple[int, int, str]]:
    """Yield the class, the number within the class, and the split of every picture in a generated dataset."""
    classes = max(facts.classes, 1)
    for label in range(classes):
        number = 0
        for split in SPLITS:
            for _ in range(facts.images(split) // classes):
                yield label, number, split
                number += 1


def write_file(path: Path, content: bytes | str) -> None:
    """Write a file, and create its folder if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)


def generate_picture(label: int, number: int, side: int = 72) -> NDArray[np.uint8]:
    """Return a picture of the class `label` as RGB pixels; both sides are between 8/9 and 4/3 of `side` pixels long."""
    u = _uniforms(label, number, block=0, count=16)
    height, width = (round(side * (8 + 4 * each) / 9) for each in u[:2])
    y, x = np.mgrid[:height, :width] / side
    tilt = np.pi / 2 * ((label % SYNTHETIC_CLASSES) / (SYNTHETIC_CLASSES - 1) + 0.1 * (u[2] - 0.5))
    across = x * np.cos(tilt) + y * np.sin(tilt)
    stripes = np.sin(2 * np.pi * ((5 + 3 * u[3]) * across + u[4]))
    far = ((x - width / side * u[5]) ** 2 + (y - height / side * u[6]) ** 2) / (0.35 + 0.3 * u[7]) ** 2
    cover = (0.25 + 0.75 * np.exp(-far)) * (0.5 + 0.5 * stripes) * (0.6 + 0.35 * u[8])
    ink = np.array(colorsys.hsv_to_rgb(label / SYNTHETIC_CLASSES + 0.45 * (u[9] - 0.5), 0.4 + 0.5 * u[10], 0.9))
    ground = np.array(colorsys.hsv_to_rgb(u[11], 0.6 * u[12], 0.2 + 0.5 * u[13]))
    light = 0.85 + 0.3 * (u[14] * x + (1 - u[14]) * y)[..., None]
    colour = light * (ground + cover[..., None] * (ink - ground))
    noise = _uniforms(label, number, block=1, count=height * width * 3).reshape(height, width, 3) - 0.5
    return np.rint(255 * np.clip(colour + (0.05 + 0.1 * u[15]) * noise, 0, 1)).astype(np.uint8)


def encode_jpeg(pixels: NDArray[np.uint8]) -> bytes:
    """Encode pixels as a JPEG file."""
    return _encode(pixels, format="JPEG", quality=90)


def encode_png(pixels: NDArray[np.uint8]) -> bytes:
    """Encode the pixels of a picture or a mask as a PNG file."""
    return _encode(pixels, format="PNG")


def _encode(pixels: NDArray[np.uint8], **options: object) -> bytes:
    out = io.BytesIO()
    Image.fromarray(pixels).save(out, **options)  # type: ignore[arg-type]
    return out.getvalue()


def _uniforms(label: int, number: int, *, block: int, count: int) -> NDArray[np.float64]:
    """Return `count` random numbers in [0, 1), which depend only on `label`, `number` and `block`."""
    first = block << 64 | number << 128 | label << 192
    # Philox increases the counter before it draws the first number
    generator = np.random.Philox(key=_KEY, counter=(first - 1) % 2**256)
    return philox.to_uniform(generator.random_raw(count))
