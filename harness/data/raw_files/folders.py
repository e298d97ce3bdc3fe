"""Read and check datasets that consist of folders and lists; errors name the file that is wrong."""

import os
import stat
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.files import path_exists
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.matlab import read_matlab
from harness.data.storage.source import SPLITS, SourceDataset
from harness.data.storage.splits import hold_out_balanced, hold_out_random
from harness.specs.datasets import DatasetFacts

MAX_NAMES_SHOWN = 5  # the largest number of names that an error message lists


class ImageListing(NamedTuple):
    """The paths and classes of all images, and for each split, the positions of its images in these lists."""

    names: list[str]
    labels: Integers
    splits: dict[str, Integers]


def concatenate_splits(parts: Mapping[str, Sequence[tuple[str, int]]]) -> ImageListing:
    """Combine the official splits, given as pairs of image name and class, and number all images consecutively."""
    rows: list[tuple[str, int]] = []
    splits = {}
    for split, part in parts.items():
        splits[split] = np.arange(len(rows), len(rows) + len(part))
        rows += part
    return ImageListing([name for name, _ in rows], np.array([label for _, label in rows], dtype=np.int64), splits)


def hold_out_valid(listing: ImageListing, facts: DatasetFacts, salt: str) -> dict[str, Integers]:
    """Return all three splits of a dataset whose owner has no valid split, by the rule that its `split_id` names."""
    names, labels, splits = listing
    if "balanced" in facts.split_id:
        train, valid = hold_out_balanced(names, labels, splits["train"], facts.valid_images // facts.classes, salt)
    else:
        train, valid = hold_out_random(names, splits["train"], facts.valid_images, salt)
    return {"train": train, "valid": valid, "test": splits["test"]}


def dataset_root(source: Path, folder: str) -> Path:
    """Return `source`/`folder` if it exists, and otherwise `source`, because the files may be in either of them."""
    return source / folder if (source / folder).is_dir() else source


def read_image_file(root: Path, names: Sequence[str], number: int) -> bytes:
    """Return the bytes of the file that contains an image."""
    try:
        with open(root / names[number], "rb", opener=_open_without_waiting) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):  # reading a pipe or a device might never end
                raise DataError(f"{root / names[number]} is not a regular file")
            return file.read()
    except OSError as error:
        raise DataError(f"image {names[number]} in {root} cannot be read ({error})") from error


def _open_without_waiting(path: str, flags: int) -> int:
    """Open a file; without O_NONBLOCK, opening a named pipe would wait for a writer."""
    return os.open(path, flags | os.O_NONBLOCK)


@dataclass(frozen=True)
class DatasetFolder:
    """The folder of an unpacked dataset. If a file is not as expected, DataError names the file and says what to do."""

    root: Path
    facts: DatasetFacts
    where: str  # a text that says where to get the dataset
    further_roots: tuple[Path, ...] = ()  # folders whose files count as part of `root`, such as unpacked archives

    def with_unpacked(self, folder: str, archive: str) -> DatasetFolder:
        """Return this dataset with its subfolder `folder`, which is unpacked from `archive` if it is missing."""
        found = find_or_unpack(self.root, folder, archive, self.where)
        if found in (self.root, self.root / folder):
            return self
        return replace(self, further_roots=(*self.further_roots, found.parent))

    def locate(self, name: str) -> Path:
        """Return the path of a file or subfolder of the dataset, which may not exist."""
        return self._find_root(name) / name

    def _find_root(self, name: str) -> Path:
        return next((root for root in self.further_roots if path_exists(root / name)), self.root)

    def error(self, what: str) -> DataError:
        """Return an error that says what is wrong, and where to get the dataset again."""
        return DataError(f"{what}; get the dataset again from {self.where}")

    def read_lines(self, file: str) -> list[tuple[int, str]]:
        """Return the non-empty lines of a text file with their line numbers, which start at 1."""
        path = self.locate(file)
        try:
            text = path.read_text(encoding="utf-8")
        except FileNotFoundError as error:
            raise self.error(f"{path} is missing") from error
        except (OSError, UnicodeDecodeError) as error:
            raise self.error(f"{path} cannot be read ({error})") from error
        lines = [line.strip() for line in text.splitlines()]
        return [(line_number, line) for line_number, line in enumerate(lines, start=1) if line]

    def read_class_list(self, file: str) -> tuple[str, ...]:
        """Return the names of the classes in a file that lists one per line, after checking how many there are."""
        names = [line for _, line in self.read_lines(file)]
        return self._require_class_count(names, f"{self.locate(file)} lists", "classes")

    def list_class_folders(self, folder: str = "") -> tuple[str, ...]:
        """Return the sorted names of the folders in `folder`, one for each class, after checking how many there are."""
        path = self.root / folder
        if not path.is_dir():
            raise self.error(f"the folder {path} is missing")
        names = sorted(each.name for each in os.scandir(path) if each.is_dir() and not each.name.startswith("."))
        return self._require_class_count(names, f"{path} has", "class folders")

    def read_labelled_images(
        self, file: str, classes: Sequence[str], parse: Callable[[str], tuple[str, str]], header: int = 0
    ) -> list[tuple[str, int]]:
        """Return the images in a file that lists one per line, as pairs of image name and class number.

        `parse` returns the names of the image and of its class for a line, and raises ValueError if the line is
        invalid. The first `header` lines are skipped.
        """
        numbers = {name: number for number, name in enumerate(classes)}
        path = self.locate(file)
        rows = []
        for line_number, line in self.read_lines(file)[header:]:
            try:
                name, label = parse(line)
            except ValueError as error:
                raise self.error(f"{path}, line {line_number}: {line!r} is not an image and its class") from error
            if label not in numbers:
                raise self.error(f"{path}, line {line_number}: {label!r} is not one of the {len(numbers)} classes")
            rows.append((name, numbers[label]))
        return rows

    def read_split_lists(
        self, files: Mapping[str, str], classes: Sequence[str], parse: Callable[[str], tuple[str, str]]
    ) -> ImageListing:
        """Return the images of the official splits, given the file that `read_labelled_images` reads for each split."""
        parts = {split: self.read_labelled_images(file, classes, parse) for split, file in files.items()}
        return concatenate_splits(parts)

    def to_class_numbers(self, file: str, labels: Iterable[int], first: int = 0) -> Integers:
        """Convert a file's class labels, the lowest of which is `first`, to numbers from 0.

        Raise an error for invalid labels.
        """
        numbers = np.fromiter(labels, dtype=np.int64) - first
        invalid = np.flatnonzero((numbers < 0) | (numbers >= self.facts.classes))
        if invalid.size:
            label = numbers[invalid[0]] + first
            last = self.facts.classes - 1 + first
            raise self.error(f"{self.locate(file)}, row {invalid[0]}: label {label} is not between {first} and {last}")
        return numbers

    def read_matlab_variable(self, file: str, variable: str) -> NDArray[Any]:
        """Return a variable of a MATLAB file as an array that has at least one axis."""
        path = self.locate(file)
        if not path.is_file():
            raise self.error(f"{path} is missing")
        try:
            return np.atleast_1d(read_matlab(path, variable))
        except KeyError as error:
            raise self.error(f"{path} has no variable {variable}") from error
        except Exception as error:  # a damaged file can raise any exception
            raise self.error(f"{path} cannot be read ({type(error).__name__}: {error})") from error

    def to_source_dataset(
        self, listing: ImageListing, classes: tuple[str, ...], splits: Mapping[str, Integers]
    ) -> SourceDataset:
        """Return the dataset with these splits, after checking that all images exist and all splits are complete."""
        names, labels, _ = listing
        self._check_names(names)
        self._require_class_count(classes, f"{self.root} has", "classes")
        self.check_splits(splits)

        def read_image(number: int) -> bytes:
            return read_image_file(self._find_root(names[number]), names, number)

        return SourceDataset(names, labels, classes, splits, read_image)

    def check_counts(self, classes: int, splits: Mapping[str, Integers]) -> None:
        """Raise DataError if the number of classes or the size of a split is wrong.

        Datasets with a file for each image do not need this method, because `to_source_dataset` makes the same checks.
        """
        if classes != self.facts.classes:
            raise self.error(f"{self.root} has {classes} classes, not {self.facts.classes}")
        self.check_splits(splits)

    def check_splits(self, splits: Mapping[str, Integers]) -> None:
        """Raise DataError if a split has the wrong number of images."""
        for split in SPLITS:
            actual = len(splits[split])
            wanted = self.facts.images(split)
            if actual != wanted:
                raise self.error(f"the {split} split in {self.root} has {actual} images, not {wanted}")

    def _check_names(self, names: Sequence[str]) -> None:
        out = [name for name in names if name.startswith("/") or ".." in name.split("/")]
        if out:
            raise self.error(f"{len(out)} image paths point outside {self.root}: {_first_names(out)}")
        folders: dict[str, list[str]] = defaultdict(list)
        for name in names:
            folders[name.rpartition("/")[0]].append(name)
        absent = []
        # list the files of each folder once, because looking up a million files one by one is slow
        for folder, folder_images in folders.items():
            there: set[str] = set()
            for root in (self.root, *self.further_roots):
                if (root / folder).is_dir():
                    there.update(os.listdir(root / folder))
            absent += [name for name in folder_images if name.rpartition("/")[2] not in there]
        if absent:
            raise self.error(f"{len(absent)} of {len(names)} images are missing in {self.root}: {_first_names(absent)}")
        twice = [name for name, times in Counter(names).items() if times > 1]
        if twice:
            raise self.error(f"{len(twice)} images in {self.root} are listed more than once: {_first_names(twice)}")

    def _require_class_count(self, classes: Sequence[str], start: str, what: str) -> tuple[str, ...]:
        if len(classes) != self.facts.classes:
            raise self.error(f"{start} {len(classes)} {what}, not {self.facts.classes}: {_first_names(classes)}")
        return tuple(classes)


def _first_names(names: Sequence[str]) -> str:
    return ", ".join(names[:MAX_NAMES_SHOWN]) + (", ..." if len(names) > MAX_NAMES_SHOWN else "")
