"""Read and check every image of a dataset, and convert it where necessary, using all CPU cores.

The progress is recorded, so that an interrupted preparation can be resumed.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from harness.core.errors import DataError
from harness.core.file_io import write_json
from harness.core.parallel_map import parallel_map
from harness.data.raw_files.images import Encoded, encode
from harness.data.storage import targets
from harness.data.storage.beton import NOTHING, ROW, BetonWriter, Sample, Written
from harness.data.storage.prepared_dataset import FORMAT, Numbers
from harness.data.storage.source import SPLITS, Source
from harness.specs.datasets import Facts

# a function that is called with the number of images prepared so far, and the total number
Progress = Callable[[int, int], None]

SMALL = 224  # a side in pixels; images with a shorter side are counted as small, because training enlarges their crops
UNLISTED = ("nyu-depth", "nyu-depth-labelled", "imagenette")  # datasets that are not in the paper's Table 10
# the total size is estimated from ten places in the dataset, with twenty consecutive images at each
PROBES, RUN = 10, 20


@dataclass
class Tally:
    """Counts how many images were converted, left out and so on during preparation."""

    converted: Counter[str] = field(default_factory=Counter)
    shape: list[int] | None = None  # height and width of the first image in pixels
    grey: int = 0
    small: int = 0
    skipped: list[dict[str, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.converted = Counter(self.converted)  # after an interruption, the counts are read from JSON as a dict

    def as_facts(self) -> dict[str, Any]:
        """Return the counts in the form in which the manifest of the prepared dataset stores them."""
        return {"converted": dict(self.converted), "grey": self.grey, "small": self.small, "skipped": self.skipped}


class Intake:
    """Reads the images and labels of a dataset, and encodes them for storage.

    A broken image raises DataError, or is left out and recorded if `skip_broken` is set.
    """

    def __init__(self, name: str, source: Source, facts: Facts, skip_broken: bool, progress: Progress) -> None:
        self.source, self.facts, self.skip_broken, self._progress = source, facts, skip_broken, progress
        self.tally = Tally()
        self._name = name
        self._split = np.full(len(source.names), "", dtype="U5")
        for split in SPLITS:
            self._split[source.splits[split]] = split
        self.done, self._total = 0, int((self._split != "").sum())

    def resume(self, done: int, tally: Tally) -> None:
        """Restore the progress of an interrupted preparation."""
        self.done, self.tally = done, tally

    def samples(self, numbers: Numbers) -> Iterator[Sample]:
        """Yield the images with these numbers, in the given order; leave out broken ones if `skip_broken` is set."""
        for sample, encoded, reason in parallel_map(self._attempt, numbers.tolist()):
            self.done += 1
            self._progress(self.done, self._total)
            if encoded:
                self._count(encoded, sample.index)
                yield sample
            else:
                name, split = self.source.names[sample.index], str(self._split[sample.index])
                self.tally.skipped.append({"name": name, "split": split, "reason": reason})

    def split(self, split: str) -> Numbers:
        """Return the numbers of a split's images, without the broken images that have been left out so far."""
        numbers = self.source.splits[split]
        names = {one["name"] for one in self.tally.skipped}
        return np.array([n for n in numbers.tolist() if self.source.names[n] not in names], dtype=np.int64)

    def estimated_bytes(self, numbers: Numbers) -> int:
        """Estimate how many bytes the images with the given numbers will take, by encoding a few of them."""
        starts = np.linspace(0, max(len(numbers) - RUN, 0), PROBES).astype(int)
        probes = np.unique((starts[:, None] + np.arange(RUN)).clip(max=len(numbers) - 1))
        sizes = [
            len(sample.image) + len(sample.target)
            for sample, *_ in parallel_map(self._attempt, numbers[probes].tolist())
        ]
        return round(float(np.mean(sizes)) * len(numbers))

    def _attempt(self, number: int) -> tuple[Sample, Encoded | None, str]:
        """Read one image; if the image is broken and `skip_broken` is set, return None and the reason."""
        label = int(self.source.labels[number])
        try:
            encoded, target = self._read(number)
        except MemoryError as error:  # running out of memory does not mean that this image is broken
            raise MemoryError(f"the last image was {self.source.names[number]}") from error
        except (DataError, OSError) as error:
            if not self.skip_broken:
                named = f"{self._name}: image {self.source.names[number]} (number {number}): {error}"
                raise DataError(f"{named}; fetch it again, or leave such images out with --skip-broken") from error
            return Sample(b"", b"", label, number, 0, 0), None, str(error)
        return Sample(encoded.data, target, label, number, encoded.height, encoded.width), encoded, ""

    def _read(self, number: int) -> tuple[Encoded, bytes]:
        encoded, target = encode(self.source.image(number), self.facts.store), self.source.target(number)
        if self.facts.record != "class":
            try:
                targets.check(self.facts.record, target, self.facts.classes, encoded.height, encoded.width)
            except DataError as error:
                named = f"{self.source.target_file(number)}: " if self.source.target_file else ""
                raise DataError(f"{named}{error}") from error
        return encoded, target

    def _count(self, encoded: Encoded, number: int) -> None:
        shape = [encoded.height, encoded.width]
        first = self.tally.shape = self.tally.shape or shape
        if self.facts.store == "raw" and shape != first:
            raise DataError(
                f"{self._name}: image {self.source.names[number]} has {shape[0]} x {shape[1]} pixels, others have "
                f"{first[0]} x {first[1]}; raw images must have one size"
            )
        self.tally.converted.update([encoded.converted] if encoded.converted else [])
        self.tally.grey += encoded.grey
        self.tally.small += min(shape) < SMALL


def examine(name: str, source: Source, facts: Facts) -> None:
    """Compare a dataset with the properties in specs/datasets.py, before any image is read.

    Raises DataError if the files belong to another dataset, are incomplete, or have inconsistent splits or labels.
    """
    labels, names, classes = source.labels, source.names, len(source.classes)
    joined = np.concatenate([source.splits[split] for split in SPLITS])
    if classes != facts.classes:
        raise DataError(f"{name}: there are {classes} classes, not {facts.classes}{_as_published(name, facts)}")
    for split in SPLITS:
        numbers = source.splits[split]
        if len(numbers) != facts.images(split):
            wanted = f"{facts.images(split)}{_as_published(name, facts)}"
            raise DataError(f"{name}: the {split} split has {len(numbers)} images, not {wanted}; is a file missing?")
        if (np.diff(numbers) <= 0).any():
            raise DataError(f"{name}: the image numbers of the {split} split are not in ascending order")
    if len(np.unique(joined)) != len(joined) or joined.min() < 0 or joined.max() >= len(names):
        raise DataError(f"{name}: the splits overlap or contain unknown image numbers")
    if len(labels) != len(names) or len(set(names)) != len(names) or any("\n" in one for one in names):
        raise DataError(f"{name}: there are {len(labels)} labels and {len(set(names))} names for {len(names)} images")
    strange = joined[(labels[joined] < 0) | (labels[joined] >= classes)] if facts.record == "class" else joined[:0]
    if strange.size:
        first = int(strange[0])
        raise DataError(f"{name}: image {names[first]} has the label {labels[first]}; labels are 0 to {classes - 1}")
    absent = missing_classes(labels[source.splits["train"]], classes) if facts.record == "class" else []
    if absent:
        raise DataError(f"{name}: class {source.classes[absent[0]]!r} has no training image")


def missing_classes(labels: Numbers, classes: int) -> list[int]:
    """Return the classes that no image has."""
    return np.flatnonzero(np.bincount(labels, minlength=classes) == 0).tolist()


def _as_published(name: str, facts: Facts) -> str:
    return "" if facts.stand_in or name in UNLISTED else " (the paper's Table 10)"


SAVED_EVERY = 10_000  # number of images after which the progress is saved; preparing them takes a few seconds


class Journal:
    """Writes images to files, and saves the progress in a folder, which is created when it is first needed.

    `state.json` lists the finished files, describes the unfinished file, and says how many images have been read.
    `FILE.rows` holds the metadata of the images in the unfinished file, until the header of this file is written at the
    end.
    """

    def __init__(self, folder: Path, intake: Intake) -> None:
        self.folder, self._intake = folder, intake
        self._source = _fingerprint(intake)
        self._whole: list[str] = []
        self._begun: dict[str, Any] = {}

    def resume(self) -> bool:
        """Continue an interrupted preparation of the same images; return False if there is none."""
        try:
            state = json.loads((self.folder / "state.json").read_text())
        except (OSError, ValueError):
            return False
        if state["source"] != self._source:
            return False
        self._whole, self._begun = state["whole"], state["begun"]
        self._intake.resume(state["done"], Tally(**state["tally"]))
        return True

    def store(self, path: Path, encoding: str, numbers: Numbers) -> None:
        """Write the images with these numbers to a file; if some of them are already written, continue after them."""
        if path.name in self._whole:
            return
        read, written = self._written(path)
        with BetonWriter(path, encoding, len(numbers), written) as out:
            before, saved = self._intake.done - read, self._intake.done
            for sample in self._intake.samples(numbers[read:]):
                out.add(sample)
                if self._intake.done - saved >= SAVED_EVERY:
                    saved = self._intake.done
                    self._save(path, saved - before, out.written())
        self._whole.append(path.name)

    def _written(self, path: Path) -> tuple[int, Written]:
        """Return how many images of a file have been read, and which part of the file is already written."""
        if self._begun.get("file") != path.name:
            return 0, NOTHING
        rows = np.fromfile(self._rows(path), ROW, self._begun["samples"])
        return self._begun["read"], Written(rows, self._begun["end_bytes"])

    def _save(self, path: Path, read: int, written: Written) -> None:
        saved = self._begun["samples"] if self._begun.get("file") == path.name else 0
        self.folder.mkdir(exist_ok=True)
        with self._rows(path).open("r+b" if saved else "wb") as out:
            out.seek(saved * ROW.itemsize)
            out.write(written.rows[saved:].tobytes())
            out.flush()
            os.fsync(out.fileno())
        self._begun = {
            "file": path.name,
            "read": read,
            "samples": len(written.rows),
            "end_bytes": written.end_bytes,
        }
        state = {"source": self._source, "whole": self._whole, "begun": self._begun}
        images = {"done": self._intake.done, "tally": vars(self._intake.tally)}
        write_json(self.folder / "state.json", state | images)

    def _rows(self, path: Path) -> Path:
        return self.folder / f"{path.name}.rows"


def _fingerprint(intake: Intake) -> str:
    """Return a hash of everything that determines the written files, except the images themselves."""
    source, digest = intake.source, hashlib.sha256()
    digest.update(repr((FORMAT, ROW, intake.facts, intake.skip_broken, source.classes)).encode())
    digest.update("\n".join(source.names).encode())
    for numbers in (source.labels, *(source.splits[split] for split in SPLITS), source.quickest):
        digest.update(b"" if numbers is None else np.ascontiguousarray(numbers, np.int64).tobytes())
    return digest.hexdigest()
