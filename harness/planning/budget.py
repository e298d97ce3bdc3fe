"""Compute what each table costs, which tables fit into a budget, and the time and disk space that a cluster needs."""

from __future__ import annotations

import heapq
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate

from harness.core.errors import ConfigError
from harness.planning.plan import Plan, Planned
from harness.specs.base import subject_of

# In each update, a device waits for the other devices as long as it takes to process EXCHANGE_IMAGES images.
# With 20 images, the predicted times for a ResNet-50 on 8 to 256 H100s agree within 10 % with docs/speed.md.
EXCHANGE_IMAGES = 20
# An update takes as long as four forward passes: one for each of the two networks, and two for the backward pass.
# If activations are recomputed in the backward pass, an update takes as long as five forward passes.
RECOMPUTING = 5 / 4


@dataclass(frozen=True)
class Completion:
    """The runs of a table: all of them, the missing ones, and the missing ones that no earlier table needs."""

    table: str
    runs: tuple[Planned, ...]
    missing: tuple[Planned, ...]
    beyond: tuple[Planned, ...]


@dataclass(frozen=True)
class Purchase:
    """The tables that can be completed within a budget (`bought`), and the other tables (`left`), both sorted by cost.

    The cost of a table in `left` does not include runs that are already paid for, because a table in `bought` needs
    them too.
    """

    budget: float
    bought: tuple[Completion, ...]
    left: tuple[Completion, ...]

    @property
    def runs(self) -> tuple[Planned, ...]:
        """Return the missing runs of the tables in `bought`, table by table; shared runs appear only once."""
        return tuple(run for one in self.bought for run in one.beyond)

    @property
    def over(self) -> float:
        return self.budget - hours(self.runs)


def hours(runs: Iterable[Planned]) -> float:
    return math.fsum(run.cost.device_hours for run in runs)


def completions(plan: Plan, tables: Sequence[str]) -> tuple[Completion, ...]:
    """Return the runs of every table, in the order in which the tables will be completed."""
    found: list[Completion] = []
    before: set[str] = set()
    for one in _alone(plan, tables):
        found.append(_after(one, before))
        before |= {run.key for run in one.missing}
    return tuple(found)


def buy(plan: Plan, tables: Sequence[str], budget: float) -> Purchase:
    """Complete one table after the other, always the cheapest, until the next table would exceed the budget.

    A run that several tables need is paid for only once. If two tables cost the same, the table that comes first in
    `tables` is completed first. A table without missing runs costs nothing, so it is always included.
    """
    bought: list[Completion] = []
    left = _alone(plan, tables)
    while left:
        cheapest = min(left, key=_price)
        if hours(run for one in (*bought, cheapest) for run in one.beyond) > budget:
            break
        bought.append(cheapest)
        brought = {run.key for run in cheapest.beyond}
        left = [_after(one, brought) for one in left if one is not cheapest]
    return Purchase(budget, tuple(bought), tuple(sorted(left, key=_price)))


def _price(one: Completion) -> float:
    return hours(one.beyond)


def _alone(plan: Plan, tables: Sequence[str]) -> list[Completion]:
    todo = {run.key for run in plan.missing}
    found = []
    for table in tables:
        runs = tuple(run for run in plan.runs if table in run.tables)
        missing = tuple(run for run in runs if run.key in todo)
        found.append(Completion(table, runs, missing, missing))
    return found


def _after(one: Completion, brought: Collection[str]) -> Completion:
    """Return the runs of a table without those that an earlier table already includes."""
    return replace(one, beyond=tuple(run for run in one.beyond if run.key not in brought))


@dataclass(frozen=True)
class Cluster:
    """The devices of a cluster, and how many of them each run uses.

    `workers` contains the number of devices for some runs, by run key; all other runs use `gpus_per_run` devices.

    recomputing: keys of the runs that compute activations a second time to save memory.
    """

    gpus: int
    gpus_per_run: int = 1
    workers: Mapping[str, int] = field(default_factory=dict)
    recomputing: Collection[str] = ()

    def __post_init__(self) -> None:
        if self.gpus < self.gpus_per_run:
            by = "--gpus-per-run or HARNESS_WORKERS"
            raise ConfigError(f"--gpus {self.gpus}: each run uses {self.gpus_per_run}, set by {by}; give more GPUs")

    def devices_of(self, run: Planned) -> int:
        """Return the number of devices that work on a run."""
        return self.workers.get(run.key, self.gpus_per_run)

    def hours_of(self, run: Planned) -> float:
        """Return how many hours a run takes from its start to its end.

        If several devices share the images of an update, each of them waits for the batch statistics and gradients of
        the others.
        """
        devices = self.devices_of(run)
        images = (run.spec.update_batch or math.inf) / devices
        more = RECOMPUTING if run.key in self.recomputing else 1.0
        return run.cost.device_hours / devices * more * (1 + EXCHANGE_IMAGES / images if devices > 1 else 1.0)


ONE_AT_A_TIME = Cluster(gpus=1)


def wall_hours(todo: Sequence[Planned], cluster: Cluster) -> float:
    """Return the hours until a cluster has executed all runs in `todo`."""
    return max((end for _, end in timetable(todo, cluster)), default=0.0)


def timetable(todo: Sequence[Planned], cluster: Cluster) -> list[tuple[float, float]]:
    """Simulate how a cluster executes the runs in `todo`, and return after how many hours each run starts and ends.

    The first run in `todo` that can start begins as soon as enough devices are free, and no later run starts before it.
    A run can start when all runs on which it depends have ended. The simulation never splits or interrupts a run.
    """
    here = {run.key for run in todo}
    followers: defaultdict[str, list[int]] = defaultdict(list)
    waits_for = [here.intersection(run.spec.needs) for run in todo]
    for number, keys in enumerate(waits_for):
        for key in keys:
            followers[key].append(number)
    ready = [number for number, keys in enumerate(waits_for) if not keys]
    devices = [cluster.devices_of(run) for run in todo]
    going: list[tuple[float, int]] = []
    times = [(0.0, 0.0)] * len(todo)
    now, free = 0.0, cluster.gpus
    while ready or going:
        while ready and devices[ready[0]] <= free:
            number = heapq.heappop(ready)
            free -= devices[number]
            times[number] = now, now + cluster.hours_of(todo[number])
            heapq.heappush(going, (times[number][1], number))
        now, number = heapq.heappop(going)
        free += devices[number]
        for follower in followers[todo[number].key]:
            waits_for[follower].remove(todo[number].key)
            if not waits_for[follower]:
                heapq.heappush(ready, follower)
    return times


def kept_bytes(runs: Iterable[Planned]) -> int:
    """Return the disk space of all files that remain after a sweep, such as encoders."""
    return sum(run.cost.kept_bytes for run in runs if _needed_with(run) is None)


def peak_bytes(todo: Sequence[Planned], cluster: Cluster = ONE_AT_A_TIME) -> int:
    """Return the largest disk space that the runs in `todo` need at the same time while a cluster executes them.

    The checkpoints of a run exist while it is executed. Networks of candidates exist until the best one has been
    chosen, and image features until all runs with the same encoder have ended.
    """
    times = timetable(todo, cluster)
    needed_until: dict[str | None, float] = {}
    for run, (_, end) in zip(todo, times, strict=True):
        needed_until |= {key: max(end, needed_until.get(key, 0.0)) for key in run.spec.needs}
    changes: list[tuple[float, int]] = []
    for run, (start, end) in zip(todo, times, strict=True):
        changes += [(start, run.cost.disk_bytes), (end, -run.cost.temporary_bytes)]
        changes.append((needed_until.get(_needed_with(run), math.inf), -run.cost.kept_bytes))
    # at the same time, negative changes come first, because a run deletes its files before the next run starts
    return max(accumulate(change for _, change in sorted(changes)), default=0)


def _needed_with(run: Planned) -> str | None:
    """Return the key of the run or encoder after whose last use the files of a run are deleted; None if they remain."""
    return run.key if run.spec.compared else subject_of(run.spec) if run.spec.caches else None
