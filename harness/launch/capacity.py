"""Keep track of the CPUs and GPUs that are free on each node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from harness.core.errors import ConfigError
from harness.launch.gpus import Resources, describe_resources

UNITS_PER_CPU_OR_GPU = 10_000  # Ray counts a CPU or a GPU in ten-thousandths
NodeResources = Mapping[str, float]  # the resources of a node, by the names that Ray gives them


class WorkerSlot(NamedTuple):
    """The CPUs and the part of a GPU that are reserved for one worker, both in ten-thousandths."""

    node: str
    cpus: int
    device: int | None
    gpu: int


@dataclass
class _Node:
    """The resources of a node, and how much of each is free, in ten-thousandths."""

    resources: NodeResources
    cpus: int
    devices: list[int]

    @classmethod
    def empty(cls, resources: NodeResources) -> _Node:
        return cls(
            resources, _to_units(resources.get("CPU", 0.0)), [UNITS_PER_CPU_OR_GPU] * int(resources.get("GPU", 0.0))
        )


class ClusterCapacity:
    """Assigns each worker to a node and a GPU.

    Like Ray, this class chooses the fullest GPU that still has enough free capacity for the worker.

    All workers of a run get the same node if a node has enough free capacity for all of them.
    """

    def __init__(self, nodes: Mapping[str, NodeResources]) -> None:
        """Start with all nodes free; `nodes` maps Ray's id of each node, which is never reused, to its resources."""
        self._nodes = {name: _Node.empty(resources) for name, resources in nodes.items()}

    def update_nodes(self, nodes: Mapping[str, NodeResources]) -> tuple[int, int]:
        """Replace the nodes by those that are alive now; return how many have disappeared and how many are new."""
        gone, new = len(self._nodes.keys() - nodes.keys()), len(nodes.keys() - self._nodes.keys())
        self._nodes = {name: self._nodes.get(name) or _Node.empty(resources) for name, resources in nodes.items()}
        return gone, new

    def fits(self, demand: Resources) -> bool:
        """Return whether the cluster would have enough resources for a run if it executed no other run."""
        return ClusterCapacity({name: node.resources for name, node in self._nodes.items()}).reserve(demand) is not None

    def reserve(self, demand: Resources) -> tuple[WorkerSlot, ...] | None:
        """Reserve resources for every worker and return them; if there is not enough for all workers, return None."""
        if demand.workers > 1:
            for name in sorted(self._nodes, key=self._free_units):
                slots = self._reserve_slots(demand, [name])
                if slots is not None:
                    return slots
        return self._reserve_slots(demand, list(self._nodes))

    def release(self, slots: Iterable[WorkerSlot]) -> None:
        """Release the resources of a run, except on nodes that have disappeared."""
        for slot in slots:
            if slot.node in self._nodes:
                self._change_free_units(slot, +1)

    def _free_units(self, name: str) -> tuple[int, int]:
        node = self._nodes[name]
        return sum(node.devices), node.cpus

    def _reserve_slots(self, demand: Resources, node_names: Sequence[str]) -> tuple[WorkerSlot, ...] | None:
        slots: list[WorkerSlot] = []
        while len(slots) < demand.workers:
            slot = self._reserve_slot(_to_units(demand.cpus), _to_units(demand.gpu), node_names)
            if slot is None:
                self.release(slots)
                return None
            slots.append(slot)
        return tuple(slots)

    def _reserve_slot(self, cpus: int, gpu: int, node_names: Sequence[str]) -> WorkerSlot | None:
        fitting = [
            (free, name, device)
            for name in node_names
            if self._nodes[name].cpus >= cpus
            for device, free in (enumerate(self._nodes[name].devices) if gpu else [(-1, 0)])
            if free >= gpu
        ]
        if not fitting:
            return None
        _, name, device = min(fitting)
        slot = WorkerSlot(name, cpus, device if gpu else None, gpu)
        self._change_free_units(slot, -1)
        return slot

    def _change_free_units(self, slot: WorkerSlot, sign: int) -> None:
        node = self._nodes[slot.node]
        node.cpus += sign * slot.cpus
        if slot.device is not None:
            node.devices[slot.device] += sign * slot.gpu


def check_demands_fit(nodes: Sequence[NodeResources], demands: Iterable[Resources]) -> None:
    """Raise ConfigError if a run needs more than the whole cluster has, because it would otherwise wait for ever."""
    named = {str(number): node for number, node in enumerate(nodes)}
    for demand in sorted(set(demands), key=lambda demand: (demand.workers, demand.gpu)):
        if ClusterCapacity(named).reserve(demand) is not None:
            continue
        one_worker, capacity, places = replace(demand, workers=1), ClusterCapacity(named), 0
        while capacity.reserve(one_worker) is not None:
            places += 1
        names = ("CPU", "GPU") if demand.gpu else ("CPU",)
        available = "; ".join(" and ".join(f"{node.get(name, 0):g} {name}" for name in names) for node in nodes)
        raise ConfigError(
            f"a run asks for {describe_resources(demand)}, but Ray's nodes have {available}: room for {places}",
            "lower HARNESS_WORKERS or HARNESS_THREADS",
        )


def describe_idle_gpus(nodes: Sequence[NodeResources], threads: int | None) -> tuple[str, str] | None:
    """Return the problem and its remedy if workers of `threads` cores cannot use all GPUs of the nodes."""
    if threads is None:
        return None
    gpus = [int(node.get("GPU", 0)) for node in nodes]
    idle = sum(max(0, count - int(node.get("CPU", 0) // threads)) for node, count in zip(nodes, gpus, strict=True))
    if not idle:
        return None
    return (
        f"with {threads} threads for each worker, no cores are left for {idle} of {sum(gpus)} GPUs, which stay idle",
        "unset HARNESS_THREADS and `threads` in the site's file, so that the GPUs of a node share its cores",
    )


def _to_units(amount: float) -> int:
    return round(amount * UNITS_PER_CPU_OR_GPU)
