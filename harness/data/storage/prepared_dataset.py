"""Open prepared datasets, and read and write their manifests; the manifest is the last file to be written."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from harness.core.errors import DataError
from harness.core.file_io import write_durably
from harness.data.storage.beton import Beton
from harness.data.storage.dataset_names import facts_of, prepare_command
from harness.data.storage.source import SPLITS
from harness.specs.datasets import Facts

FORMAT = 2  # version of the layout of prepared datasets; it changes when older datasets can no longer be read
FILE = "manifest.json"
NAMES = "names.txt"
BETONS = {"train": "train.beton", "valid": "train.beton", "test": "test.beton"}

Numbers = NDArray[np.int64]


@dataclass(frozen=True, kw_only=True)
class Manifest:
    """The description of a prepared dataset, stored as JSON in its folder.

    `counts` has the number of images in each split. If every image has one class, `class_counts` has the number of
    images in each split and class. `images` records how many images were converted (for each original format), how many
    are grey or small, and which were left out (name, split and reason). `lists` has the length and hash of every list
    of images, and `files` has the size and hash of every file. `source` is the name of the folder with the original
    files.
    """

    dataset: str
    version: int
    format: int
    split_id: str
    record: str
    store: str
    encoding: str
    classes: list[str]
    counts: dict[str, int]
    class_counts: dict[str, list[int]]
    images: dict[str, Any]
    lists: dict[str, dict[str, Any]]
    files: dict[str, dict[str, Any]]
    source: str

    def save(self, folder: Path) -> None:
        """Write the manifest to its folder atomically. Unlike `write_json`, this keeps the order of the fields."""
        write_durably(folder / FILE, lambda file: file.write(json.dumps(asdict(self), indent=1).encode()))

    def mismatch(self, name: str, facts: Facts) -> str | None:
        """Describe the first property in which the manifest differs from `facts`; return None if there is none.

        If broken images were left out, the number of images is smaller, which does not count as a difference.
        """
        skipped = [one["split"] for one in self.images["skipped"]]
        pairs = [
            ("dataset", self.dataset, name),
            ("version", self.version, facts.version),
            ("split_id", self.split_id, facts.split_id),
            ("store", self.store, facts.store),
            ("record", self.record, facts.record),
            ("number of classes", len(self.classes), facts.classes),
            *(
                (f"number of {split} images", self.counts[split], facts.images(split) - skipped.count(split))
                for split in SPLITS
            ),
        ]
        return next((f"its {what} is {found}, not {wanted}" for what, found, wanted in pairs if found != wanted), None)


def load(folder: Path, name: str, facts: Facts) -> Manifest:
    """Read the manifest in a folder; raise DataError if it is missing or belongs to another dataset or version."""
    path = folder / FILE
    try:
        content: dict[str, Any] = json.loads(path.read_text())
        found = content.get("format", 1)  # manifests of the first version do not state a version
        if found == FORMAT:
            made = Manifest(**{field.name: content[field.name] for field in fields(Manifest)})
            wrong = made.mismatch(name, facts)
        else:
            wrong = f"it was prepared by another version of the harness (format {found}, not {FORMAT})"
    except FileNotFoundError as error:
        raise DataError(f"{name} has not been prepared: there is no {path}", _remedy(name)) from error
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise DataError(f"{path} cannot be read ({type(error).__name__}: {error})", _remedy(name)) from error
    if wrong:
        raise DataError(f"{folder}: {wrong}", _remedy(name))
    return made


def _remedy(name: str) -> str:
    return f"run {prepare_command(name)}"


def save_list(folder: Path, name: str, numbers: Numbers) -> dict[str, Any]:
    """Write a list of images, given by their numbers, and return its entry for the manifest."""
    write_durably(list_file(folder, name), lambda file: np.save(file, numbers.astype("<i8")))
    return {"images": len(numbers), "sha256": hash_of(numbers)}


def load_list(folder: Path, manifest: Manifest, name: str) -> Numbers:
    """Load a list of images, given by their numbers; raise DataError if the file is missing or has changed."""
    path = list_file(folder, name)
    try:
        numbers = np.load(path, allow_pickle=False)
    except (OSError, ValueError, EOFError) as error:
        raise DataError(f"{path} cannot be read ({error})", _remedy(manifest.dataset)) from error
    if hash_of(numbers) != manifest.lists[name]["sha256"]:
        raise DataError(f"{path} has changed since it was written", _remedy(manifest.dataset))
    return numbers.astype(np.int64)


def list_file(folder: Path, name: str) -> Path:
    """Return the path of the file that contains a list of images."""
    return folder / "lists" / f"{name}.npy"


def hash_of(numbers: Numbers) -> str:
    """Return the sha256 of a list of numbers, which does not depend on how the list is stored."""
    return hashlib.sha256(numbers.astype("<i8").tobytes()).hexdigest()


def file_facts(path: Path) -> dict[str, Any]:
    """Return the manifest's entry for a file: its size and sha256."""
    with path.open("rb") as file:
        return {"bytes": path.stat().st_size, "sha256": hashlib.file_digest(file, "sha256").hexdigest()}


def split_id(splits: Mapping[str, Numbers]) -> str:
    """Return an identifier of the splits: 16 hexadecimal digits of the sha256 of their lists of images."""
    lists = {split: [int(number) for number in splits[split]] for split in SPLITS}
    return hashlib.sha256(json.dumps(lists, separators=(",", ":")).encode()).hexdigest()[:16]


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
            raise DataError(f"{folder / file} {wrong}", _remedy(name))
    for file in sorted(set(BETONS.values())):
        held, wanted = len(Beton(folder / file)), sum(found.counts[split] for split in BETONS if BETONS[split] == file)
        if held != wanted:
            raise DataError(f"{folder / file} holds {held} images, not {wanted}", _remedy(name))
    return Dataset(folder, found, facts)
