"""Simulate how a cluster schedules runs, to predict their wall time and their disk space."""

import heapq
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate

from harness.core.errors import ConfigError
from harness.planning.cost import count_passes
from harness.planning.gpus import Resources
from harness.planning.plan import PlannedRun, total_device_hours

# ASSUMED: the synchronisation overhead per step, as the number of images that a device processes in that time.
# It is fitted to a model of a ResNet-50's collectives on 8 to 64 H100s; no run on several GPUs has been timed.
SYNC_OVERHEAD_IMAGES = 20
# A step takes as long as four forward passes: one for each of the two networks, and two for the backward pass.
# With activation checkpointing, a step takes as long as five forward passes.
ACTIVATION_CHECKPOINTING_SLOWDOWN = 5 / 4
ONE_DEVICE = Resources(workers=1, cpus=1, gpu=1.0)


@dataclass(frozen=True)
class Schedule:
    """The start and end time of each run on a cluster, in hours, by run key."""

    runs: Sequence[PlannedRun]
    gpus: int
    starts: Mapping[str, float]
    ends: Mapping[str, float]

    def followed_by(self, later: Schedule) -> Schedule:
        """Return the schedule in which the `later` runs start when all of these have ended."""
        delay = self.wall_hours
        starts = {key: delay + start for key, start in later.starts.items()}
        ends = {key: delay + end for key, end in later.ends.items()}
        return Schedule([*self.runs, *later.runs], self.gpus, {**self.starts, **starts}, {**self.ends, **ends})

    @property
    def wall_hours(self) -> float:
        return max(self.ends.values(), default=0.0)

    @property
    def first_table_hours(self) -> float | None:
        """Return the hours until the first seed's runs have ended; None if there are none, or one ends last."""
        ends = [self.ends[run.key] for run in self.runs if run.seed_position == 0]
        return max(ends) if ends and max(ends) < self.wall_hours else None

    @property
    def busy_fraction(self) -> float:
        """Return the average device utilisation."""
        if not self.wall_hours:
            return 0.0
        return total_device_hours(self.runs) / (self.wall_hours * self.gpus)

    @property
    def peak_disk_bytes(self) -> int:
        """Return the peak disk usage of all runs together.

        A run's checkpoints exist until the run ends. A candidate's weights exist until the best candidate is selected.
        """
        needed_until: dict[str, float] = {}
        for run in self.runs:
            for key in run.spec.needs:
                needed_until[key] = max(self.ends[run.key], needed_until.get(key, 0.0))
        changes = []
        for run in self.runs:
            changes.append((self.starts[run.key], run.cost.disk_bytes))
            changes.append((self.ends[run.key], -run.cost.temporary_bytes))
            if run.spec.is_candidate:
                changes.append((needed_until.get(run.key, math.inf), -run.cost.kept_bytes))
        changes.sort()  # at the same time, deletions come first, because a run ends before the next one starts
        return max(accumulate(change for _, change in changes), default=0)


def simulate_schedule(
    runs: Sequence[PlannedRun], gpus: int = 1, resources: Mapping[str, Resources] | None = None, jobs: int = 1
) -> Schedule:
    """Simulate the runs on `gpus` devices; without `resources`, each run takes one device.

    A run is ready when all runs on which it depends have ended. The first ready run starts as soon as enough devices
    are free in one of the `jobs`, which share the devices equally, and no later run overtakes it. Failures, node
    boundaries and shared GPUs are not modelled.
    """
    assigned = [resources[run.key] if resources else ONE_DEVICE for run in runs]
    widest = max((request.workers for request in assigned), default=1)
    if widest > gpus // jobs:
        raise ConfigError(f"--gpus {gpus // jobs}: HARNESS_DEVICES requests {widest} GPUs per run", "increase --gpus")

    keys = {run.key for run in runs}
    waits_for = [keys.intersection(run.spec.needs) for run in runs]
    followers = defaultdict[str, list[int]](list)
    for place, needed in enumerate(waits_for):
        for key in needed:
            followers[key].append(place)

    ready = [place for place, needed in enumerate(waits_for) if not needed]  # a heap of indices in `runs`
    running: list[tuple[float, int, int]] = []  # a heap of (end time, index, job)
    starts: dict[str, float] = {}
    ends: dict[str, float] = {}
    now = 0.0
    free = [gpus // jobs] * jobs  # by job
    while ready or running:
        while ready and assigned[ready[0]].workers <= max(free):
            place = heapq.heappop(ready)
            run = runs[place]
            job = free.index(max(free))
            free[job] -= assigned[place].workers
            starts[run.key] = now
            ends[run.key] = now + run.compile_hours + run.fraction_left * predict_run_hours(run, assigned[place])
            heapq.heappush(running, (ends[run.key], place, job))

        now, place, job = heapq.heappop(running)
        free[job] += assigned[place].workers
        ended = runs[place].key
        for follower in followers[ended]:
            waits_for[follower].remove(ended)
            if not waits_for[follower]:
                heapq.heappush(ready, follower)
    return Schedule(runs, gpus, starts, ends)


def predict_run_hours(run: PlannedRun, resources: Resources) -> float:
    """Return how many hours a run takes from its start to its end.

    In data-parallel training, each device waits for the other devices' batch statistics and gradients. Each device
    also runs at least one micro-batch per step, so the host overhead is a lower bound.
    """
    cost = run.cost
    workers = resources.workers
    slowdown = ACTIVATION_CHECKPOINTING_SLOWDOWN if resources.recomputes else 1.0
    if workers == 1:
        return cost.device_hours * slowdown
    # measured speeds and CPU speeds are not broken down into compute and loader time
    busy_hours = max(cost.compute_hours, cost.loader_hours) or cost.device_hours - cost.fixed_hours
    images = (run.spec.global_batch_size or math.inf) / workers
    host_hours = cost.host_hours / min(workers, count_passes(run.spec))
    return cost.fixed_hours + max(busy_hours / workers * slowdown * (1 + SYNC_OVERHEAD_IMAGES / images), host_hours)


def kept_disk_bytes(runs: Iterable[PlannedRun]) -> int:
    """Return the disk space of all files that remain after the runs have ended, such as encoders and features."""
    return sum(run.cost.kept_bytes for run in runs if not run.spec.is_candidate)
