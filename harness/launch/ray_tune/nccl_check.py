"""Find out whether NCCL works anywhere in the cluster, after runs have hung on every node.

One group of GPUs that completes the all-reduce of `harness doctor` is enough for the command to go on. So is any doubt,
because stopping a job that could finish is worse than the GPU time of its retries.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

import ray

from harness.core.errors import ConfigError
from harness.core.text import pluralize
from harness.launch.doctor.workers import Worker, start_workers

Group = list[tuple[str, int]]  # the node id and the GPU index of each rank

# Nodes are paired in every way within blocks of at least this size. That takes three rounds, and if half of the nodes
# are faulty, one block still has two healthy nodes.
BLOCK_NODES = 4
REMEDY = (
    "run `make doctor` on these nodes. The usual causes are a wrong NCCL_SOCKET_IFNAME, a missing network plugin such "
    "as aws-ofi-nccl, and faulty peer-to-peer access (try NCCL_P2P_DISABLE=1); see docs/cluster.md, 'Troubleshoot NCCL'"
)


def find_working_nodes(gpus: Mapping[str, int], workers: int) -> set[str]:
    """Return nodes on which NCCL works, if possible enough for so many workers; `gpus` counts the GPUs of each node.

    The result is empty if the test cannot tell. Raises ConfigError if NCCL fails wherever such a run could be placed.
    """
    working: set[str] = set()
    failure = ""
    for groups in list_groupings(gpus, workers):
        passed, failure = try_groups(groups)
        working |= passed
        if not failure or sum(gpus[node] for node in working) >= workers:
            return working
    if working or not failure:  # without a failure, the remaining nodes are too small for such a run
        return working
    problem = f"NCCL fails for runs with {workers} GPUs on {pluralize(len(gpus), 'node')}: no run has taken a step"
    raise ConfigError(f"{problem}, and a test all-reduce failed too ({failure})", REMEDY)


def list_groupings(gpus: Mapping[str, int], workers: int) -> Iterator[list[Group]]:
    """Yield lists of groups that can be tested at the same time: within each node, then across pairs of nodes."""
    ranks = {}
    within_nodes = []
    for node, count in gpus.items():
        ranks[node] = [(node, gpu) for gpu in range(count)]
        within_nodes += [ranks[node][start : start + workers] for start in range(0, count - workers + 1, workers)]
    if within_nodes:
        yield within_nodes
    if min(gpus.values(), default=workers) < workers:  # a run on more than two nodes works only if its pairs do
        for pairs in _pair_nodes(list(gpus)):
            yield [ranks[first] + ranks[second] for first, second in pairs]


def _pair_nodes(nodes: Sequence[str]) -> Iterator[list[tuple[str, str]]]:
    """Yield rounds of pairs; no node is in two pairs of a round."""
    blocks = max(1, len(nodes) // BLOCK_NODES)
    left = [pair for block in range(blocks) for pair in combinations(nodes[block::blocks], 2)]
    while left:
        pairs = []
        busy: set[str] = set()
        for pair in left:
            if busy.isdisjoint(pair):
                pairs.append(pair)
                busy.update(pair)
        yield pairs
        left = [pair for pair in left if pair not in pairs]


def try_groups(groups: Sequence[Group]) -> tuple[set[str], str]:
    """Start an all-reduce in each group; return the nodes on which it completes, and the first error.

    Both are empty if a process is slow to start, or its GPU is faulty or in use, because that says nothing about NCCL.
    """
    from harness.launch.doctor.network import time_groups  # noqa: PLC0415  # imports torch
    from harness.launch.doctor.nodes import check_gpus  # noqa: PLC0415  # imports torch

    workers: dict[tuple[str, int | None], Worker] = {}
    nodes = {node for group in groups for node, _ in group}
    for node in nodes:
        workers |= {(node, worker.gpu): worker for worker in start_workers(None, only_node=node)}
    try:
        if any(rank not in workers for group in groups for rank in group):  # a node has just left the cluster
            return set(), ""
        if any(result.state != "ok" for result in check_gpus(list(workers.values()))):
            return set(), ""
        speeds, failures = time_groups([[workers[rank] for rank in group] for group in groups])
    finally:
        for worker in workers.values():
            ray.kill(worker.actor)
    working = {node for (node, _), worker in workers.items() if worker in speeds}
    return working, f"on {failures[0].where}: {failures[0].found}" if failures else ""
