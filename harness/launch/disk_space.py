"""Predict the disk space that runs need."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import accumulate

from harness.launch.plan import PlannedRun
from harness.launch.wall_time import SINGLE_DEVICE, GpuAllocation, simulate_schedule


def kept_disk_bytes(runs: Iterable[PlannedRun]) -> int:
    """Return the disk space of all files that remain after the runs have ended, such as encoders and features."""
    return sum(run.cost.kept_bytes for run in runs if not run.spec.is_candidate)


def peak_disk_bytes(todo: Sequence[PlannedRun], allocation: GpuAllocation = SINGLE_DEVICE) -> int:
    """Return the largest disk space that the runs in `todo` need at the same time while a cluster executes them.

    The checkpoints of a run exist while it is executed. Networks of candidates exist until the best one has been
    chosen.
    """
    times = simulate_schedule(todo, allocation)
    needed_until: dict[str, float] = {}
    for run, (_, end) in zip(todo, times, strict=True):
        needed_until |= {key: max(end, needed_until.get(key, 0.0)) for key in run.spec.needs}
    changes: list[tuple[float, int]] = []
    for run, (start, end) in zip(todo, times, strict=True):
        changes += [(start, run.cost.disk_bytes), (end, -run.cost.temporary_bytes)]
        if run.spec.is_candidate:
            changes.append((needed_until.get(run.key, math.inf), -run.cost.kept_bytes))
    # at the same time, negative changes come first, because a run deletes its files before the next run starts
    return max(accumulate(change for _, change in sorted(changes)), default=0)
