"""Check that reading images leaks no memory: `python bench/memory.py` reads 100,000 small images five times.

In each epoch, the peak memory of the reading process must stay within 5 % of the peak in the first epoch.
"""

from __future__ import annotations

import argparse
import io
import multiprocessing
import os
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import numpy as np
from loader_peers import TABLE_6_VIEWS
from PIL import Image

from harness.data.augmentation.augment import make_views
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.data.loading.loader import Loader
from harness.data.loading.sampler import epoch_permutation
from harness.data.storage.beton import Sample, write_beton
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD

BATCH, SIZE = 64, 32
# the number of different images; the dataset contains each of them many times
DISTINCT_IMAGES = 1000
# the shortest and the longest allowed side of an image in pixels
SIDE_RANGE_PX = (40, 60)
# the percentage by which the peak memory may grow after the first epoch
MAX_GROWTH_PERCENT = 5.0


def write_dataset(beton: Path, images: int) -> None:
    """Write a dataset of small JPEGs that resemble photographs, have different sizes, and take about 1 KB each."""
    random = np.random.default_rng(0)
    files = []
    for _ in range(min(DISTINCT_IMAGES, images)):
        height, width = random.integers(SIDE_RANGE_PX[0], SIDE_RANGE_PX[1] + 1, 2).tolist()
        coarse = Image.fromarray(random.integers(0, 256, (6, 6, 3), dtype=np.uint8))
        out = io.BytesIO()
        coarse.resize((width, height), Image.Resampling.BICUBIC).save(out, "JPEG", quality=80)
        files.append((out.getvalue(), height, width))

    def samples() -> Iterator[Sample]:
        for index in range(images):
            file, height, width = files[index % len(files)]
            yield Sample(image=file, target=b"", label=index % 10, index=index, height=height, width=width)

    write_beton(beton, "jpeg", samples(), images)


def measure_epoch_peaks(beton: Path, images: int, epochs: int, threads: int) -> list[int]:
    """Prepare both views of every image in every epoch; return this process's peak memory in each epoch, in bytes."""
    peaks = []
    with Loader(beton, BATCH, SIZE, threads=threads) as loader:
        read_epoch(loader, np.arange(BATCH), epochs, threads)  # compiles the functions before memory is measured
        for epoch in range(epochs):
            reset_peak_memory()
            read_epoch(loader, epoch_permutation(images, 0, epoch), epoch, threads)
            peaks.append(peak_memory_bytes())
    return peaks


def read_epoch(loader: Loader, order: np.ndarray, epoch: int, threads: int) -> None:
    """Prepare both views of every image once."""

    def drawer(_offset: range, index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams, ...]:
        which = np.full(len(index), epoch)
        return tuple(
            draw_view_params(view, seed=0, epoch=which, index=index, view_number=number, height=height, width=width)
            for number, view in enumerate(TABLE_6_VIEWS)
        )

    for batch in loader.batches(order, drawer):
        for crops, draws in zip(batch.crops, batch.view_params, strict=True):
            make_views(crops, draws, IMAGENET_MEAN, IMAGENET_STD, threads)


def peak_memory_bytes() -> int:
    """Return this process's peak memory in bytes since the last call of `reset_peak_memory`, including mapped files."""
    status = Path("/proc/self/status").read_text()
    return 1024 * int(status.partition("VmHWM:")[2].split()[0])


def reset_peak_memory() -> None:
    """Make the kernel measure this process's peak memory anew, starting from the memory that is in use now."""
    Path("/proc/self/clear_refs").write_text("5")


def main() -> int:
    """Generate the images, read them in a separate process, and print how the peak memory changed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--images", type=int, default=100_000)
    parser.add_argument("--epochs", type=int, default=5)
    parser.add_argument("--strict", action="store_true", help="exit with 1 if memory grew too much")
    arguments = parser.parse_args()
    threads = len(os.sched_getaffinity(0))
    with tempfile.TemporaryDirectory(prefix="bench-memory-") as folder:
        beton = Path(folder) / "images.beton"
        write_dataset(beton, arguments.images)
        print(f"{arguments.images} images, {beton.stat().st_size / 2**20:.0f} MiB, {threads} threads", flush=True)
        with ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("spawn")) as alone:
            peaks = alone.submit(measure_epoch_peaks, beton, arguments.images, arguments.epochs, threads).result()
    for epoch, size in enumerate(peaks, 1):
        print(f"epoch {epoch}: peak {size / 2**20:.1f} MiB")
    growth = 100 * (max(peaks[1:], default=peaks[0]) / peaks[0] - 1)
    verdict = "pass" if growth < MAX_GROWTH_PERCENT else "MISS"
    print(f"growth after the first epoch: {growth:.2f} % ({verdict}, limit {MAX_GROWTH_PERCENT} %)")
    return int(arguments.strict and growth >= MAX_GROWTH_PERCENT)


if __name__ == "__main__":
    sys.exit(main())
