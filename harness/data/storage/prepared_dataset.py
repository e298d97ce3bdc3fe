"""Open a prepared dataset, and find the images of its splits."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.files import path_exists, read_file
from harness.data.storage.beton import Beton
from harness.data.storage.manifest import Manifest, load_image_list, load_manifest, prepare_remedy
from harness.specs.datasets import DatasetFacts, RecordType, dataset_facts

NAMES_FILE = "names.txt"
ORIGINALS_FILE = "originals.bin"  # the fingerprint of each image's file before its conversion, by the image's number
BETON_BY_SPLIT = {"train": "train.beton", "valid": "train.beton", "test": "test.beton"}
COMBINED_SPLITS = {"train+valid": ("train", "valid")}


def list_beton_files(record: RecordType) -> list[str]:
    """Return the files that hold the images of a dataset; one without labels has no test images."""
    if record == "unlabelled":
        return [BETON_BY_SPLIT["train"]]
    return [BETON_BY_SPLIT["train"], BETON_BY_SPLIT["test"]]


def list_splits_in(file: str) -> list[str]:
    """Return the splits whose images a file holds."""
    return [split for split, holder in BETON_BY_SPLIT.items() if holder == file]


def no_local_copy(file: Path) -> Path:
    """Return the file itself, because there is no copy on the node's own disk."""
    return file


@dataclass(frozen=True)
class Dataset:
    """A prepared dataset, opened for reading.

    A split is called `train`, `valid`, `train+valid` or `test`, or has the name of a file in `lists/`. `local_copy` is
    called each time that a file is needed, and returns the path of the copy that should be read. `max_images` is
    the largest number of images per split in a smoke test. A smoke test reads
    validation images in place of the test split. Its images are evenly spaced, so that every class occurs, unless
    `subset_start` is set: then they begin at this place in a fixed random order of the split.
    """

    folder: Path
    manifest: Manifest
    facts: DatasetFacts
    local_copy: Callable[[Path], Path] = no_local_copy
    max_images: int | None = None
    subset_start: int | None = None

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

    def file_name(self, split: str) -> str:
        """Return the name of the file that contains the images of a split."""
        return BETON_BY_SPLIT.get(self._list_names(split)[0], BETON_BY_SPLIT["train"])

    def beton_path(self, split: str) -> Path:
        """Return the path of the file that contains the images of a split, or of its copy on the node's own disk.

        One file contains the images of all splits except the test split.
        """
        return self.local_copy(self.folder / self.file_name(split))

    def image_numbers(self, split: str) -> Integers:
        """Return which images are in a split, by their numbers in the original dataset, in ascending order."""
        parts = self._load_lists(self._list_names(split))
        return np.sort(np.concatenate([self._take_excerpt(part) for part in parts]))

    def positions(self, split: str) -> Integers:
        """Return the positions of a split's images in the file that contains them, in ascending order."""
        stored = self._load_lists(list_splits_in(self.file_name(split)))
        # The images in a file are sorted by their numbers.
        return np.searchsorted(np.sort(np.concatenate(stored)), self.image_numbers(split)).astype(np.int64)

    def count_test_images_in(self, other: Dataset, split: str) -> int:
        """Return how many test images are in a split of another dataset, as they are stored or as they were given."""
        return int(np.isin(self._fingerprints("test"), other._fingerprints(split)).any(axis=0).sum())

    def identify_images(self, split: str) -> Integers:
        """Return a number for each image of a split, which is equal for images that are stored with the same bytes."""
        return Beton(self.folder / self.file_name(split)).fingerprints(self.positions(split))

    def _fingerprints(self, split: str) -> Integers:
        """Return a row with the fingerprints of a split's stored images, and one for their originals if it is known."""
        rows = [self.identify_images(split)]
        if ORIGINALS_FILE in self.manifest.files:
            rows.append(np.frombuffer(read_file(self.folder / ORIGINALS_FILE), "<i8")[self.image_numbers(split)])
        return np.stack(rows)

    def _take_excerpt(self, numbers: Integers) -> Integers:
        most = self.max_images
        if most is None or len(numbers) <= most:
            return numbers
        if self.subset_start is None:
            return numbers[np.linspace(0, len(numbers) - 1, most).astype(np.int64)]
        return np.roll(np.random.default_rng(0).permutation(numbers), -self.subset_start)[:most]

    def _load_lists(self, parts: Sequence[str]) -> list[Integers]:
        return [load_image_list(self.folder, self.manifest, part) for part in parts]

    def _list_names(self, split: str) -> tuple[str, ...]:
        if split == "test" and self.max_images:
            split = "valid"
        parts = COMBINED_SPLITS.get(split, (split,))
        if not all(part in self.manifest.lists for part in parts):
            known = ", ".join([*COMBINED_SPLITS, *self.manifest.lists])
            raise DataError(f"{self.folder} has no list of images {split!r}; there are {known}")
        return parts


def open_dataset(name: str, directory: Path) -> Dataset:
    """Open the prepared dataset `name`; if this fails, raise DataError, which says what is wrong and what to do."""
    facts = dataset_facts(name, directory)
    folder = directory / name
    manifest = load_manifest(folder, name, facts)
    for file, stated in manifest.files.items():
        if not path_exists(folder / file):
            raise DataError(f"{folder / file} is missing", prepare_remedy(name))
        size = (folder / file).stat().st_size
        if size != stated["bytes"]:
            raise DataError(f"{folder / file} has {size} bytes, not {stated['bytes']}", prepare_remedy(name))
    for file in sorted(list_beton_files(facts.record)):
        actual = len(Beton(folder / file))
        wanted = sum(manifest.counts[split] for split in list_splits_in(file))
        if actual != wanted:
            raise DataError(f"{folder / file} holds {actual} images, not {wanted}", prepare_remedy(name))
    return Dataset(folder, manifest, facts)
