"""Define the fixture that shortens the runs of the tests of harness/execution."""

from dataclasses import replace

import pytest

from harness.data.storage.prepared_dataset import open_dataset
from harness.execution import run_dataset


@pytest.fixture
def few_images(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let runs use 192 images of each split, so that the `tiny` pretraining has 6 steps and its evaluation 3.

    These runs read validation images in place of the test split.
    """
    monkeypatch.setattr(run_dataset, "open_dataset", lambda *where: replace(open_dataset(*where), max_images=192))
