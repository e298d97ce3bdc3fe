"""Check that a run reads the dataset that its key names, and the same one from its beginning to its end.

A dataset is opened by its name, and somebody may prepare other images under this name while a run waits or works.
"""

from __future__ import annotations

from pathlib import Path

from harness.core.errors import DataError
from harness.data.storage.prepared_dataset import Dataset
from harness.specs.base import RunSpec
from harness.tracking.inputs import DATASET_FIELDS, dataset_digests, inputs_differ, read_dataset_digests
from harness.tracking.record import Record

REMEDY = "repeat the command to use the dataset as it is now"


def check_opened_dataset(dataset: Dataset, spec: RunSpec, record: Record) -> None:
    """Raise DataError unless a dataset is the one that the spec names, with the content that the record names."""
    for name in DATASET_FIELDS:
        actual, planned = getattr(dataset.manifest, name), getattr(spec.data, name)
        if actual != planned:
            problem = f"{dataset.folder} is not the dataset for which this run was planned"
            remedy = "prepare the earlier images again, or plan the run again for the present ones"
            raise DataError(f"{problem}: its {name} is {actual}, not {planned}", remedy)
    _check_digests(dataset.folder, dataset_digests(vars(dataset.manifest)), record)


def check_dataset_unchanged(datasets: Path, spec: RunSpec, record: Record) -> None:
    """Raise DataError if the dataset was replaced during a run, which opens the test images only at its end."""
    if digests := read_dataset_digests(datasets, spec.data.dataset):
        _check_digests(datasets / spec.data.dataset, digests, record)


def _check_digests(folder: Path, digests: dict[str, str], record: Record) -> None:
    if digests.keys().isdisjoint(record.inputs) or inputs_differ(record.inputs, digests):
        raise DataError(f"{folder} was prepared again after this run had begun", REMEDY)
