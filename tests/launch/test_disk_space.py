"""Check the predicted disk space of a sweep against a list of the files that exist at each time."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import pytest

from harness.config.expand import expand_table
from harness.launch.disk_space import kept_disk_bytes, peak_disk_bytes
from harness.launch.plan import Plan, PlannedRun
from harness.launch.wall_time import GpuAllocation, simulate_schedule


def on_disk(todo: Sequence[PlannedRun], times: dict[str, tuple[float, float]], now: float) -> int:
    """Return the size of all files that exist at a time, found by looking at every file of every run."""
    size = 0
    for run in todo:
        start, end = times[run.key]
        size += run.cost.temporary_bytes * (start <= now < end)
        needed = run.key if run.kind == "finetune" else None
        last = max((times[other.key][1] for other in todo if needed in other.spec.needs), default=math.inf)
        size += run.cost.kept_bytes * (start <= now < last)
    return size


@pytest.mark.variants
@pytest.mark.parametrize("gpus", [1, 7, 64])
def test_the_largest_disk_space(planned: Callable[..., Plan], gpus: int) -> None:
    """Check the peak for fine-tunings, whose networks are deleted after the choice, for segmentations and features."""
    todo = planned(
        expand_table("2a", "imagenet"),
        expand_table("4a", "imagenet"),
        expand_table("3", "imagenet", cell="linear_byol_pets"),
    ).missing
    cluster = GpuAllocation(gpus)
    times = {run.key: hours for run, hours in zip(todo, simulate_schedule(todo, cluster), strict=True)}
    peak = max(on_disk(todo, times, start) for start, _ in times.values())
    assert peak_disk_bytes(todo, cluster) == peak
    assert kept_disk_bytes(todo) == on_disk(todo, times, max(end for _, end in times.values())) < peak


def test_few_networks_wait_for_a_choice(planned: Callable[..., Plan]) -> None:
    """Check that the networks of one cell's candidates are deleted before those of the next cell are trained."""
    todo = planned(expand_table("2b", "imagenet")).missing
    assert len({run.key for run in todo if run.kind == "choice"}) > 1
    networks = [run.cost.kept_bytes for run in todo if run.spec.is_candidate]
    assert peak_disk_bytes(todo) - kept_disk_bytes(todo) < sum(networks) / 2
    assert peak_disk_bytes([]) == kept_disk_bytes([]) == 0
