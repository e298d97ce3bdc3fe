"""Find out which datasets are prepared on this machine, without importing their readers."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from harness.core.errors import ConfigError, DataError
from harness.data.storage.dataset_names import facts_of, generated
from harness.data.storage.manifest import load
from harness.data.storage.prepared_dataset import JOINED, open_dataset

OWNERS_VALID = ("official", "partition-1")  # values of `split_id` for datasets whose owner provides the split `valid`


def absent(names: Iterable[str], directory: Path) -> dict[str, DataError]:
    """Return the datasets that the user still has to prepare, each with an error that contains the command to use."""
    found = {}
    for name in sorted(names):
        try:
            if not generated(name):
                load(directory / name, name, facts_of(name))
        except DataError as error:
            found[name] = error
    return found


def counts(name: str, directory: Path) -> dict[str, int]:
    """Return the number of classes and images of a prepared dataset, for Table 10; {} if the dataset is not prepared.

    `original_train` is the size of the training split that the dataset's owner defines; we may use some of these images
    as the split `valid`.
    """
    try:
        found = load(directory / name, name, facts_of(name))
    except DataError:
        return {}
    splits = found.counts
    owners = splits["train"] + (0 if found.split_id in OWNERS_VALID else splits["valid"])
    return {"classes": len(found.classes), "original_train": owners, **splits}


def check_lists(options: Iterable[tuple[str, str]], directory: Path) -> None:
    """Raise ConfigError for the first list of images that is missing in a dataset; the error names the command to use.

    This function is called before a sweep, so that no run fails because a list of images is missing.
    """
    for name, split in sorted(options):
        dataset = open_dataset(name, directory)
        if split not in (*JOINED, *dataset.manifest.lists):
            remedy = f"add it with `harness prepare {name} --list {split}=FILE`, with one image name per line"
            raise ConfigError(f"{dataset.folder} has no list of images {split}", remedy)
