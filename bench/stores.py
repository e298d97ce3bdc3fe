"""Measure how fast images are decoded, depending on the size in which they are stored.

Run `make bench-stores SAMPLE=FILE`, where FILE is a parquet file of JPEGs. `harness prepare` can store photographs in
several formats. For each format, this script prints the mean size of an image in KB, and the number of images that one
core decodes, crops and flips for two views in a second of CPU time.
The formats are measured in turn, and each result is the median of several rounds.
"""

from __future__ import annotations

import argparse
import os
import tempfile
from pathlib import Path
from statistics import mean, median

import numpy as np
import pyarrow.parquet as pq

from bench.peers import BATCH, Ours, measure
from harness.data.raw_files.images import LONGEST_SIDE_PREFIX, encode_image
from harness.specs.datasets import LONGEST_SIDES

STORES = ("original", *(f"{LONGEST_SIDE_PREFIX}{side}" for side in reversed(LONGEST_SIDES)))
IMAGES = 12 * BATCH  # number of images in each round of measurements; all of them are kept in memory


def main() -> None:
    """Measure each format and print one line of results for it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sample", type=Path, help="parquet file: full-size JPEGs in a column `image` of {bytes, path}")
    parser.add_argument("--rounds", type=int, default=7)
    arguments = parser.parse_args()
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    given = [image["bytes"] for image in pq.read_table(arguments.sample, columns=["image"])["image"].to_pylist()]
    order = np.random.default_rng(0).permutation(IMAGES) % len(given)
    with tempfile.TemporaryDirectory(prefix="bench-stores-") as folder:
        systems, sizes = {}, {}
        for store in STORES:
            files = [encode_image(file, store).data for file in given]
            sizes[store] = mean(map(len, files))
            target = Path(folder, store)
            target.mkdir()
            systems[store] = Ours(files, target, cores=1, complete=False)
            # this round is not measured: it compiles functions and reads the file into memory
            measure(systems[store], order)
        taken: dict[str, list[float]] = {store: [] for store in STORES}
        for _ in range(arguments.rounds):
            for store, system in systems.items():
                result = measure(system, order)
                taken[store].append(result["images"] / result["cpu"])
    print(f"{'store':18}{'KB an image':>13}{'images/s a core':>17}")
    for store in STORES:
        print(f"{store:18}{sizes[store] / 1e3:13.1f}{median(taken[store]):17.0f}")


if __name__ == "__main__":
    main()
