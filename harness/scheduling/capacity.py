"""Compute the workers, CPUs and GPUs that each run needs, and keep track of those that are free on each node."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from harness.core.errors import ConfigError
from harness.planning.machines import Gpus
from harness.planning.plan import Plan
from harness.planning.site import Site
from harness.planning.workers import is_small, recomputing, share_of, workers_of

GRAIN = 10_000  # Ray counts a CPU or a GPU in ten-thousandths
Resources = Mapping[str, float]  # the resources of a node, by the names that Ray gives them


@dataclass(frozen=True, kw_only=True)
class Demand:
    """The resources that a run needs. `gpu` is the fraction of a GPU for each worker.

    `gpu` is 0 if the cluster has no GPUs.

    recomputes: whether the run must compute activations a second time in its backward pass to fit into GPU memory.
    """

    workers: int
    cpus: int
    gpu: float
    recomputes: bool = False


def demands(plan: Plan, site: Site, gpus: Gpus) -> dict[str, Demand]:
    """Map the key of each missing run to the resources that this run needs on a cluster with these GPUs.

    Small runs with one worker get a fraction of a GPU and of its CPU threads; in all other runs, every worker gets a
    whole GPU. If there are enough GPUs for all runs, small runs get a whole GPU too. If the site sets `gpu_share`,
    every run with one worker gets this fraction of a GPU.

    Raises ConfigError if runs cannot use these GPUs; see `workers_of`.
    """
    if gpus.memory_gb is None:  # no node reported the memory of its GPUs
        gpus = replace(gpus, memory_gb=plan.scale.machine.memory_gb)
    planned, threads = {run.key: run for run in plan.runs}, site.threads or gpus.cores
    crowded = len(plan.missing) > gpus.number
    demand_of = {}
    chosen = workers_of(plan, plan.missing, gpus, site.workers)
    full = recomputing(plan, chosen, gpus.memory_gb) if gpus.number else ()
    for key, workers in chosen.items():
        if workers > 1 or not gpus.number:
            gpu = 1.0 if gpus.number else 0.0
            demand_of[key] = Demand(workers=workers, cpus=threads, gpu=gpu, recomputes=key in full)
        else:
            small = crowded and is_small(planned[key], planned)
            share = site.gpu_share or (share_of(plan, planned[key], gpus.memory_gb) if small else 1.0)
            cpus = max(1, int(threads * share))
            demand_of[key] = Demand(workers=1, cpus=cpus, gpu=share, recomputes=key in full)
    return demand_of


@dataclass(frozen=True)
class Rehearsed:
    """The full runs that a rehearsal tries in short versions.

    `stand_ins` maps the key of each short run to the key of its full run.
    """

    plan: Plan
    stand_ins: Mapping[str, str]

    def demands(self, site: Site, gpus: Gpus) -> dict[str, Demand]:
        """Return the resources for each short run of a rehearsal: those that the corresponding full run will need.

        If a full run has already finished, its resources are computed as if it still had to be executed.
        """
        anew = replace(self.plan, runs=tuple(replace(run, status="missing") for run in self.plan.runs))
        asked = demands(anew, site, gpus) | demands(self.plan, site, gpus)
        return {short: asked[run] for short, run in self.stand_ins.items() if run in asked}


def choices(demands: Collection[Demand]) -> str:
    """Describe how many runs use several GPUs or compute activations twice, as in `runs on 8 GPUs each: 24`.

    Return an empty text if no run uses several GPUs or computes activations twice.
    """
    wide = Counter(one.workers for one in demands if one.gpu and one.workers > 1)
    told = [f"runs on {gpus} GPUs each: {runs}" for gpus, runs in wide.items()]
    saving = sum(one.recomputes for one in demands)
    return ", ".join([*told, *([f"runs that recompute activations to fit into memory: {saving}"] if saving else [])])


class Slot(NamedTuple):
    """The CPUs and the part of a GPU that are reserved for one worker, both in ten-thousandths."""

    node: str
    cpus: int
    device: int | None
    gpu: int


@dataclass
class _Node:
    """The resources of a node, and how much of each is free, in ten-thousandths."""

    has: Resources
    cpus: int
    devices: list[int]

    @classmethod
    def empty(cls, has: Resources) -> _Node:
        return cls(has, _grains(has.get("CPU", 0.0)), [GRAIN] * int(has.get("GPU", 0.0)))


class Capacity:
    """Assigns each worker to a node and a GPU.

    Like Ray, this class chooses the fullest GPU that still has enough free capacity for the worker.

    All workers of a run get the same node if a node has enough free capacity for all of them.
    """

    def __init__(self, nodes: Mapping[str, Resources]) -> None:
        """Start with all nodes free; `nodes` maps Ray's id of each node, which is never reused, to its resources."""
        self._nodes = {name: _Node.empty(has) for name, has in nodes.items()}

    def follow(self, nodes: Mapping[str, Resources]) -> tuple[int, int]:
        """Replace the nodes by those that are alive now; return how many have disappeared and how many are new."""
        gone, new = len(self._nodes.keys() - nodes.keys()), len(nodes.keys() - self._nodes.keys())
        self._nodes = {name: self._nodes.get(name) or _Node.empty(has) for name, has in nodes.items()}
        return gone, new

    def fits(self, demand: Demand) -> bool:
        """Return whether the cluster would have enough resources for a run if it executed no other run."""
        return Capacity({name: node.has for name, node in self._nodes.items()}).take(demand) is not None

    def take(self, demand: Demand) -> tuple[Slot, ...] | None:
        """Reserve resources for every worker and return them; if there is not enough for all workers, return None."""
        if demand.workers > 1:
            for name in sorted(self._nodes, key=self._free):
                slots = self._slots(demand, [name])
                if slots is not None:
                    return slots
        return self._slots(demand, list(self._nodes))

    def give(self, slots: Iterable[Slot]) -> None:
        """Release the resources of a run, except on nodes that have disappeared."""
        for slot in slots:
            if slot.node in self._nodes:
                self._move(slot, +1)

    def _free(self, name: str) -> tuple[int, int]:
        node = self._nodes[name]
        return sum(node.devices), node.cpus

    def _slots(self, demand: Demand, node_names: Sequence[str]) -> tuple[Slot, ...] | None:
        slots: list[Slot] = []
        while len(slots) < demand.workers:
            slot = self._slot(_grains(demand.cpus), _grains(demand.gpu), node_names)
            if slot is None:
                self.give(slots)
                return None
            slots.append(slot)
        return tuple(slots)

    def _slot(self, cpus: int, gpu: int, node_names: Sequence[str]) -> Slot | None:
        fitting = [
            (left, name, device)
            for name in node_names
            if self._nodes[name].cpus >= cpus
            for device, left in (enumerate(self._nodes[name].devices) if gpu else [(-1, 0)])
            if left >= gpu
        ]
        if not fitting:
            return None
        _, name, device = min(fitting)
        slot = Slot(name, cpus, device if gpu else None, gpu)
        self._move(slot, -1)
        return slot

    def _move(self, slot: Slot, sign: int) -> None:
        node = self._nodes[slot.node]
        node.cpus += sign * slot.cpus
        if slot.device is not None:
            node.devices[slot.device] += sign * slot.gpu


def check_fits(nodes: Sequence[Resources], demands: Iterable[Demand]) -> None:
    """Raise ConfigError if a run needs more than the whole cluster has, because it would otherwise wait for ever."""
    named = {str(number): node for number, node in enumerate(nodes)}
    for demand in sorted(set(demands), key=lambda one: (one.workers, one.gpu)):
        if Capacity(named).take(demand) is not None:
            continue
        one, capacity, places = replace(demand, workers=1), Capacity(named), 0
        while capacity.take(one) is not None:
            places += 1
        names = ("CPU", "GPU") if demand.gpu else ("CPU",)
        has = "; ".join(" and ".join(f"{node.get(name, 0):g} {name}" for name in names) for node in nodes)
        raise ConfigError(
            f"a run asks for {describe_demand(demand)}, but Ray's nodes have {has}: room for {places}",
            "lower HARNESS_WORKERS or HARNESS_THREADS",
        )


def describe_demand(demand: Demand) -> str:
    """Describe in words which resources a run needs."""
    gpu = f" and {demand.gpu:g} GPU" if demand.gpu else ""
    needs = f"{demand.cpus:g} CPU{gpu}"
    return f"{demand.workers} workers of {needs} each" if demand.workers > 1 else f"1 worker of {needs}"


def _grains(amount: float) -> int:
    return round(amount * GRAIN)
