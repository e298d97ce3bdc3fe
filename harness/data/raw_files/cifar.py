"""Read and write the files that CIFAR-10 and CIFAR-100 have in common.

The images are read from the original Python pickles or from parquet files, which contain the images in the same order.
"""

from __future__ import annotations

import io
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from harness.core.restricted_pickle import ARRAYS, PickleError, RefusedError, read_pickle
from harness.data.raw_files.archives import located
from harness.data.raw_files.folders import Folder, Numbers, home
from harness.data.raw_files.images import FORMATS
from harness.data.raw_files.synthetic import picture, put, samples
from harness.data.storage.source import Source
from harness.data.storage.splits import hold_out_balanced, hold_out_random
from harness.specs.datasets import Facts

CIFAR_WHERE = (
    "the CIFAR page of Toronto (https://www.cs.toronto.edu/~kriz/cifar.html) or, as parquet files, Hugging Face"
)
SIDE = 32  # height and width of an image in pixels
PARQUET = {"train": "*train*.parquet", "test": "*test*.parquet"}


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


def read_cifar(source: Path, facts: Facts, which: CifarLayout) -> Source:

    root = home(source, which.parquet)
    if next(root.glob(PARQUET["train"]), None):
        folder = Folder(root, facts, CIFAR_WHERE)
        labels, owners, image = _shards(folder)
    else:
        folder = Folder(located(source, which.folder, (which.archive,), CIFAR_WHERE), facts, CIFAR_WHERE)
        labels, owners, image = _batches(folder, which)
    names = [f"{split}/{number}" for split, numbers in owners.items() for number in range(len(numbers))]
    if facts.split_id.startswith("balanced"):
        per_class = facts.valid_images // facts.classes
        train, valid = hold_out_balanced(names, labels, owners["train"], per_class, which.name)
    else:
        train, valid = hold_out_random(names, owners["train"], facts.valid_images, which.name)
    splits = {"train": train, "valid": valid, "test": owners["test"]}
    folder.check_counts(len(np.unique(labels)), splits)
    return Source(names, labels, which.classes[: facts.classes], splits, image)


_Found = tuple[Numbers, dict[str, Numbers], Callable[[int], NDArray[np.uint8]]]


def _shards(folder: Folder) -> _Found:
    """Read parquet files: return the labels, the official splits, and a function that reads an image."""
    from harness.data.raw_files.parquet import Shards  # noqa: PLC0415 - pyarrow is slow to import

    shards = Shards(folder, PARQUET)

    def image(number: int) -> NDArray[np.uint8]:
        try:
            picture = Image.open(io.BytesIO(shards.bytes(number)), formats=FORMATS)
            if picture.size != (SIDE, SIDE):  # the size is checked before the image is decoded
                size = picture.size[::-1]
                raise folder.wrong(f"{shards.place(number)}: the image has {size} pixels, not {SIDE} x {SIDE}")
            return np.asarray(picture.convert("RGB"))
        except (OSError, Image.DecompressionBombError) as error:
            raise folder.wrong(f"{shards.place(number)}: the image cannot be decoded ({error})") from error

    return shards.labels, shards.splits, image


def _batches(folder: Folder, which: CifarLayout) -> _Found:
    """Read pickles: return the labels, the official splits, and a function that reads an image.

    In a pickle, each image is a row that contains first all red values, then all green values, and then all blue
    values.
    """
    file, key = which.meta
    named = _unpickled(folder, file, key)[key]
    if not isinstance(named, list) or tuple(named) != which.classes[: folder.facts.classes]:
        raise folder.wrong(f"{folder.root / file} does not name the classes of {which.name}, but {str(named)[:100]}")
    parts = {split: [_batch(folder, file, which.labels) for file in files] for split, files in which.files.items()}
    labels, pixels = (np.concatenate(each) for each in zip(*parts["train"], *parts["test"], strict=True))
    trained = sum(len(batch[0]) for batch in parts["train"])
    owners = {"train": np.arange(trained), "test": np.arange(trained, len(labels))}
    images = pixels.reshape(-1, 3, SIDE, SIDE).transpose(0, 2, 3, 1)
    return labels, owners, lambda number: np.ascontiguousarray(images[number])


def _batch(folder: Folder, file: str, key: str) -> tuple[Numbers, NDArray[np.uint8]]:
    content = _unpickled(folder, file, "data", key)
    try:
        labels, data = folder.class_numbers(file, content[key]), content["data"].numpy("[uif][1248]")
    except (ValueError, TypeError, AttributeError) as error:
        raise folder.wrong(f"{folder.root / file}: {key} or data has the wrong type ({error})") from error
    if data.dtype != np.uint8 or data.shape != (len(labels), 3 * SIDE * SIDE):
        raise folder.wrong(f"{folder.root / file} holds {data.dtype} {data.shape} for {len(labels)} labels")
    return labels, data


def _unpickled(folder: Folder, file: str, *keys: str) -> dict[str, Any]:
    path = folder.root / file
    try:
        content = read_pickle(path, ARRAYS)
    except FileNotFoundError as error:
        raise folder.wrong(f"{path} is missing") from error
    except RefusedError as error:
        raise folder.wrong(f"{path} cannot be read (it {error}, which no array needs)") from error
    except (PickleError, OSError) as error:
        raise folder.wrong(f"{path} cannot be read (it {error})") from error
    if not isinstance(content, dict) or not content.keys() >= set(keys):
        raise folder.wrong(f"{path} does not hold {' and '.join(keys)}")
    return content


def write_cifar_stand_in(target: Path, facts: Facts, which: CifarLayout) -> None:
    images: dict[str, list[tuple[NDArray[np.uint8], int]]] = {"train": [], "test": []}
    for label, number, split in sorted(samples(facts), key=lambda sample: sample[1]):
        small = np.asarray(Image.fromarray(picture(label, number)).resize((SIDE, SIDE), Image.Resampling.BOX))
        images["test" if split == "test" else "train"].append((small.transpose(2, 0, 1).reshape(-1), label))
    for split, files in which.files.items():
        for number, file in enumerate(files):
            held = images[split][number :: len(files)]
            batch = {
                "batch_label": f"{split} batch {number + 1} of {len(files)}",
                "data": np.stack([pixels for pixels, _ in held]),
                which.labels: [label for _, label in held],
            }
            put(target / which.folder / file, pickle.dumps(batch, protocol=4))
    meta, key = which.meta
    put(target / which.folder / meta, pickle.dumps({key: list(which.classes[: facts.classes])}, protocol=4))
