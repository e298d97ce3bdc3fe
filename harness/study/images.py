"""Prepare the folders of images that `--data` and `--evaluate-on` name."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from harness.config.names import DATASET_PREFIX, remember_source
from harness.core.errors import DataError
from harness.core.text import Say, print_notice
from harness.data.preparation.prepare_command import (
    PrepareOptions,
    generate_missing_datasets,
    prepare_with_progress,
)
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.specs.datasets import DATASETS, STAND_IN_SUFFIX, register_custom_datasets

# For views of 224 pixels, images are stored about as large as those of ImageNet. Decoding a photograph of a camera
# for every view would keep the GPU waiting.
STORED_SIDE = 500


class PreparedImages(NamedTuple):
    """The datasets for pretraining and for evaluation."""

    dataset: str
    labelled: str | None


def prepare_images(images: str, labelled: str | None, directory: Path, say: Say) -> PreparedImages:
    """Prepare both sets of images; if they are the same, the test images are left out of the pretraining."""
    register_custom_datasets(directory)
    for source in filter(None, (images, labelled)):
        if not (
            os.path.isdir(source) or source.endswith(".parquet") or source.removeprefix(DATASET_PREFIX) in DATASETS
        ):
            remedy = "name a folder of images, parquet files, or a dataset that `harness prepare` lists"
            raise DataError(f"there is no folder and no dataset {source}", remedy)
    tested = _open_images(labelled, directory, say, no_labels=False) if labelled else None
    if tested and not tested.classes:
        raise DataError(
            f"{labelled}: these images have no labels to evaluate on",
            "put them in a folder for each class, name others with --evaluate-on, or evaluate nothing",
        )
    if tested and labelled and os.path.realpath(labelled) == os.path.realpath(images):
        trained = tested
    else:
        trained = _open_images(images, directory, say, no_labels=True)
    if tested and tested is not trained and (seen := tested.count_test_images_in(trained, "train+valid")):
        problem = f"{seen} test images of {labelled} are also in {images}, so the encoder sees them, without labels"
        print_notice(f"{problem}; name the same folder twice to leave them out")
    return PreparedImages(trained.manifest.dataset, tested.manifest.dataset if tested else None)


def _open_images(source: str, directory: Path, say: Say, no_labels: bool) -> Dataset:
    """Open the dataset that a folder, a pattern of parquet files or a name stands for, after preparing it."""
    is_folder = os.path.isdir(source)
    if not is_folder and (name := source.removeprefix(DATASET_PREFIX)) in DATASETS:
        generate_missing_datasets([name], directory, say)
        return open_dataset(name, directory)
    options = PrepareOptions(
        imagefolder=Path(source) if is_folder else None,
        parquet=None if is_folder else [source],
        longest_side=STORED_SIDE,
        skip_broken=True,
        no_labels=no_labels,
    )
    name = prepare_with_progress(_name_dataset(source), options, directory, say, may_rename=True)
    if is_folder and name == _name_dataset(source):
        remember_source(name, Path(source))
    return open_dataset(name, directory)


def _name_dataset(source: str) -> str:
    """Return a name for the images of a folder or a pattern that no public dataset has."""
    path = Path(os.path.abspath(source))
    stem = path.name.removesuffix(".parquet") if os.path.exists(source) else path.parent.name
    name = re.sub(r"[^A-Za-z0-9_.-]+", "-", stem).strip("_.-")[:60] or "images"
    is_public = name.endswith(STAND_IN_SUFFIX) or (name in DATASETS and not DATASETS[name].is_custom)
    return f"{name}-own" if is_public else name
