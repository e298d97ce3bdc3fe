"""Keep runs off faulty nodes. A faulty node is always free, so it would otherwise fail one run after another."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from harness.launch.ray_cluster import Node, count_places
from harness.planning.gpus import Resources

FAULTY_AFTER_RUNS = 2  # one run may fail by chance
SHARED_AFTER_RUNS = 3  # if so many runs fail in the same way, the fault may be one of all nodes
RETRIES = 2  # the minimum after an exception or a lost process; the count resets with each percent of progress


def count_retries(node_count: int) -> int:
    """Return enough retries to fail once on each of half the nodes, which may be faulty, and once more by chance."""
    return max(RETRIES, node_count // 2 + 1)


class NodeHealth:
    """Tracks the nodes on which runs have failed.

    A node is faulty if runs that failed on it have finished elsewhere, and no run has finished on it since. A run with
    a bug fails everywhere, so it does not count against any node.

    A hang counts against a group of nodes, some of which may be healthy. Retries therefore try other combinations,
    and the last one waits for nodes that have passed the test of NCCL, if there was one.
    """

    def __init__(self) -> None:
        self._nodes_by_run = defaultdict[str, list[str]](list)
        self._runs_by_node = defaultdict[str, set[str]](set)
        self._finished: set[str] = set()
        self._failed_groups: set[frozenset[str]] = set()
        self._working: set[str] = set()
        self._last_attempts: set[str] = set()

    def note_working(self, nodes: Collection[str]) -> None:
        self._working.update(nodes)

    def note_last_attempt(self, key: str) -> None:
        self._last_attempts.add(key)

    def note_failure(self, key: str, nodes: Collection[str]) -> None:
        if len(set(nodes)) > 1:
            self._failed_groups.add(frozenset(nodes))
        for node in nodes:
            self._nodes_by_run[key].append(node)
            self._runs_by_node[node].add(key)

    def note_progress(self, key: str) -> None:
        """Let a run that has made progress use all nodes again, so that it need not wait hours for another node."""
        self._nodes_by_run.pop(key, None)
        self._last_attempts.discard(key)

    def note_success(self, key: str, nodes: Collection[str]) -> None:
        self._finished.add(key)
        self._failed_groups.discard(frozenset(nodes))
        for node in nodes:
            self._runs_by_node.pop(node, None)

    def list_faulty(self) -> list[str]:
        return [node for node, keys in self._runs_by_node.items() if len(keys & self._finished) >= FAULTY_AFTER_RUNS]

    def choose_nodes(self, key: str, resources: Resources, nodes: Mapping[str, Node]) -> dict[str, Node]:
        """Exclude faulty nodes and the nodes where this run has failed, as long as the run fits on the rest."""
        if key in self._last_attempts:
            working = {node: nodes[node] for node in self._working.intersection(nodes).difference(self.list_faulty())}
            if count_places(working.values(), resources) >= resources.workers:
                nodes = working
        suspects = [*self.list_faulty(), *self._nodes_by_run[key]]
        suspects.sort(key=lambda node: sum(node in group for group in self._failed_groups), reverse=True)
        chosen = dict(nodes)
        for suspect in suspects:
            others = {node: own for node, own in chosen.items() if node != suspect}
            fits = count_places(others.values(), resources) >= resources.workers
            if fits and frozenset(others) not in self._failed_groups:
                chosen = others
        return chosen


class SimilarFailures:
    """Groups failed runs by their error, ignoring the host and all words with digits, such as ranks and run keys."""

    def __init__(self) -> None:
        self._runs_by_error = defaultdict[str, set[str]](set)

    def add(self, key: str, error: str, hosts: Iterable[str]) -> bool:
        """Record a failure; return True if it is the one with which SHARED_AFTER_RUNS different runs failed alike."""
        for host in hosts:
            error = re.sub(rf"\b{re.escape(host)}\b", "", error)
        keys = self._runs_by_error[re.sub(r"\S*\d\S*", "", error)]
        is_new = key not in keys
        keys.add(key)
        return is_new and len(keys) == SHARED_AFTER_RUNS
