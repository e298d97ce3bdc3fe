"""Change what the name of a dataset means for the time of a test, and watch the files of a dataset."""

from dataclasses import replace
from pathlib import Path

import pytest

from harness.specs import datasets
from harness.specs.datasets import SYNTHETIC_SUFFIX, DatasetFacts, list_public_datasets, original_facts, original_name

# the public datasets that are read from their owners' files
READ_FROM_FILES = [name for name in list_public_datasets() if not original_facts(name).is_toy]


def replace_facts(monkeypatch: pytest.MonkeyPatch, name: str, facts: DatasetFacts) -> None:
    """Give a public dataset, or one of its versions, other facts."""
    monkeypatch.setitem(datasets._list_versions(original_name(name)), name, facts)


def forget_datasets() -> None:
    """Forget the custom datasets and the copies, so that this process knows no more than a new one."""
    datasets._local.clear()


def shrink_dataset(monkeypatch: pytest.MonkeyPatch, name: str, **sizes: int) -> DatasetFacts:
    """Make `harness prepare NAME --source` accept synthetic files; by default, of the synthetic dataset's sizes."""
    facts = replace(original_facts(name + SYNTHETIC_SUFFIX), is_toy=False, **sizes)
    replace_facts(monkeypatch, name, facts)
    return facts


def list_modification_times(folder: Path) -> dict[Path, int]:
    """Return when each file and folder was last changed; a folder's time also reveals files that were deleted again."""
    return {path: path.stat().st_mtime_ns for path in (folder, *folder.rglob("*"))}
