"""Find the nodes of a Ray cluster on which runs may be placed, and their resources."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import ray
from ray.exceptions import RayError, RayTaskError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from harness.core.errors import ConfigError
from harness.launch.gpus import GPU_MEMORY_KEY, extra_gpu_resources, list_local_gpus

NODE_TIMEOUT_S = 120.0  # seconds to wait for a node; a new node first has to unpack the code and start a process


def alive_nodes() -> dict[str, dict[str, float]]:
    """Return the resources of each node that is alive, by Ray's id of the node, which no other node ever gets."""
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}


def draining_nodes() -> set[str]:
    """Return the ids of the nodes that will soon be shut down, because Ray was asked to drain them.

    Ray's autoscaler drains a node when it is idle, and cluster/ray/spot_notice.sh when EC2 takes it back;
    `ray drain-node` does the same by hand.
    """
    return set(ray._private.state.state.get_draining_nodes())


def exclude_node(stop_file: str | Path, node: str) -> None:
    """Tell the driver with this stop file not to use a node; unlike draining, this leaves the node to others."""
    with suppress(OSError):  # shared storage fails now and then; the next run on the node tries again
        Path(f"{stop_file}-excluded-{node}").touch()


def excluded_nodes(stop_file: str | Path) -> set[str]:
    """Return the ids of the nodes that the driver with this stop file must not use."""
    folder, prefix = os.path.split(f"{stop_file}-excluded-")
    try:  # network storage would remember for a while that a name which was asked for is absent
        return {name.removeprefix(prefix) for name in os.listdir(folder) if name.startswith(prefix)}
    except OSError:
        return set()


def node_label_selector(stop_file: str) -> dict[str, str] | None:
    """Return the label selector with which Ray places nothing on excluded nodes; None if there are no such nodes."""
    nodes = ",".join(sorted(excluded_nodes(stop_file)))
    return {"ray.io/node-id": f"!in({nodes})"} if nodes else None


def current_node_id() -> str:
    """Return Ray's id of the node on which this process runs; empty if this process is not connected to Ray."""
    return str(ray.get_runtime_context().get_node_id()) if ray.is_initialized() else ""


def node_resources(timeout_s: float = NODE_TIMEOUT_S) -> list[dict[str, float]]:
    """Return the resources of each node that is alive, as Ray reports them, with additional facts about its GPUs.

    Raises ConfigError if torch cannot use the GPUs of a node.
    """
    by_node = alive_nodes()
    list_gpus = ray.remote(num_cpus=0, max_calls=1, max_retries=0)(list_local_gpus)
    gpu_nodes = [
        node for node, resources in by_node.items() if resources.get("GPU", 0) >= 1 and GPU_MEMORY_KEY not in resources
    ]
    node_by_answer = {list_gpus.options(scheduling_strategy=pin_to_node(node)).remote(): node for node in gpu_nodes}
    ready = (
        ray.wait(list(node_by_answer), num_returns=len(node_by_answer), timeout=timeout_s)[0] if node_by_answer else []
    )
    for answer in ready:
        try:
            by_node[node_by_answer[answer]] |= extra_gpu_resources(ray.get(answer))
        except RayError as error:  # a node whose process was lost is still used, because each run tries its GPU
            if isinstance(error, RayTaskError) and isinstance(error.cause, ConfigError):
                raise error.cause from None
    return list(by_node.values())


def pin_to_node(node: str) -> NodeAffinitySchedulingStrategy:
    return NodeAffinitySchedulingStrategy(node, soft=False)


def usable_nodes(stop_file: Path) -> dict[str, dict[str, float]]:
    """Return the resources of each node that is alive and stays; ask the runs on all draining nodes to stop.

    Runs that are asked to stop save their progress, and continue on another node.
    """
    unusable = draining_nodes()
    for node in unusable:
        with suppress(OSError):  # shared storage fails now and then, and this function is called again after seconds
            Path(f"{stop_file}-{node}").touch()
    unusable |= excluded_nodes(stop_file)
    return {node: resources for node, resources in alive_nodes().items() if node not in unusable}
