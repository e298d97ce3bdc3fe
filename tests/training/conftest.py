"""Run the training tests on one thread, so that sums are always computed in the same order."""

import pytest
import torch


@pytest.fixture(autouse=True)
def one_thread() -> None:
    """Use one CPU thread, because some tests compare runs bit for bit."""
    torch.set_num_threads(1)
