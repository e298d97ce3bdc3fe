"""Test the labels of a batch: one class number for each image or, for VOC, a flag for each class."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch

from harness.core.errors import DataError
from harness.data.augmentation.random_params import ViewParams, centre_crop_params
from harness.data.loading.batch import Batch, classifier_labels
from harness.data.loading.loader import Loader
from harness.data.preparation.prepare import prepare_dataset
from harness.data.raw_files.synthetic import stand_in_samples
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.data.storage.targets import ABSENT, PRESENT

pytestmark = [pytest.mark.ffcv, pytest.mark.timeout(120)]


def _middle(_part: range, _index: np.ndarray, height: np.ndarray, width: np.ndarray) -> tuple[ViewParams]:
    return (centre_crop_params(height, width),)


def batches(dataset: Dataset, split: str, size: int) -> list[Batch]:
    """Return the batches of a split, in the order of its images."""
    with Loader(dataset.beton_path(split), size, 16) as loader:
        return list(loader.batches(dataset.positions(split), _middle))


def test_class_numbers_are_returned_unchanged(digits: Dataset) -> None:
    """Check that the stored class numbers are returned unchanged."""
    (batch,) = batches(digits, "valid", 200)
    assert classifier_labels(batch, "class") is batch.label


def test_each_image_has_its_own_flags(data: Path) -> None:
    """Check that each image of VOC has its own row of class flags, whatever the batch size."""
    prepare_dataset("voc2007-stand-in", data, lambda _: None)
    voc = open_dataset("voc2007-stand-in", data)
    found = [classifier_labels(batch, "labels") for batch in batches(voc, "train", 7)]
    flags = torch.cat(found)
    assert flags.dtype == torch.int8
    assert flags.shape == (voc.manifest.counts["train"], voc.classes)
    assert set(flags.unique().tolist()) <= {PRESENT, 0, ABSENT}
    shown = (flags == PRESENT).sum(0)
    assert (shown > 0).all()
    whole = classifier_labels(batches(voc, "train", 1000)[0], "labels")
    assert torch.equal(flags, whole)
    main = [label for label, _, split in stand_in_samples(voc.facts) if split == "train"]
    assert shown.sum() >= len(main), "each image must show the class for which it was generated"


def test_other_targets_are_no_labels(digits: Dataset) -> None:
    """Check that segmentation masks are refused as labels for a classifier."""
    (batch,) = batches(digits, "valid", 200)
    with pytest.raises(DataError, match="images with mask have no labels for a classifier"):
        classifier_labels(batch, "mask")
