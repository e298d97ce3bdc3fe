"""Generate small images in colour, and a profile like `laptop` that uses them; docs/log.md has the results.

    python -m bench.colour_images patterns FOLDER
    harness prepare patterns --imagefolder FOLDER/patterns
    python -m bench.other_seeds 5a 5b --seeds 100 101 102 --profile-file FOLDER/patterns.yaml

The sets have as many images as the digits, with the same labels and splits.
"""

from __future__ import annotations

import argparse
import colorsys
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from harness.data.raw_files.synthetic import encode_png, write_file
from harness.data.readers.digits import read_digits

SIDE = 24
# The blur has no effect on views of less than 20 px. With 5/8 of the images in each update, a pretraining has the same
# number of updates as at `laptop`, and about the same number of pixels.
PROFILE = """\
profile: NAME
description: generated images in colour at 20 px
machine: cpu
extends: laptop
untrained: true
pretrain:
  data.dataset: {value: NAME}
  data.image_size: {value: 20}
  data.views.first.flip: {factor: 1.0}
  data.views.second.flip: {factor: 1.0}
  optimizer.base_lr: {relative: 1.6}
  schedule.epochs: {value: 25}
  schedule.update_batch: {value: 80}
  schedule.statistics_batch: {value: 80}
linear:
  data.dataset: {value: NAME}
  data.image_size: {value: 20}
  data.flip: {factor: 1.0}
"""


def pattern(label: int, draw: np.random.Generator) -> NDArray[np.float64]:
    """Return how much ink covers each pixel, for one of ten patterns that keep their class in a mirror."""
    rows, columns = np.mgrid[:SIDE, :SIDE] - draw.uniform(8, 16, (2, 1, 1))
    z = (columns + 1j * rows) * np.exp(1j * draw.uniform(-0.2, 0.2)) * 2 * np.pi / draw.uniform(7, 11)
    tilted = z * np.exp(0.25j * np.pi * draw.choice([-1, 1]))
    x, y, u, v = np.cos([z.real, z.imag, tilted.real, tilted.imag])
    # three kinds of stripes, two chessboards, dots, a net, rings, rays and waves
    heights = (x, y, u, x * y, u * v, x + y - 0.8, np.maximum(u, v) - 0.7)
    curved = (np.cos(abs(z)), np.cos(6 * np.angle(z)), np.cos(z.imag + 1.5 * x))
    cover: NDArray[np.float64] = np.clip(0.5 + 2 * (*heights, *curved)[label], 0, 1)
    return cover


def painted(cover: NDArray[np.float64], draw: np.random.Generator) -> NDArray[np.uint8]:
    """Paint light ink on a dark ground, both of random hue, and add noise."""
    ink = np.array(colorsys.hsv_to_rgb(*draw.uniform((0, 0.2, 0.7), (1, 0.7, 1.0))))
    ground = np.array(colorsys.hsv_to_rgb(*draw.uniform((0, 0.2, 0.05), (1, 0.9, 0.35))))
    colours = ground + cover[..., None] * (ink - ground) + draw.normal(0, 0.03, (SIDE, SIDE, 3))
    return np.asarray(np.rint(255 * np.clip(colours, 0, 1)), np.uint8)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("name", choices=("patterns", "painted-digits"))
    parser.add_argument("folder", type=Path)
    chosen = parser.parse_args()
    source = read_digits()
    for split, numbers in source.splits.items():
        for number in numbers:
            draw, label = np.random.default_rng(number), int(source.labels[number])
            digit = np.asarray(source.image(number))[..., 0] / 255
            cover = pattern(label, draw) if chosen.name == "patterns" else digit
            write_file(
                chosen.folder / chosen.name / split / str(label) / f"{number}.png", encode_png(painted(cover, draw))
            )
    write_file(chosen.folder / f"{chosen.name}.yaml", PROFILE.replace("NAME", chosen.name))


if __name__ == "__main__":
    main()
