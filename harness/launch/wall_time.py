"""Predict how long a cluster takes to execute runs, by simulating the scheduler."""

from __future__ import annotations

import heapq
import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from harness.core.errors import ConfigError
from harness.launch.cost_model import count_passes
from harness.launch.plan import PlannedRun, total_device_hours

# In each update, a device waits for the other devices as long as it takes to process SYNC_OVERHEAD_IMAGES images.
# With 20 images, the predicted times for a ResNet-50 on 8 to 64 H100s agree within 10 % with docs/notes/speed.md.
SYNC_OVERHEAD_IMAGES = 20
# An update takes as long as four forward passes: one for each of the two networks, and two for the backward pass.
# With activation checkpointing, an update takes as long as five forward passes.
ACTIVATION_CHECKPOINTING_SLOWDOWN = 5 / 4


@dataclass(frozen=True)
class GpuAllocation:
    """The devices of a cluster, and how many of them each run uses.

    `workers` contains the number of devices for some runs, by run key; all other runs use `gpus_per_run` devices.

    recomputing_runs: keys of the runs that use activation checkpointing to save memory.
    """

    gpus: int
    gpus_per_run: int = 1
    workers: Mapping[str, int] = field(default_factory=dict)
    recomputing_runs: Collection[str] = ()

    def __post_init__(self) -> None:
        if self.gpus < self.gpus_per_run:
            problem = f"--gpus {self.gpus}: each run uses {self.gpus_per_run}, set by HARNESS_WORKERS"
            raise ConfigError(problem, "give more GPUs")

    def device_count(self, run: PlannedRun) -> int:
        """Return the number of devices that work on a run."""
        return self.workers.get(run.key, self.gpus_per_run)

    def run_hours(self, run: PlannedRun) -> float:
        """Return how many hours a run takes from its start to its end.

        If several devices share the images of an update, each of them waits for the batch statistics and gradients of
        the others. Each of them issues at least one pass of every update, which takes the time of its host.
        """
        devices = self.device_count(run)
        images = (run.spec.update_batch or math.inf) / devices
        slowdown = ACTIVATION_CHECKPOINTING_SLOWDOWN if run.key in self.recomputing_runs else 1.0
        if devices == 1:
            return run.cost.device_hours * slowdown
        # a measured speed, or that of a CPU, is not split into its parts
        busy_hours = max(run.cost.compute_hours, run.cost.loader_hours) or run.cost.device_hours
        host_hours = run.cost.host_hours / min(devices, count_passes(run.spec))
        return max(busy_hours / devices * slowdown * (1 + SYNC_OVERHEAD_IMAGES / images), host_hours)


SINGLE_DEVICE = GpuAllocation(gpus=1)


def wall_hours(todo: Sequence[PlannedRun], allocation: GpuAllocation) -> float:
    """Return the hours until a cluster has executed all runs in `todo`."""
    return max((end for _, end in simulate_schedule(todo, allocation)), default=0.0)


def first_table_hours(todo: Sequence[PlannedRun], allocation: GpuAllocation) -> float | None:
    """Return the hours until every run of the first seed has ended; None if `todo` has no such run, or no other."""
    times = zip(todo, simulate_schedule(todo, allocation), strict=True)
    ends = [end for run, (_, end) in times if run.seed_position == 0]
    return max(ends) if 0 < len(ends) < len(todo) else None


def simulate_schedule(todo: Sequence[PlannedRun], allocation: GpuAllocation) -> list[tuple[float, float]]:
    """Simulate how a cluster executes the runs in `todo`, and return after how many hours each run starts and ends.

    The first run in `todo` that can start begins as soon as enough devices are free, and no later run starts before it.
    A run can start when all runs on which it depends have ended. The simulation never splits or interrupts a run.
    """
    todo_keys = {run.key for run in todo}
    followers: defaultdict[str, list[int]] = defaultdict(list)
    waits_for = [todo_keys.intersection(run.spec.needs) for run in todo]
    for number, keys in enumerate(waits_for):
        for key in keys:
            followers[key].append(number)
    ready = [number for number, keys in enumerate(waits_for) if not keys]
    devices = [allocation.device_count(run) for run in todo]
    running: list[tuple[float, int]] = []
    times = [(0.0, 0.0)] * len(todo)
    now, free = 0.0, allocation.gpus
    while ready or running:
        while ready and devices[ready[0]] <= free:
            number = heapq.heappop(ready)
            free -= devices[number]
            times[number] = now, now + allocation.run_hours(todo[number])
            heapq.heappush(running, (times[number][1], number))
        now, number = heapq.heappop(running)
        free += devices[number]
        for follower in followers[todo[number].key]:
            waits_for[follower].remove(todo[number].key)
            if not waits_for[follower]:
                heapq.heappush(ready, follower)
    return times


def utilisation(runs: Sequence[PlannedRun], wall: float, cluster: GpuAllocation) -> float:
    """Return the fraction of `wall` hours in which the devices of a cluster work on the runs."""
    return total_device_hours(runs) / (wall * cluster.gpus) if wall else 0.0
