"""Drive the real searcher through Table 5b with ImageNet's predicted durations, in simulated time and with faults."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.expand import expand_table
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.launch.queue import RunQueue
from harness.planning.cost import MachineSpeeds
from harness.planning.gpus import ClusterGpus, predict_resources
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, PlannedRun, make_plan
from harness.planning.simulation import predict_run_hours, simulate_schedule
from harness.planning.site import Site
from harness.tracking.records import RunsFolder

pytest.importorskip("ray.tune")
from harness.launch import ray_cluster
from harness.launch.ray_tune import nccl_check, searcher

pytestmark = pytest.mark.usefixtures("without_placement_groups")
MINUTE = 1 / 60  # all times are in hours
CHECKPOINT_INTERVAL = MINUTE  # the first step is saved too, because it compiles for longer
AT_ONCE = MINUTE / 100_000  # before the first step
FIRST_KNN_CHECK = 6.9 * MINUTE  # after about 2 % of a pretraining run
NODE = {"CPU": 8.0, "GPU": 8.0}


@dataclass
class Attempt:
    """An attempt on the simulated cluster. Without a failure, it takes `duration` for the rest of its run."""

    run: PlannedRun
    nodes: list[int]
    start: float
    run_duration: float
    saved: float  # the part of `run_duration` that earlier attempts have saved

    @property
    def duration(self) -> float:
        return self.run_duration - self.saved


# A fault returns how long after its start an attempt fails on a node.
Fault = Callable[[Attempt, int], float]


def no_fault(_attempt: Attempt, _node: int) -> float:
    return math.inf


def crash_at_first_knn_check(attempt: Attempt, _node: int) -> float:
    return FIRST_KNN_CHECK - attempt.saved if attempt.run.spec.is_pretraining else math.inf


def broken_method(attempt: Attempt, _node: int) -> float:
    return AT_ONCE if attempt.run.cells[0] == "table5b:simclr" else math.inf


def one_read_error(attempt: Attempt, node: int) -> float:
    return AT_ONCE if (attempt.start, node) == (0, 0) else math.inf


def faulty_nodes(count: int, after: float = AT_ONCE, since: float = 0.0) -> Fault:
    """Return a fault of the first nodes, which from the time `since` fail every attempt soon after its start."""
    return lambda attempt, node: max(after, since - attempt.start) if node < count else math.inf


@dataclass(frozen=True)
class Hang:
    """A fault of nodes on which ranks hang. NCCL aborts the waiting ranks, and Ray reports the first one's death."""

    nodes: tuple[int, ...]

    def __call__(self, _attempt: Attempt, node: int) -> float:
        return 15 * MINUTE if node in self.nodes else math.inf


@dataclass(frozen=True)
class NotANumber:
    """A fault of the first nodes, whose GPUs compute NaN from the time `since`, and then fail their self-test."""

    count: int
    since: float

    def __call__(self, attempt: Attempt, node: int) -> float:
        return faulty_nodes(self.count, since=self.since)(attempt, node)


def diverging_method(attempt: Attempt, _node: int) -> float:
    return MINUTE if attempt.run.cells[0] == "table5b:simclr" else math.inf


def preemptions(attempt: Attempt, node: int) -> float:
    """Preempt one node twice a minute for an hour; one percent of a pretraining run takes almost four minutes."""
    return MINUTE / 2 if node == 0 and attempt.start < 1 else math.inf


@cache
def plan_table() -> Plan:
    speeds = MachineSpeeds(find_machine("h100", "here"))
    return make_plan([expand_table("5b", "imagenet")], RunsFolder(Path("no runs")), speeds)


class SimulatedCluster:
    """Plays Ray for a searcher whose runs take whole nodes. It prefers the first nodes, which are the faulty ones."""

    def __init__(self, node_count: int, gpu_memory_gb: int, fault: Fault, folder: Path) -> None:
        site = Site(home=folder, data=folder, tracking_uri="")
        self.queue = RunQueue(plan_table(), site.store)
        self.resources = predict_resources(plan_table(), site, ClusterGpus(8 * node_count, gpu_memory_gb))
        self.setup = TrialSetup(RunContext(runs=str(site.store.path), data="", commit=""), folder, {})
        self.searcher = searcher.PlanSearcher(self.queue, self.resources, self.setup, lambda _: None)
        self.fault = fault
        self.node_ids = [f"node{node}" for node in range(node_count)]
        self.waiting: dict[str, dict[str, Any]] = {}
        self.running: dict[str, Attempt] = {}
        self.saved: dict[str, float] = {}
        self.now = 0.0
        self.attempts = 0
        self.avoided: set[str] = set()
        self.idle_hours = 0.0  # of all nodes, while a pretraining run has not begun

    def run(self) -> None:
        while self.queue.left:
            assert self.attempts < 1000, "the retries do not end"
            self._start_trials()
            trial_id = min(self.running, key=lambda trial_id: self._find_end(self.running[trial_id]))
            self._end_trial(trial_id)

    def _list_free_nodes(self) -> list[int]:
        busy = {node for attempt in self.running.values() for node in attempt.nodes}
        return [node for node in range(len(self.node_ids)) if node not in busy]

    def _start_trials(self) -> None:
        while True:
            self._place_waiting_trials()
            config = self.searcher.suggest(str(self.attempts))
            if not isinstance(config, dict):
                return
            self.waiting[str(self.attempts)] = config["run"]
            self.avoided.update(config["run"]["avoided_nodes"])
            self.attempts += 1

    def _place_waiting_trials(self) -> None:
        for trial_id, config in list(self.waiting.items()):
            run = self.queue.left[config["key"]]
            resources = self.resources[run.key]
            needed = resources.workers // 8
            allowed = [node for node in self._list_free_nodes() if self.node_ids[node] not in config["avoided_nodes"]]
            if len(allowed) < needed:
                continue
            del self.waiting[trial_id]
            duration = predict_run_hours(run, resources)
            self.running[trial_id] = Attempt(run, allowed[:needed], self.now, duration, self.saved.get(run.key, 0.0))
            ranks = [self.node_ids[node] for node in allowed[:needed]] * 8
            self.searcher.on_trial_result(trial_id, {"state": "running", "nodes": ranks})

    def _find_end(self, attempt: Attempt) -> float:
        return attempt.start + min(attempt.duration, *(self.fault(attempt, node) for node in attempt.nodes))

    def _end_trial(self, trial_id: str) -> None:
        attempt = self.running[trial_id]
        end = self._find_end(attempt)
        if any(run.spec.is_pretraining and key not in self.queue.begun for key, run in self.queue.left.items()):
            self.idle_hours += (end - self.now) * len(self._list_free_nodes())
        self.now = end
        del self.running[trial_id]

        node = min(attempt.nodes, key=lambda node: self.fault(attempt, node))
        has_failed = self.fault(attempt, node) < attempt.duration
        report: dict[str, Any] = {"state": "done"}
        if has_failed and self.fault is diverging_method:
            has_failed = False
            report = {"state": "diverged"}
        if has_failed:
            if isinstance(self.fault, Hang):
                node = self._time_out(trial_id, attempt, self.fault)
            elif isinstance(self.fault, NotANumber):
                self.saved.pop(attempt.run.key, None)
            else:
                self._save_checkpoint(attempt, self.fault(attempt, node))
            report = {"state": "failed", "error": "a crash", "nodes": [self.node_ids[node]]}
        self.searcher.on_trial_result(trial_id, report)
        self.searcher.on_trial_complete(trial_id, error=has_failed)
        if has_failed and self.fault is preemptions:  # only now does Ray notice the loss, and get a new node
            self.node_ids[node] = f"node{node} after trial {trial_id}"

    def _time_out(self, trial_id: str, attempt: Attempt, hang: Hang) -> int:
        """Leave the placement of an attempt that hung, with one rank for each node; return the first node that died."""
        placement = {"group": "00" * 18, "nodes": [self.node_ids[node] for node in attempt.nodes]}
        self.setup.placement_file(trial_id).write_text(json.dumps(placement))
        waiting = [node for node in attempt.nodes if node not in hang.nodes] or attempt.nodes
        return waiting[0]

    def try_groups(self, groups: list[nccl_check.Group]) -> tuple[set[str], str]:
        assert isinstance(self.fault, Hang)
        hanging = {self.node_ids[node] for node in self.fault.nodes}
        return {node for group in groups if hanging.isdisjoint(dict(group)) for node, _ in group}, "no response"

    def _save_checkpoint(self, attempt: Attempt, trained: float) -> None:
        step_duration = attempt.run_duration / attempt.run.spec.updates
        if trained < step_duration:
            return
        saved = attempt.saved + step_duration + (trained - step_duration) // CHECKPOINT_INTERVAL * CHECKPOINT_INTERVAL
        self.saved[attempt.run.key] = saved
        folder = self.queue.store.attempt_folder(attempt.run.key) / "checkpoints"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"checkpoint-{round(saved / step_duration):09d}.pt").touch()


@dataclass(frozen=True, kw_only=True)
class Case:
    """A cluster with a fault, and what Table 5b (24 pretraining runs and 24 linear probes) may cost on it.

    `delay` is the time that the fault may add to the predicted wall time of the healthy nodes alone.
    """

    fault: Fault
    nodes: int = 8
    faulty: int = 0
    gpu_memory_gb: int = 80
    done: int = 48
    most_attempts: int
    delay: float = 0.25


CASES = {
    "one node": Case(fault=no_fault, nodes=1, most_attempts=48, delay=0),
    "eight nodes": Case(fault=no_fault, most_attempts=48, delay=0),
    "one read error": Case(fault=one_read_error, most_attempts=49),
    "preemptions": Case(fault=preemptions, most_attempts=48 + 121, delay=1.25),
    "a crash in every run": Case(fault=crash_at_first_knn_check, done=0, most_attempts=24 * 6),
    "a broken method": Case(fault=broken_method, done=42, most_attempts=42 + 3 * 6),
    # The 24 pretraining runs and the first 8 probes may try each faulty node before it is known to be faulty.
    "three faulty nodes": Case(fault=faulty_nodes(3), faulty=3, most_attempts=48 + 32 * 3),
    "four faulty nodes": Case(fault=faulty_nodes(4), faulty=4, most_attempts=48 + 32 * 4),
    "faults after a checkpoint": Case(fault=faulty_nodes(4, after=MINUTE), faulty=4, most_attempts=48 + 32 * 4),
    "four nodes become faulty": Case(fault=faulty_nodes(4, since=8), faulty=4, most_attempts=48 + 32 * 4),
    "two nodes a run": Case(fault=faulty_nodes(4), faulty=4, gpu_memory_gb=40, most_attempts=48 + 32 * 4),
    "a method that diverges": Case(fault=diverging_method, done=42, most_attempts=42 + 3, delay=0),
    "four nodes begin to compute NaN": Case(fault=NotANumber(4, since=3), faulty=4, most_attempts=48 + 32 * 4),
    "four nodes hang": Case(fault=Hang((0, 1, 2, 3)), faulty=4, most_attempts=48 + 32 * 4, delay=1.25),
    # Nothing tells which node of a run hangs, so their healthy partners are avoided too.
    "two nodes hang": Case(fault=Hang((13, 15)), nodes=16, faulty=4, gpu_memory_gb=40, most_attempts=48 + 32 * 2),
    "half of the nodes hang, and two nodes a run": Case(
        fault=Hang((0, 1, 2, 3)), faulty=4, gpu_memory_gb=40, most_attempts=48 + 32 * 4, delay=1.25
    ),
    # Every pair that Ray chooses first has a faulty node. Runs then wait for the first healthy pair that one finds.
    "every other node hangs": Case(
        fault=Hang((0, 2, 4, 6)), faulty=4, gpu_memory_gb=40, most_attempts=48 + 32 * 4, delay=40
    ),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_table_5b_on_a_cluster_with_faults(case: Case, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster(case.nodes, case.gpu_memory_gb, case.fault, tmp_path)
    monkeypatch.setattr(searcher, "list_nodes", lambda: dict.fromkeys(cluster.node_ids, NODE))
    monkeypatch.setattr(searcher, "name_hosts", ", ".join)
    monkeypatch.setattr(ray_cluster, "name_hosts", ", ".join)
    monkeypatch.setattr(searcher, "NODE_POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(cluster.searcher.watchdog, "may_have_timed_out", lambda _: isinstance(case.fault, Hang))
    monkeypatch.setattr(nccl_check, "try_groups", cluster.try_groups)
    cluster.run()
    predicted = simulate_schedule(plan_table().runs, 8 * (case.nodes - case.faulty), cluster.resources)
    assert list(cluster.queue.ended.values()).count("done") == case.done
    assert cluster.attempts <= case.most_attempts
    assert cluster.now <= predicted.wall_hours + case.delay + 1e-6
    if not case.faulty:
        assert cluster.idle_hours == 0
    if case.fault is diverging_method:
        assert not cluster.avoided
