"""Count what Table 5b burns if NCCL's set-up hangs, and check that a job that could finish is never stopped."""

import json
from collections.abc import Collection
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

from harness.config.expansion.expand import expand_table
from harness.execution.context import RunContext
from harness.launch import START_TIMEOUT_S
from harness.launch.doctor.check_result import WORKER_LIMIT_S
from harness.launch.driver import TrialSetup
from harness.launch.queue import RunQueue
from harness.planning.cost import MachineSpeeds
from harness.planning.gpus import ClusterGpus, Resources, predict_resources
from harness.planning.machines import find_machine
from harness.planning.plan import make_plan
from harness.planning.site import Site
from tests.support.messages import mentions

pytest.importorskip("ray.tune")
from harness.launch import ray_cluster
from harness.launch.ray_tune import nccl_check, searcher, watchdog
from harness.launch.ray_tune.node_health import NodeHealth

pytestmark = pytest.mark.usefixtures("without_placement_groups")
TEST_START_S = 60.0  # assumed for the processes of one round of the test to import torch and check their GPUs


class HangingCluster:
    """Plays Ray for Table 5b on H100s, in rounds in which every trial that fits is placed on the first free nodes.

    A trial with a faulty node hangs until the watchdog ends it. Healthy trials finish only after `compiling_rounds`,
    and until then show no sign of life.
    """

    def __init__(
        self, shape: tuple[int, int], faulty: Collection[int], folder: Path, patch: pytest.MonkeyPatch
    ) -> None:
        count, self.per_node = shape
        self.nodes = [f"n{number}" for number in range(count)]
        self.faulty = {self.nodes[number] for number in faulty}
        site = Site(home=folder, data=folder, tracking_uri="")
        plan = make_plan([expand_table("5b", "imagenet")], site.store, MachineSpeeds(find_machine("h100", "here")))
        resources = predict_resources(plan, site, ClusterGpus(count * self.per_node, 80, 12, self.per_node))
        self.queue = RunQueue(plan, site.store)
        self.setup = TrialSetup(RunContext(runs=str(site.store.path), data="", commit=""), folder, {})
        self.searcher = searcher.PlanSearcher(self.queue, resources, self.setup, lambda _: None)
        self.seconds = 0.0
        self.attempts = 0
        self.tests = 0
        self.waiting: dict[str, dict[str, Any]] = {}
        self.placed: dict[str, list[str]] = {}

        offered = {"CPU": 12.0 * self.per_node, "GPU": float(self.per_node)}
        listed = [{"NodeID": n, "NodeManagerHostname": n, "Alive": True, "Resources": offered} for n in self.nodes]
        patch.setattr(ray_cluster.ray, "nodes", lambda: listed)
        patch.setattr(nccl_check, "try_groups", self._try_groups)
        patch.setenv("HARNESS_REQUEUE_FILE", str(folder / "requeue"))
        patch.setenv("SLURM_NNODES", str(count))

    @property
    def gpu_hours(self) -> float:
        return self.seconds / 3600 * len(self.nodes) * self.per_node

    def run(self, compiling_rounds: int = 0) -> None:
        self._start_trials()
        while self.placed:
            watched = self.searcher.watchdog._watched
            is_killed = all(watched[name].hang for name in self.placed)
            self.seconds += watchdog.POLL_INTERVAL_S + (0 if is_killed else START_TIMEOUT_S)
            compiling_rounds -= 1
            for name, nodes in list(self.placed.items()):
                hangs = not self.faulty.isdisjoint(nodes)
                if hangs:
                    watched[name].hang = "still starting"
                elif compiling_rounds >= 0:
                    continue
                else:
                    self.searcher.on_trial_result(name, {"state": "done", "nodes": nodes})
                del self.placed[name]
                self.searcher.on_trial_complete(name, error=hangs)
                self._start_trials()

    def _start_trials(self) -> None:
        while isinstance(config := self.searcher.suggest(str(self.attempts)), dict):
            self.waiting[str(self.attempts)] = config["run"]
            self.attempts += 1
            self._place_trials()
        self._place_trials()

    def _place_trials(self) -> None:
        for name, run in list(self.waiting.items()):
            closed = set(run["avoided_nodes"]).union(*self.placed.values())
            needed = run["resources"]["workers"] // self.per_node
            nodes = [node for node in self.nodes if node not in closed][:needed]
            if len(nodes) == needed:
                del self.waiting[name]
                self.placed[name] = nodes * self.per_node
                self.setup.placement_file(name).write_text(json.dumps({"group": "00" * 18, "nodes": self.placed[name]}))
                self.searcher.on_trial_result(name, {"state": "running", "nodes": self.placed[name]})

    def _try_groups(self, groups: list[nccl_check.Group]) -> tuple[set[str], str]:
        self.tests += 1
        self.seconds += TEST_START_S + WORKER_LIMIT_S
        return {node for group in groups if self.faulty.isdisjoint(dict(group)) for node, _ in group}, "no response"


@pytest.mark.parametrize("shape", [(1, 8), (8, 8), (16, 4)], ids=str)
def test_a_hang_on_every_node_ends_the_job_within_50_gpu_hours(
    shape: tuple[int, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = HangingCluster(shape, range(shape[0]), tmp_path, monkeypatch)
    cluster.run()
    print(f"{shape}: {cluster.attempts} attempts, {cluster.seconds / 60:g} minutes, {cluster.gpu_hours:.1f} GPU-hours")
    assert mentions(str(cluster.searcher.shared_fault), "make doctor", "NCCL_SOCKET_IFNAME")
    assert cluster.gpu_hours <= 50
    assert not cluster.queue.ended, "no run may be recorded as failed"
    assert not (tmp_path / "requeue").exists()


def test_a_node_that_is_too_small_for_a_run_does_not_hold_back_the_test(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SLURM may divide `--gpus=18` so, and no run ever hangs on the small node."""
    cluster = HangingCluster((2, 8), range(2), tmp_path, monkeypatch)
    small = {"NodeID": "small", "NodeManagerHostname": "small", "Alive": True, "Resources": {"CPU": 24.0, "GPU": 2.0}}
    ray_cluster.ray.nodes().append(small)
    cluster.faulty.add("small")
    cluster.run()
    assert cluster.searcher.shared_fault
    assert cluster.gpu_hours <= 50


def test_a_last_attempt_avoids_its_failed_nodes_although_they_passed_the_test() -> None:
    health = NodeHealth()
    nodes = {name: {"CPU": 8.0, "GPU": 8.0} for name in ("hangs", "crashes", "healthy")}
    health.note_working(["crashes", "healthy"])
    health.note_failure("run", ["crashes"])
    health.note_last_attempt("run")
    assert list(health.choose_nodes("run", Resources(workers=8, cpus=1, gpu=1.0), nodes)) == ["healthy"]


def test_a_one_node_job_of_an_array_leaves_a_node_without_nccl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLURM_ARRAY_JOB_ID", "17")
    HangingCluster((1, 8), [0], tmp_path, monkeypatch).run()
    assert (tmp_path / "requeue").read_text(), "the job script then keeps the array off this node"


@pytest.mark.parametrize(
    ("shape", "faulty", "is_tested"),
    [
        pytest.param((8, 8), range(4), False, id="one node per run"),
        pytest.param((16, 4), range(8), False, id="the first half"),
        pytest.param((16, 4), range(0, 16, 2), True, id="one node of each run"),
        pytest.param((8, 4), (0, 2, 5, 7), True, id="scattered"),
        pytest.param((4, 4), (0, 3), True, id="one healthy pair"),
        pytest.param((7, 2), (2, 4, 5), True, id="four nodes per run"),
    ],
)
def test_all_runs_finish_although_half_of_the_nodes_hang_before_the_others_take_a_step(
    shape: tuple[int, int], faulty: Collection[int], is_tested: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = HangingCluster(shape, faulty, tmp_path, monkeypatch)
    cluster.run(compiling_rounds=2)
    assert cluster.searcher.shared_fault is None
    assert list(cluster.queue.ended.values()) == ["done"] * 48
    assert bool(cluster.tests) == is_tested


@pytest.mark.parametrize("count", range(3, 17))
def test_a_healthy_pair_is_tested_whichever_half_of_the_nodes_is_faulty(count: int) -> None:
    gpus = {f"n{number}": 4 for number in range(count)}
    groupings = list(nccl_check.list_groupings(gpus, workers=8))
    for groups in groupings:
        ranks = [rank for group in groups for rank in group]
        assert len(ranks) == len(set(ranks)), "a process can be in only one group at a time"
    pairs = [set(dict(group)) for groups in groupings for group in groups]
    assert set().union(*pairs) == gpus.keys()
    for faulty in combinations(gpus, count // 2):
        assert any(pair.isdisjoint(faulty) for pair in pairs)


def test_a_run_that_fits_on_one_node_is_tested_there_and_across_the_smaller_nodes() -> None:
    within, across = nccl_check.list_groupings({"large": 4, "small": 1}, workers=2)
    assert within == [[("large", 0), ("large", 1)], [("large", 2), ("large", 3)]]
    assert [set(dict(group)) for group in across] == [{"large", "small"}]
