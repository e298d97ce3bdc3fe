"""Turn the images that `--data` and `--evaluate-on` name into prepared datasets.

Each may be the name of a dataset, a folder of images, or a glob pattern of parquet files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from harness.config.experiment.definition import DATASET_KEYS, NO_EVALUATION, Experiment
from harness.config.find_files import (
    DATASET_PREFIX,
    check_images_word,
    recall_source,
    remember_source,
)
from harness.config.site_settings import data_folder
from harness.core.errors import DataError
from harness.core.text import Say, print_notice
from harness.data.storage.ffcv_files import refuse_ffcv_files
from harness.specs.datasets import find_dataset, is_public

if TYPE_CHECKING:
    from harness.data.storage.prepared_dataset import Dataset

# For 224-pixel views, images are stored at about ImageNet's resolution. Decoding a full-resolution photo for every
# view would keep the GPU waiting.
STORED_SIDE = 500


def prepare_images(keys: Mapping[str, Any], experiments: Sequence[Experiment], say: Say) -> dict[str, str]:
    """Return the dataset for each of `data` and `evaluate_on` that is among the keys of a file or of the options.

    `experiments` have the keys of both places, because either may say how the training images are evaluated.

    >>> prepare_images({"data": "dataset:cifar10", "seeds": 3}, [], print)
    {'data': 'cifar10'}
    """
    sources = {key: keys[key] for key in DATASET_KEYS if keys.get(key)}
    for key, source in sources.items():
        check_images_word(source, Path(), f"--{key.replace('_', '-')}")
    if not any(map(_is_path, sources.values())):
        return {key: source.removeprefix(DATASET_PREFIX) for key, source in sources.items()}
    for source in sources.values():
        _check_source(source)

    training = sources.get("data") or sources["evaluate_on"]
    if "evaluate_on" not in sources and not any(_evaluates_on(training, merged) for merged in experiments):
        return {"data": _open_images(training, say, no_labels=True).manifest.dataset}

    labelled = sources.get("evaluate_on", training)
    tested = _open_images(labelled, say, no_labels=False)
    if not tested.classes:
        raise DataError(
            f"{labelled}: these images have no labels to evaluate on",
            "use one subfolder per class, give labelled images with --evaluate-on, or use --evaluate none",
        )
    if os.path.realpath(labelled) == os.path.realpath(training):  # one dataset, so pretraining excludes the test images
        return dict.fromkeys(sources, tested.manifest.dataset)

    trained = _open_images(training, say, no_labels=True)
    if seen := tested.count_test_images_in(trained, "train+valid"):
        problem = f"{seen} test images of {labelled} are also in {training}, so pretraining sees them without labels"
        print_notice(f"{problem}; use the same folder for pretraining and evaluation to exclude them")
    return {"data": trained.manifest.dataset, "evaluate_on": tested.manifest.dataset}


def _evaluates_on(source: str, experiment: Experiment) -> bool:
    """Return whether an experiment is evaluated on these images, or on an earlier copy of them."""
    if NO_EVALUATION in experiment.evaluations:
        return False
    named = experiment.named_dataset
    path = named if _is_path(named) else recall_source(named.removeprefix(DATASET_PREFIX))[0]
    return bool(path) and os.path.realpath(path) == os.path.realpath(source)


def _is_path(source: str) -> bool:
    return os.path.isdir(source) or "/" in source or source.endswith(".parquet")


def _check_source(source: str) -> None:
    is_dataset = find_dataset(source.removeprefix(DATASET_PREFIX), data_folder())
    if not (is_dataset or os.path.isdir(source) or source.endswith(".parquet")):
        refuse_ffcv_files(Path(source))
        remedy = "name a folder of images, parquet files, or a dataset that `harness prepare` lists"
        raise DataError(f"{source} is neither a folder nor a dataset", remedy)


def _open_images(source: str, say: Say, *, no_labels: bool) -> Dataset:
    """Prepare and open a dataset, given a folder, a glob pattern of parquet files, or a dataset name."""
    from harness.data.preparation import prepare_command  # noqa: PLC0415  # imports the readers
    from harness.data.preparation.custom import hash_listing  # noqa: PLC0415
    from harness.data.storage.prepared_dataset import open_dataset  # noqa: PLC0415  # imports numpy

    directory = data_folder()
    is_folder = os.path.isdir(source)
    name = source.removeprefix(DATASET_PREFIX)
    if not is_folder and find_dataset(name):
        prepare_command.generate_missing_datasets([name], directory)
        return open_dataset(name, directory)
    options = prepare_command.PrepareOptions(
        imagefolder=Path(source) if is_folder else None,
        parquet=None if is_folder else [source],
        longest_side=STORED_SIDE,
        skip_broken=True,
        no_labels=no_labels,
    )
    path = os.path.realpath(source)
    listing = hash_listing(path)
    name = prepare_command.prepare_with_progress(_name_dataset(source), options, directory, say, may_rename=True)
    remember_source(name, path, listing)
    return open_dataset(name, directory)


def _name_dataset(source: str) -> str:
    """Derive a dataset name from a folder or glob pattern, avoiding the names of public datasets."""
    path = Path(os.path.abspath(source))
    stem = path.name.removesuffix(".parquet") if os.path.exists(source) else path.parent.name
    name = re.sub(r"[^A-Za-z0-9_.-]+", "-", stem).strip("_.-")[:60] or "images"
    return f"{name}-own" if is_public(name) else name
