"""Compare the files of a prepared dataset with its manifest, for the command `harness prepare NAME --check`."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.parallel_map import parallel_map
from harness.data.preparation.convert import ProgressCallback
from harness.data.raw_files.images import find_jpeg_problem
from harness.data.storage import targets
from harness.data.storage.beton import Beton
from harness.data.storage.manifest import Manifest, image_list_path, load_image_list, load_manifest, size_and_sha256
from harness.data.storage.prepared_dataset import NAMES_FILE, list_beton_files, list_splits_in
from harness.data.storage.source import SPLITS
from harness.specs.datasets import DatasetFacts, dataset_facts


def verify_dataset(name: str, directory: Path, progress: ProgressCallback) -> list[str]:
    """Return a sentence for each problem of the prepared dataset `name`; an empty list means that it is intact."""
    facts = dataset_facts(name, directory)
    folder = directory / name
    try:
        manifest = load_manifest(folder, name, facts)
    except DataError as error:
        return [str(error)]
    return list(DatasetVerifier(folder, manifest, facts, progress).find_problems())


class DatasetVerifier:
    """Verifies a prepared dataset, from the hashes of its files to every image."""

    def __init__(self, folder: Path, manifest: Manifest, facts: DatasetFacts, progress: ProgressCallback) -> None:
        self.folder, self.manifest, self.facts, self._progress = folder, manifest, facts, progress
        self._done = 0
        self._total = sum(manifest.counts.values())
        self._lists: dict[str, Integers] = {}

    def find_problems(self) -> Iterator[str]:
        """Yield all problems; after a problem in one file, the other files are still checked."""
        for file in self.manifest.files:
            yield from self._verify_file(file)
        for title in self.manifest.lists:
            yield from self._verify_list(title)
        if all(split in self._lists for split in SPLITS):
            yield from self._verify_splits()
        for file in list_beton_files(self.facts.record):
            try:
                yield from self._verify_beton(file, Beton(self.folder / file))
            except DataError as error:
                yield str(error)

    def _verify_file(self, file: str) -> Iterator[str]:
        stated = self.manifest.files[file]
        try:
            actual = size_and_sha256(self.folder / file)
        except OSError as error:
            yield f"{self.folder / file} cannot be read ({error.strerror})"
            return
        if actual["bytes"] != stated["bytes"]:
            yield f"{self.folder / file} has {actual['bytes']} bytes, not {stated['bytes']}"
        elif actual["sha256"] != stated["sha256"]:
            yield f"{self.folder / file} has changed since it was written"

    def _verify_list(self, title: str) -> Iterator[str]:
        path = image_list_path(self.folder, title)
        try:
            numbers = load_image_list(self.folder, self.manifest, title)
        except DataError as error:
            yield str(error)
            return
        self._lists[title] = numbers
        if (np.diff(numbers) <= 0).any():
            yield f"{path} is not in ascending order"
        if title in self.manifest.counts and len(numbers) != self.manifest.counts[title]:
            yield f"{path} lists {len(numbers)} images, not {self.manifest.counts[title]}"

    def _verify_splits(self) -> Iterator[str]:
        """Check that no image belongs to two splits, and that subsets contain only training images."""
        every_image = np.concatenate([self._lists[split] for split in SPLITS])
        if len(np.unique(every_image)) != len(every_image):
            yield f"{self.folder / 'lists'}: an image is in more than one split"
        training = np.concatenate([self._lists["train"], self._lists["valid"]])
        for title, numbers in self._lists.items():
            if title not in SPLITS and not np.isin(numbers, training).all():
                yield f"{image_list_path(self.folder, title)} lists images that are not training images"

    def _verify_beton(self, file: str, beton: Beton) -> Iterator[str]:
        splits = list_splits_in(file)
        if beton.encoding != self.manifest.encoding or (beton.encoding == "rgb" and not beton.has_uniform_size):
            yield f"{beton.path} does not contain {self.manifest.encoding} images, as the manifest says"
        if all(split in self._lists for split in splits):
            wanted = np.sort(np.concatenate([self._lists[split] for split in splits]))
            if not np.array_equal(beton.indices, wanted):
                yield f"{beton.path} does not contain exactly the listed images, in ascending order"
        for split in splits:
            yield from self._verify_classes(split, beton)
        names = self._read_names()
        problems = parallel_map(lambda position: self._image_problem(beton, position), range(len(beton)))
        for position, problem in enumerate(problems):
            self._done += 1
            self._progress(self._done, max(self._total, self._done))
            if problem:
                number = int(beton.indices[position])
                yield f"{beton.path}: image {number} ({names.get(number, 'without a name')}): {problem}"

    def _verify_classes(self, split: str, beton: Beton) -> Iterator[str]:
        """Check the labels and the number of images of each class, for datasets whose images have exactly one class."""
        stated = self.manifest.class_counts.get(split)
        if stated is None or split not in self._lists:
            return
        labels = beton.labels[np.isin(beton.indices, self._lists[split])]
        invalid = labels[(labels < 0) | (labels >= self.facts.classes)]
        if invalid.size:
            yield f"{beton.path}: a {split} image has the label {invalid[0]}; labels are 0 to {self.facts.classes - 1}"
            return
        counts = np.bincount(labels, minlength=self.facts.classes).tolist()
        for label, (actual, wanted) in enumerate(zip(counts, stated, strict=True)):
            if actual != wanted:
                yield f"{beton.path}: the {split} split has {actual} images of class {label}, not {wanted}"

    def _read_names(self) -> dict[int, str]:
        try:
            return dict(enumerate((self.folder / NAMES_FILE).read_text().splitlines()))
        except OSError, UnicodeDecodeError:  # `_verify_file` has already reported this problem
            return {}

    def _image_problem(self, beton: Beton, position: int) -> str | None:
        height = int(beton.heights[position])
        width = int(beton.widths[position])
        if beton.encoding == "jpeg":
            problem = find_jpeg_problem(beton.image_bytes(position).tobytes(), height, width)
            if problem:
                return problem
        if self.facts.record == "class":
            return None
        try:
            targets.check_target(self.facts.record, beton.target(position), self.facts.classes, height, width)
        except DataError as error:
            return str(error)
        return None
