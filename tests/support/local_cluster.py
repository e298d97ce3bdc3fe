"""Simulate a Ray cluster of several nodes on this machine."""

from typing import Any

from ray.cluster_utils import Cluster

# Once a node is removed, only its exit hook refers to it. Python drops all exit hooks in a forked child, such as the
# DataLoader worker of a later test, and destroying the node's gRPC client there is a segmentation fault.
_started_nodes: list[object] = []


class LocalCluster(Cluster):
    """Starts with a head that executes no runs; `head_options` are further arguments of `add_node`."""

    def __init__(self, **head_options: Any) -> None:
        # the harness must work without a dashboard: neither the SLURM scripts nor a local Ray start one
        head = {"num_cpus": 0, "include_dashboard": False, **head_options}
        super().__init__(initialize_head=True, head_node_args=head)

    def add_node(self, wait: bool = True, **options: Any) -> Any:
        node = super().add_node(wait, **options)
        _started_nodes.append(node)
        return node
