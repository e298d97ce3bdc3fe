"""Read and write the files that CIFAR-10 and CIFAR-100 have in common.

The images are read from the original Python pickles or from parquet files. They are named by their position, so a
source with another order gives another validation split.
"""

import io
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.core.array_types import Integers
from harness.core.restricted_pickle import NUMPY_SUBSTITUTES, ForbiddenPickleError, PickleError, read_pickle
from harness.data.raw_files.archives import find_or_unpack
from harness.data.raw_files.folders import DatasetFolder, ImageListing, dataset_root, hold_out_valid
from harness.data.raw_files.images import ALLOWED_FORMATS
from harness.data.raw_files.synthetic import generate_picture, synthetic_samples, write_file
from harness.data.storage.source import SourceDataset
from harness.specs.datasets import DatasetFacts

CIFAR_WHERE = (
    "the CIFAR page of Toronto (https://www.cs.toronto.edu/~kriz/cifar.html) or, as parquet files, Hugging Face"
)
SIDE_PIXELS = 32  # height and width of an image in pixels
PARQUET_PATTERNS = {"train": "*train*.parquet", "test": "*test*.parquet"}


@dataclass(frozen=True)
class CifarLayout:
    """The names of the files, fields and classes of CIFAR-10 or CIFAR-100."""

    name: str
    folder: str
    archive: str
    parquet: str  # name of the folder in which Hugging Face stores the parquet files
    files: Mapping[str, tuple[str, ...]]
    labels: str
    meta: tuple[str, str]  # name of the file that contains the class names, and their key in this file
    classes: tuple[str, ...]


def read_cifar(source: Path, facts: DatasetFacts, layout: CifarLayout) -> SourceDataset:
    """Return the official splits, from parquet files if there are any; some training images are held out."""
    root = dataset_root(source, layout.parquet)
    if any(root.glob(PARQUET_PATTERNS["train"])):
        folder = DatasetFolder(root, facts, CIFAR_WHERE)
        labels, official_splits, image = _read_parquet(folder)
    else:
        root = find_or_unpack(source, layout.folder, layout.archive, CIFAR_WHERE)
        folder = DatasetFolder(root, facts, CIFAR_WHERE)
        labels, official_splits, image = _read_pickles(folder, layout)
    names = [f"{split}/{number}" for split, numbers in official_splits.items() for number in range(len(numbers))]
    splits = hold_out_valid(ImageListing(names, labels, official_splits), facts, layout.name)
    folder.check_counts(len(np.unique(labels)), splits)
    return SourceDataset(names, labels, layout.classes[: facts.classes], splits, image)


_CifarContent = tuple[Integers, dict[str, Integers], Callable[[int], NDArray[np.uint8]]]


def _read_parquet(folder: DatasetFolder) -> _CifarContent:
    """Read parquet files: return the labels, the official splits, and a function that reads an image."""
    from harness.data.raw_files.parquet import ParquetDataset  # noqa: PLC0415 - pyarrow is slow to import

    shards = ParquetDataset(folder, PARQUET_PATTERNS)

    def image(number: int) -> NDArray[np.uint8]:
        try:
            picture = Image.open(io.BytesIO(shards.read_image(number)), formats=ALLOWED_FORMATS)
            if picture.size != (SIDE_PIXELS, SIDE_PIXELS):  # the size is checked before the image is decoded
                size = picture.size[::-1]
                raise folder.error(
                    f"{shards.describe_row(number)}: the image has {size} pixels, not {SIDE_PIXELS} x {SIDE_PIXELS}"
                )
            return np.asarray(picture.convert("RGB"))
        except (OSError, Image.DecompressionBombError) as error:
            raise folder.error(f"{shards.describe_row(number)}: the image cannot be decoded ({error})") from error

    return shards.labels, shards.splits, image


def _read_pickles(folder: DatasetFolder, layout: CifarLayout) -> _CifarContent:
    """Read pickles: return the labels, the official splits, and a function that reads an image.

    In a pickle, each image is a row that contains first all red values, then all green values, and then all blue
    values.
    """
    file, key = layout.meta
    named = _unpickle(folder, file, key)[key]
    if not isinstance(named, list) or tuple(named) != layout.classes[: folder.facts.classes]:
        raise folder.error(f"{folder.root / file} does not list the classes of {layout.name}; found {str(named)[:100]}")
    train = [_read_batch(folder, file, layout.labels) for file in layout.files["train"]]
    test = [_read_batch(folder, file, layout.labels) for file in layout.files["test"]]
    labels = np.concatenate([batch_labels for batch_labels, _ in train + test])
    pixels = np.concatenate([batch_pixels for _, batch_pixels in train + test])
    train_count = sum(len(batch_labels) for batch_labels, _ in train)
    official_splits = {"train": np.arange(train_count), "test": np.arange(train_count, len(labels))}
    images = pixels.reshape(-1, 3, SIDE_PIXELS, SIDE_PIXELS).transpose(0, 2, 3, 1)
    return labels, official_splits, lambda number: np.ascontiguousarray(images[number])


def _read_batch(folder: DatasetFolder, file: str, key: str) -> tuple[Integers, NDArray[np.uint8]]:
    content = _unpickle(folder, file, "data", key)
    try:
        labels = folder.to_class_numbers(file, content[key])
        data = content["data"].numpy("[uif][1248]")
    except (ValueError, TypeError, AttributeError) as error:
        raise folder.error(f"{folder.root / file}: {key} or data has the wrong type ({error})") from error
    if data.dtype != np.uint8 or data.shape != (len(labels), 3 * SIDE_PIXELS * SIDE_PIXELS):
        raise folder.error(f"{folder.root / file} holds {data.dtype} {data.shape} for {len(labels)} labels")
    return labels, data


def _unpickle(folder: DatasetFolder, file: str, *keys: str) -> dict[str, Any]:
    path = folder.root / file
    try:
        content = read_pickle(path, NUMPY_SUBSTITUTES)
    except FileNotFoundError as error:
        raise folder.error(f"{path} is missing") from error
    except ForbiddenPickleError as error:
        raise folder.error(f"{path} cannot be read (it {error}, which no array needs)") from error
    except (PickleError, OSError) as error:
        raise folder.error(f"{path} cannot be read (it {error})") from error
    if not isinstance(content, dict) or not content.keys() >= set(keys):
        raise folder.error(f"{path} does not contain {' and '.join(keys)}")
    return content


def write_synthetic_cifar(target: Path, facts: DatasetFacts, layout: CifarLayout) -> None:
    """Write a small generated dataset as pickles, with the same layout as the real one."""
    images: dict[str, list[tuple[NDArray[np.uint8], int]]] = {"train": [], "test": []}
    for label, number, split in sorted(synthetic_samples(facts), key=lambda sample: sample[1]):
        picture = Image.fromarray(generate_picture(label, number))
        small = np.asarray(picture.resize((SIDE_PIXELS, SIDE_PIXELS), Image.Resampling.BOX))
        images["test" if split == "test" else "train"].append((small.transpose(2, 0, 1).reshape(-1), label))
    for split, files in layout.files.items():
        for number, file in enumerate(files):
            held = images[split][number :: len(files)]
            batch = {
                "batch_label": f"{split} batch {number + 1} of {len(files)}",
                "data": np.stack([pixels for pixels, _ in held]),
                layout.labels: [label for _, label in held],
            }
            write_file(target / layout.folder / file, pickle.dumps(batch, protocol=4))
    meta, key = layout.meta
    write_file(target / layout.folder / meta, pickle.dumps({key: list(layout.classes[: facts.classes])}, protocol=4))
