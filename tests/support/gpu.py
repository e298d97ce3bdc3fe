"""Helpers for the tests marked `gpu`, which run on real GPUs or on those of mock_cuda."""

import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

import pytest
import torch

from harness.tracking.records import RunsFolder
from tests.support.curves import read_curve

GPU = torch.device("cuda", 0)
PERCENTAGE = re.compile(r"top[15]|mean_per_class|miou|ap50|pct_")


def forbid_host_waits() -> AbstractContextManager[None]:
    return report_host_waits("error")


@contextmanager
def report_host_waits(mode: str) -> Iterator[None]:
    """Let torch warn or raise an error, in any thread, at each read or copy for which the host waits for the GPU."""
    torch.cuda.set_sync_debug_mode(mode)
    try:
        yield
    finally:
        torch.cuda.set_sync_debug_mode("default")


def check_against_cpu(key: str, runs: RunsFolder, on_cpu: RunsFolder, within: float = 3e-3) -> None:
    """Check a short run's loss at each step, and its results; a GPU augments with other operations than a CPU."""
    assert read_losses(runs, key) == pytest.approx(read_losses(on_cpu, key), rel=within)
    found = runs.read(key).results
    expected = on_cpu.read(key).results
    assert found.keys() == expected.keys()
    for name, value in expected.items():
        if PERCENTAGE.search(name):  # after few steps, many images are near the border of two classes
            assert found[name] == pytest.approx(value, abs=2.0), name
        else:
            assert found[name] == pytest.approx(value, rel=within), name


def read_losses(runs: RunsFolder, key: str) -> list[float]:
    losses = []
    for _, metrics in read_curve(runs.attempt_folder(key)):
        losses += [value for name, value in metrics.items() if name.endswith(".loss")]
    return losses
