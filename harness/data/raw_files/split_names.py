"""Decide from their names which of a user's files and folders are the training, validation and test splits."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from harness.core.text import escape_controls, pluralize
from harness.data.storage.source import SPLITS

_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")  # anything but a letter separates words, and so does camelCase
_SPLIT_WORDS = {
    "train": re.compile(r"train(ing|val)?(set|data)?"),
    "valid": re.compile(r"val(id|idation)?(set|data)?"),
    "test": re.compile(r"test(ing)?(set|data)?"),
}
MOST_TRAINING_PARTS_SHOWN = 10


class Part(NamedTuple):
    """A file or folder of the user's, and the split of its images."""

    name: str
    split: str


def split_of_name(name: str) -> str | None:
    """Return the split that a word in the name of a file or folder states; None if there is no such word.

    >>> [split_of_name(name) for name in ("beans_test.parquet", "split=val", "TrainSet", "contest", "train_test_split")]
    ['test', 'valid', 'train', None, None]
    """
    words = [word.lower() for word in _WORD.findall(name)]
    stated = [split for split in SPLITS if any(map(_SPLIT_WORDS[split].fullmatch, words))]
    if not stated or ("train" in stated and len(stated) > 1):
        return None
    return stated[-1]


def find_parts(paths: Sequence[str]) -> list[Part]:
    """Return the part of each path, which is a parquet file, or a folder with a final slash.

    The outermost name that states a split decides, apart from the folders that contain all the paths. Paths without
    such a name are training images.

    >>> find_parts(["test_run/a.parquet", "test_run/Test/train-0.parquet"])
    [Part(name='a.parquet', split='train'), Part(name='Test/', split='test')]
    """
    names_by_path = {path: re.findall(r"[^/]*/|[^/]+", path) for path in dict.fromkeys(paths)}
    shared = 0
    for folders in zip(*(names[:-1] for names in names_by_path.values()), strict=False):
        if len(set(folders)) > 1:
            break
        shared += 1
    parts = {path: _find_part(names[shared:]) for path, names in names_by_path.items()}
    return [parts[path] for path in paths]


def _find_part(names: Sequence[str]) -> Part:
    for depth, name in enumerate(names, start=1):
        if split := split_of_name(name):
            return Part("".join(names[:depth]), split)
    return Part(names[0], "train")


def describe_parts(parts: Sequence[Part]) -> list[str]:
    """Return a line for each split with the files or folders that form it, given the part of each image."""
    counts = Counter(parts)
    lines = []
    for split in SPLITS:
        own = [part for part in counts if part.split == split]
        if not own:
            continue
        names = [part.name for part in own]
        if split == "train" and len(names) > MOST_TRAINING_PARTS_SHOWN:
            names[MOST_TRAINING_PARTS_SHOWN:] = [f"and {len(names) - MOST_TRAINING_PARTS_SHOWN} more"]
        images = pluralize(sum(counts[part] for part in own), "image")
        lines.append(escape_controls(f"{split} split: {', '.join(names)} ({images})"))
    return lines
