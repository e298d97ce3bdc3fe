"""Read and write the manifest of a prepared dataset and the lists of images that it names; it is written last."""

import hashlib
import io
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

import numpy as np

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.files import is_storage_failure, open_durably, read_file, write_durably
from harness.data.storage.dataset_names import command_to_prepare
from harness.data.storage.ffcv_files import refuse_ffcv_files
from harness.data.storage.source import SPLITS
from harness.specs.datasets import MANIFEST, DatasetFacts, find_reader, is_public

FORMAT_VERSION = 3  # version of the layout of prepared datasets; it changes when older datasets can no longer be read


@dataclass(frozen=True, kw_only=True)
class Manifest:
    """The description of a prepared dataset, stored as JSON in its folder.

    `counts` has the number of images in each split. If every image has one class, `class_counts` has the number of
    images in each split and class. `images` records how many images were converted (for each original format), how many
    are grey or small, and which were left out (name, split and reason). `lists` has the length and hash of every list
    of images, and `files` has the size and hash of every file, and for files of images the hash of their `content`.
    `source` is the name of the folder with the original files.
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
        write_durably(folder / MANIFEST, json.dumps(asdict(self), indent=1).encode())

    def find_mismatch(self, name: str, facts: DatasetFacts) -> str | None:
        """Describe the first property in which the manifest differs from `facts`; return None if there is none.

        If broken images were left out, the number of images is smaller, which does not count as a difference.
        """
        skipped = [image["split"] for image in self.images["skipped"]]
        pairs = [
            ("dataset", self.dataset, name),
            ("version", self.version, facts.version),
            ("split_id", self.split_id, facts.split_id),
            ("store", self.store, facts.store),
            ("record", self.record, facts.record),
            ("number of classes", len(self.classes), facts.classes),
        ]
        for split in SPLITS:
            expected = facts.images(split) - skipped.count(split)
            pairs.append((f"number of {split} images", self.counts[split], expected))
        for what, actual, wanted in pairs:
            if actual != wanted:
                return f"its {what} is {actual}, not {wanted}"
        variant = getattr(find_reader(name), "SMALL_VARIANT", None) if is_public(name) else None
        if variant and not facts.is_toy and self.images["small"] < sum(self.counts.values()):
            return f"its images are larger than those of {variant}"
        return None


def load_manifest(folder: Path, name: str, facts: DatasetFacts) -> Manifest:
    """Read the manifest in a folder; raise DataError if it is missing or belongs to another dataset or version."""
    path = folder / MANIFEST
    try:
        content: dict[str, Any] = json.loads(read_file(path))
        version = content["format"]
        if version != FORMAT_VERSION:
            # --data prepares images with its own options, and other options would give other run keys
            command = command_to_prepare(name) if is_public(name) else "`harness run byol --data FOLDER`"
            raise DataError(
                f"{folder} was prepared by another version of the harness (format {version}, not {FORMAT_VERSION})",
                f"repeat the command that prepared it, such as {command}, with the same options and any --list; "
                "finished runs stay valid",
            )
        manifest = Manifest(**{field.name: content[field.name] for field in fields(Manifest)})
        mismatch = manifest.find_mismatch(name, facts)
    except FileNotFoundError as error:
        refuse_ffcv_files(folder)
        raise DataError(f"{name} has not been prepared: there is no {path}", prepare_remedy(name)) from error
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        if is_storage_failure(error):
            raise
        raise DataError(f"{path} cannot be read ({type(error).__name__}: {error})", prepare_remedy(name)) from error
    if mismatch:
        raise DataError(f"{folder}: {mismatch}", prepare_remedy(name))
    return manifest


def prepare_remedy(name: str) -> str:
    return f"run {command_to_prepare(name)}"


def save_image_list(folder: Path, name: str, numbers: Integers) -> dict[str, Any]:
    """Write a list of images, given by their numbers, and return its entry for the manifest."""
    with open_durably(image_list_path(folder, name)) as file:
        np.save(file, numbers.astype("<i8"))
    return {"images": len(numbers), "sha256": image_list_sha256(numbers)}


def load_image_list(folder: Path, manifest: Manifest, name: str) -> Integers:
    """Load a list of images, given by their numbers; raise DataError if the file is missing or has changed."""
    path = image_list_path(folder, name)
    try:
        numbers = np.load(io.BytesIO(read_file(path)), allow_pickle=False)
    except (OSError, ValueError, EOFError) as error:
        if is_storage_failure(error):
            raise
        raise DataError(f"{path} cannot be read ({error})", prepare_remedy(manifest.dataset)) from error
    if image_list_sha256(numbers) != manifest.lists[name]["sha256"]:
        raise DataError(f"{path} has changed since it was written", prepare_remedy(manifest.dataset))
    return numbers.astype(np.int64)


def image_list_path(folder: Path, name: str) -> Path:
    """Return the path of the file that contains a list of images."""
    return folder / "lists" / f"{name}.npy"


def image_list_sha256(numbers: Integers) -> str:
    """Return the sha256 of a list of numbers, which does not depend on how the list is stored."""
    return hashlib.sha256(numbers.astype("<i8").tobytes()).hexdigest()


def size_and_sha256(path: Path) -> dict[str, Any]:
    """Return the manifest's entry for a file: its size and sha256."""
    with path.open("rb") as file:
        return {"bytes": path.stat().st_size, "sha256": hashlib.file_digest(file, "sha256").hexdigest()}


def compute_split_id(splits: Mapping[str, Integers]) -> str:
    """Return an identifier of the splits: 16 hexadecimal digits of the sha256 of their lists of images."""
    lists = {split: splits[split].tolist() for split in SPLITS}
    return hashlib.sha256(json.dumps(lists, separators=(",", ":")).encode()).hexdigest()[:16]
