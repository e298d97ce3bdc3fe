"""Check and convert every image of a dataset on all CPU cores, and write the images so that one can resume."""

import hashlib
import json
import os
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.files import is_storage_failure, read_file, retry_read, write_json
from harness.core.job_progress import record_job_progress
from harness.core.parallel_map import parallel_map
from harness.core.text import format_bytes
from harness.data.raw_files.images import EncodedImage, encode_image
from harness.data.storage import targets
from harness.data.storage.beton import NOTHING_WRITTEN, PAGE_BYTES, ROW_DTYPE, BetonWriter, Sample, WriterState
from harness.data.storage.manifest import FORMAT_VERSION
from harness.data.storage.source import SPLITS, SourceDataset
from harness.specs.datasets import DatasetFacts

# a function that is called with the number of images prepared so far, and the total number
ProgressCallback = Callable[[int, int], None]

# a side in pixels; images with a shorter side are counted as small, because training enlarges their crops
SMALL_SIDE_PIXELS = 224
# the total size is estimated from ten places in the dataset, with twenty consecutive images at each
SIZE_PROBES = 10
IMAGES_PER_PROBE = 20
IMAGES_PER_SAVE = 10_000  # number of images after which the progress is saved; preparing them takes a few seconds


class _TooLargeError(DataError):
    """Raised if an encoded image does not fit into one page of a prepared file."""


@dataclass
class ConversionStats:
    """Counts how many images were converted, left out and so on during preparation."""

    converted: Counter[str] = field(default_factory=Counter)
    shape: list[int] | None = None  # height and width of the first image in pixels
    grey: int = 0
    small: int = 0
    skipped: list[dict[str, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.converted = Counter(self.converted)  # after an interruption, the counts are read from JSON as a dict

    def to_manifest(self) -> dict[str, Any]:
        """Return the counts in the form in which the manifest of the prepared dataset stores them."""
        return {"converted": dict(self.converted), "grey": self.grey, "small": self.small, "skipped": self.skipped}


class ImageConverter:
    """Reads the images and labels of a dataset, and encodes them for storage.

    A broken image raises DataError, or is left out and recorded if `skip_broken` is set.
    """

    def __init__(
        self, name: str, source: SourceDataset, facts: DatasetFacts, skip_broken: bool, progress: ProgressCallback
    ) -> None:
        self.source, self.facts, self.skip_broken, self._progress = source, facts, skip_broken, progress
        self.stats = ConversionStats()
        self._name = name
        self._split = np.full(len(source.names), "", dtype="U5")
        for split in SPLITS:
            self._split[source.splits[split]] = split
        self.done = 0
        self._total = int((self._split != "").sum())

    def resume(self, done: int, stats: ConversionStats) -> None:
        """Restore the progress of an interrupted preparation."""
        self.done, self.stats = done, stats

    def samples(self, numbers: Integers) -> Iterator[Sample]:
        """Yield the images with these numbers, in the given order; leave out broken ones if `skip_broken` is set."""
        for sample, encoded, reason in parallel_map(self._try_convert, numbers.tolist()):
            self.done += 1
            self._progress(self.done, self._total)
            if encoded:
                self._count(encoded, sample.index)
                yield sample
            else:
                name = self.source.names[sample.index]
                split = str(self._split[sample.index])
                self.stats.skipped.append({"name": name, "split": split, "reason": reason})

    def kept_images(self, split: str) -> Integers:
        """Return the numbers of a split's images, without the broken images that have been left out so far."""
        numbers = self.source.splits[split]
        names = {skipped["name"] for skipped in self.stats.skipped}
        return np.array([n for n in numbers.tolist() if self.source.names[n] not in names], dtype=np.int64)

    def estimated_bytes(self, numbers: Integers) -> int:
        """Estimate how many bytes the images with the given numbers will take, by encoding a few of them."""
        starts = np.linspace(0, max(len(numbers) - IMAGES_PER_PROBE, 0), SIZE_PROBES).astype(int)
        probes = np.unique((starts[:, None] + np.arange(IMAGES_PER_PROBE)).clip(max=len(numbers) - 1))
        converted = parallel_map(self._try_convert, numbers[probes].tolist())
        sizes = [len(sample.image) + len(sample.target) for sample, _, _ in converted]
        return round(float(np.mean(sizes)) * len(numbers))

    def _try_convert(self, number: int) -> tuple[Sample, EncodedImage | None, str]:
        """Read one image; if the image is broken and `skip_broken` is set, return None and the reason."""
        label = int(self.source.labels[number])
        try:
            encoded, target = retry_read(lambda: self._read(number), self.source.names[number])
        except (DataError, OSError) as error:
            if is_storage_failure(error):
                raise
            if not self.skip_broken:
                named = f"{self._name}: image {self.source.names[number]} (number {number}): {error}"
                is_too_large = isinstance(error, _TooLargeError)
                remedy = "scale images down with --longest-side" if is_too_large else "download it again"
                raise DataError(f"{named}; {remedy}, or skip such images with --skip-broken") from error
            return Sample(b"", b"", label, number, 0, 0), None, str(error)
        return Sample(encoded.data, target, label, number, encoded.height, encoded.width), encoded, ""

    def _read(self, number: int) -> tuple[EncodedImage, bytes]:
        encoded = encode_image(self.source.image(number), self.facts.store, self.source.show)
        target = self.source.target(number)
        size = len(encoded.data) + len(target)
        if size > PAGE_BYTES:
            raise _TooLargeError(f"it takes {format_bytes(size)}, but the limit is {format_bytes(PAGE_BYTES)}")
        if self.facts.record != "class":
            try:
                targets.check_target(self.facts.record, target, self.facts.classes, encoded.height, encoded.width)
            except DataError as error:
                named = f"{self.source.target_file(number)}: " if self.source.target_file else ""
                raise DataError(f"{named}{error}") from error
        return encoded, target

    def _count(self, encoded: EncodedImage, number: int) -> None:
        shape = [encoded.height, encoded.width]
        if self.stats.shape is None:
            self.stats.shape = shape
        first = self.stats.shape
        if self.facts.store == "raw" and shape != first:
            raise DataError(
                f"{self._name}: image {self.source.names[number]} has {shape[0]} x {shape[1]} pixels, others have "
                f"{first[0]} x {first[1]}; raw images must all have the same size"
            )
        if encoded.converted:
            self.stats.converted[encoded.converted] += 1
        if encoded.grey:
            self.stats.grey += 1
        if min(shape) < SMALL_SIDE_PIXELS:
            self.stats.small += 1


class JournaledWriter:
    """Writes images to files, and saves the progress in a folder, which is created when it is first needed.

    `state.json` lists the finished files, describes the unfinished file, and says how many images have been read.
    `FILE.rows` holds the metadata of the images in the unfinished file, until the header of this file is written at the
    end.
    """

    def __init__(self, folder: Path, converter: ImageConverter) -> None:
        self.folder, self._converter = folder, converter
        self._source = _fingerprint(converter)
        self._finished_files: list[str] = []
        self._current_file: dict[str, Any] = {}

    def resume(self) -> bool:
        """Continue an interrupted preparation of the same images; return False if there is none."""
        try:
            state = json.loads(read_file(self.folder / "state.json"))
        except FileNotFoundError, ValueError:
            return False
        if state["source"] != self._source:
            return False
        self._finished_files = state["whole"]
        self._current_file = state["begun"]
        self._converter.resume(state["done"], ConversionStats(**state["tally"]))
        return True

    def store(self, path: Path, encoding: str, numbers: Integers) -> None:
        """Write the images with these numbers to a file; if some of them are already written, continue after them."""
        if path.name in self._finished_files:
            return
        read, written = self._written(path)
        with BetonWriter(path, encoding, len(numbers), written) as out:
            before = self._converter.done - read  # the images in earlier files
            saved = self._converter.done
            for sample in self._converter.samples(numbers[read:]):
                out.add(sample)
                if self._converter.done - saved >= IMAGES_PER_SAVE:
                    saved = self._converter.done
                    self._save(path, saved - before, out.flush())
        self._finished_files.append(path.name)

    def _written(self, path: Path) -> tuple[int, WriterState]:
        """Return how many images of a file have been read, and which part of the file is already written."""
        if self._current_file.get("file") != path.name:
            return 0, NOTHING_WRITTEN
        rows = np.fromfile(self._rows(path), ROW_DTYPE, self._current_file["samples"])
        return self._current_file["read"], WriterState(rows, self._current_file["end_bytes"])

    def _save(self, path: Path, read: int, written: WriterState) -> None:
        saved = self._current_file["samples"] if self._current_file.get("file") == path.name else 0
        self.folder.mkdir(exist_ok=True)
        with self._rows(path).open("r+b" if saved else "wb") as out:
            out.seek(saved * ROW_DTYPE.itemsize)
            out.write(written.rows[saved:].tobytes())
            out.flush()
            os.fsync(out.fileno())
        self._current_file = {
            "file": path.name,
            "read": read,
            "samples": len(written.rows),
            "end_bytes": written.end_bytes,
        }
        state = {"source": self._source, "whole": self._finished_files, "begun": self._current_file}
        images = {"done": self._converter.done, "tally": vars(self._converter.stats)}
        write_json(self.folder / "state.json", state | images)
        record_job_progress()

    def _rows(self, path: Path) -> Path:
        return self.folder / f"{path.name}.rows"


def _fingerprint(converter: ImageConverter) -> str:
    """Return a hash of everything that determines the written files, except the images themselves."""
    source = converter.source
    digest = hashlib.sha256()
    digest.update(repr((FORMAT_VERSION, ROW_DTYPE, converter.facts, converter.skip_broken, source.classes)).encode())
    digest.update("\n".join(source.names).encode())
    for numbers in (source.labels, *(source.splits[split] for split in SPLITS), source.read_order):
        digest.update(b"" if numbers is None else np.ascontiguousarray(numbers, np.int64).tobytes())
    return digest.hexdigest()
