"""Open a prepared dataset, and find the images of its splits."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from harness.core.errors import DataError
from harness.data.storage.beton import Beton
from harness.data.storage.dataset_names import facts_of
from harness.data.storage.manifest import Manifest, Numbers, load, load_list, prepare_remedy
from harness.specs.datasets import Facts

NAMES = "names.txt"
BETONS = {"train": "train.beton", "valid": "train.beton", "test": "test.beton"}


JOINED = {"train+valid": ("train", "valid")}


def as_it_is(file: Path) -> Path:
    """Return the file itself, because there is no copy on the node's own disk."""
    return file


@dataclass(frozen=True)
class Dataset:
    """A prepared dataset, opened for reading.

    A split is called `train`, `valid`, `train+valid` or `test`, or has the name of a file in `lists/`. `nearest` is
    called each time that a file is needed, and returns the path of the copy that should be read. `excerpt` is the
    largest number of images per split in a rehearsal, which tests a run with a few updates. A rehearsal reads
    validation images in place of the test split.
    """

    folder: Path
    manifest: Manifest
    facts: Facts
    nearest: Callable[[Path], Path] = as_it_is
    excerpt: int | None = None

    @property
    def classes(self) -> int:
        """Return the number of classes."""
        return len(self.manifest.classes)

    @property
    def mean(self) -> tuple[float, float, float]:
        """Return the mean of each channel, which normalisation subtracts."""
        return self.facts.mean

    @property
    def std(self) -> tuple[float, float, float]:
        """Return the standard deviation of each channel, by which normalisation divides."""
        return self.facts.std

    def file(self, split: str) -> str:
        """Return the name of the file that contains the images of a split."""
        return BETONS.get(self._parts(split)[0], BETONS["train"])

    def beton(self, split: str) -> Path:
        """Return the path of the file that contains the images of a split, or of its copy on the node's own disk.

        One file contains the images of all splits except the test split.
        """
        return self.nearest(self.folder / self.file(split))

    def numbers(self, split: str) -> Numbers:
        """Return which images are in a split, by their numbers in the original dataset, in ascending order."""
        return np.sort(np.concatenate([_evenly(one, self.excerpt) for one in self._lists(self._parts(split))]))

    def indices(self, split: str) -> Numbers:
        """Return the positions of a split's images in the file that contains them, in ascending order."""
        stored = self._lists(("test",) if self.file(split) == BETONS["test"] else JOINED["train+valid"])
        # The images in a file are sorted by their numbers.
        return np.searchsorted(np.sort(np.concatenate(stored)), self.numbers(split)).astype(np.int64)

    def _lists(self, parts: Sequence[str]) -> list[Numbers]:
        return [load_list(self.folder, self.manifest, part) for part in parts]

    def _parts(self, split: str) -> tuple[str, ...]:
        if split == "test" and self.excerpt:
            split = "valid"
        parts = JOINED.get(split, (split,))
        if not all(part in self.manifest.lists for part in parts):
            known = ", ".join([*JOINED, *self.manifest.lists])
            raise DataError(f"{self.folder} has no list of images {split!r}; there are {known}")
        return parts


def _evenly(numbers: Numbers, most: int | None) -> Numbers:
    """Return at most `most` of the numbers, evenly spaced from the first to the last."""
    if most is None or len(numbers) <= most:
        return numbers
    return numbers[np.linspace(0, len(numbers) - 1, most).astype(np.int64)]


def open_dataset(name: str, directory: Path) -> Dataset:
    """Open the prepared dataset `name`; if this fails, raise DataError, which says what is wrong and what to do."""
    facts, folder = facts_of(name), directory / name
    found = load(folder, name, facts)
    for file, stated in found.files.items():
        size = (folder / file).stat().st_size if (folder / file).exists() else None
        if size != stated["bytes"]:
            wrong = "is missing" if size is None else f"has {size} bytes, not {stated['bytes']}"
            raise DataError(f"{folder / file} {wrong}", prepare_remedy(name))
    for file in sorted(set(BETONS.values())):
        held, wanted = len(Beton(folder / file)), sum(found.counts[split] for split in BETONS if BETONS[split] == file)
        if held != wanted:
            raise DataError(f"{folder / file} holds {held} images, not {wanted}", prepare_remedy(name))
    return Dataset(folder, found, facts)
