"""Check how jobs share a plan: with real claims and searchers, and Table 5b's predicted durations in simulated time."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness import Study
from harness.config.expansion.expand import expand_table
from harness.config.expansion.table_spec import TableSpec
from harness.core import lease
from harness.core.errors import ConfigError
from harness.execution.context import RunContext
from harness.launch.driver import TrialSetup
from harness.launch.queue import RunQueue
from harness.launch.slurm import job_array
from harness.launch.slurm.job_array import Claims
from harness.launch.slurm.submit import REQUEUE_VARIABLE
from harness.planning.cost import MachineSpeeds
from harness.planning.gpus import ClusterGpus, Resources, predict_resources
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, PlannedRun, make_plan
from harness.planning.simulation import predict_run_hours, simulate_schedule
from harness.planning.site import Site
from harness.tracking.attempts import Attempt
from harness.tracking.records import RunsFolder
from tests.support.messages import mentions, raises_naming
from tests.support.written_runs import write_run

pytest.importorskip("ray.tune")
from harness.launch import worker
from harness.launch.ray_tune import compile_checks
from harness.launch.ray_tune.searcher import PlanSearcher

pytestmark = pytest.mark.usefixtures("without_placement_groups")
Joining = Callable[[Plan], RunQueue]
START_HOURS = 5 / 60  # for a job to start Ray and to plan


@pytest.fixture
def join(runs: RunsFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Joining]:
    """Return a function that makes the queue of one more job."""
    monkeypatch.setattr("harness.launch.queue.POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 0.02)
    claims: list[Claims] = []

    def make_queue(plan: Plan) -> RunQueue:
        claims.append(Claims(plan, tmp_path / "ray" / f"sweep-{len(claims)}"))
        return RunQueue(plan, runs, claims=claims[-1])

    yield make_queue
    for one in claims:
        one.close()


@pytest.fixture
def plan(plan_tables: Callable[..., Plan], two_cells: TableSpec) -> Plan:
    return plan_tables(two_cells)


@pytest.fixture
def one_node_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Play a job of an array with one node; return the file with which the job asks for another node."""
    for module in ("searcher", "compile_checks"):
        monkeypatch.setattr(f"harness.launch.ray_tune.{module}.list_nodes", lambda: {"node": {"CPU": 8.0, "GPU": 8.0}})
    for module in ("ray_tune.searcher", "ray_cluster"):
        monkeypatch.setattr(f"harness.launch.{module}.name_hosts", ", ".join)
    monkeypatch.setenv(REQUEUE_VARIABLE, str(tmp_path / "requeue"))
    monkeypatch.setenv("SLURM_ARRAY_JOB_ID", "17")
    monkeypatch.setenv("SLURM_NNODES", "1")
    return tmp_path / "requeue"


def take_ready(queue: RunQueue) -> list[PlannedRun]:
    return [run for run in queue.list_ready() if queue.take(run)]


def test_jobs_that_start_together_take_different_runs(plan: Plan, join: Joining) -> None:
    first, second = join(plan), join(plan)
    assert first.take(plan.runs[0])
    assert take_ready(second) == [run for run in plan.runs[1:] if not set(run.spec.needs) & second.left.keys()]
    assert not first.is_left_to_peers()


def test_an_idle_job_leaves_unless_a_run_comes_back(plan: Plan, join: Joining) -> None:
    busy, idle = join(plan), join(plan)
    run, *_ = take_ready(busy)
    assert (take_ready(idle), idle.is_left_to_peers()) == ([], True)
    busy.put_back(run)
    assert (idle.is_left_to_peers(), take_ready(idle)) == (False, [run])


@pytest.mark.usefixtures("outside_checkout")
@pytest.mark.parametrize(
    ("options", "leaves"),
    [
        ({"target": "5b"}, True),
        ({"target": "byol", "evaluate": ["linear", "knn"]}, True),
        ({"target": "3", "cell": "finetune_byol_*"}, False),
        ({"target": ["byol", "simclr"], "over": {"lr": "log:0.02:2"}, "trials": 2}, False),
    ],
)
def test_an_idle_job_stays_for_fine_tunings_and_final_runs(
    options: dict[str, Any], leaves: bool, join: Joining
) -> None:
    changes = {name: value for name, value in options.items() if name != "target"}
    plan = Study(options["target"], profile="imagenet", seeds=1, **changes).plan().plan
    busy, idle = join(plan), join(plan)
    take_ready(busy)
    assert (take_ready(idle), idle.is_left_to_peers()) == ([], leaves)


def test_a_job_waits_for_a_job_that_would_not_write_its_table(
    plan: Plan, plan_tables: Callable[..., Plan], join: Joining, hold_run: Callable[[str], Attempt]
) -> None:
    idle = join(plan)
    for run in take_ready(join(plan_tables(expand_table("5b", "laptop", seeds=1)))):
        hold_run(run.key)
    assert (take_ready(idle), idle.is_left_to_peers()) == ([], False)


def test_a_job_replaces_a_job_that_has_just_died(plan: Plan, join: Joining, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease.os, "utime", lambda _: None)  # no lease is renewed
    taken = take_ready(join(plan))
    requeued = join(plan)
    assert take_ready(requeued) == []
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0.1)
    assert not requeued.is_left_to_peers()
    monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0.0)
    assert take_ready(requeued) + take_ready(requeued) == taken


@pytest.mark.parametrize(("has_failed_before", "moves"), [(False, True), (True, False)])
def test_broken_probes_that_train_together_move_a_job_only_once(
    plan_tables: Callable[..., Plan], runs: RunsFolder, one_node_job: Path, has_failed_before: bool, moves: bool
) -> None:
    table = expand_table("7", "laptop", seeds=1).with_cells(["r50x1_plain", "r50x1_aug", "r50x1_reg", "r50x1_aug_reg"])
    for cell_seed in table.cell_seeds:
        write_run(runs, cell_seed.encoder)
        if has_failed_before:
            write_run(runs, cell_seed.evaluation, "failed")
    plan = plan_tables(table)
    resources = {run.key: Resources(workers=1, cpus=1, gpu=1.0) for run in plan.missing}
    setup = TrialSetup(RunContext(runs="", data="", commit=""), one_node_job.parent, {})
    searcher = PlanSearcher(RunQueue(plan, runs), resources, setup, lambda _: None)
    group_sizes = []
    while isinstance(config := searcher.suggest("trial"), dict):
        group_sizes.append(1 + len(config["run"]["companions"]))
        searcher.on_trial_result("trial", {"state": "failed", "nodes": ["node"]})
        searcher.on_trial_complete("trial", error=True)
    assert group_sizes[0] > 1
    assert one_node_job.exists() == moves


@pytest.mark.parametrize("fault", ["GPU", "compiler", "code"])
def test_a_job_moves_if_its_gpu_fails_before_the_compile_check(
    one_node_job: Path, run_context: RunContext, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The free node would otherwise end one job of the array after another."""
    is_gpu_faulty = fault == "GPU"
    monkeypatch.setattr(worker, "compiler_warning", lambda _: "no gcc" if fault == "compiler" else None)
    monkeypatch.setattr(worker, "require_gpu", Mock(side_effect=ConfigError("self-test") if is_gpu_faulty else None))
    run_context = replace(run_context, compiled_hours={"key": 25.0})
    monkeypatch.setattr(worker, "check_compilation", Mock(side_effect=ConfigError("compiler")))
    monkeypatch.setattr(worker, "find_own_node", lambda: "node")
    monkeypatch.setattr(
        compile_checks,
        "_ask_gpus_to_check",
        lambda keys, *_: {key: worker.check_compiled_code(key, run_context, "") for key in keys},
    )
    arguments = (["key"], TrialSetup(run_context, Path(), {}), {"node": {"GPU": 8.0}}, print)
    if fault == "code":
        assert mentions(compile_checks.run_compile_checks(*arguments)["key"], "node", "compiler")
    else:
        with raises_naming(ConfigError, "node", "self-test" if is_gpu_faulty else "compiler"):
            compile_checks.run_compile_checks(*arguments)
    assert one_node_job.exists() == (fault != "code")


@dataclass
class Job:
    """A job with one node of 8 GPUs, which executes one run at a time."""

    node: int
    start: float
    now: float  # the time of its next event
    queue: RunQueue | None = None
    searcher: PlanSearcher | None = None
    run: PlannedRun | None = None


class SimulatedArray:
    """Plays SLURM and Ray for jobs that start at the given hours; a requeued job gets a new node."""

    def __init__(
        self, starts: list[float], fails: Callable[[PlannedRun, int], bool], join: Joining, home: Path
    ) -> None:
        self.site = Site(home=home, data=home, tracking_uri="")
        self.plan = make_plan(
            [expand_table("5b", "imagenet")], self.site.store, MachineSpeeds(find_machine("h100", ""))
        )
        self.resources = predict_resources(self.plan, self.site, ClusterGpus(8, 80))
        self.jobs = [Job(node, start, start + START_HOURS) for node, start in enumerate(starts)]
        self.ended: list[Job] = []
        self.requeue_file = home / "requeue"
        self._fails = fails
        self._join = join

    def run(self) -> None:
        while self.jobs:
            job = min(self.jobs, key=lambda job: job.now)
            self._advance(job)

    def _advance(self, job: Job) -> None:
        if job.queue is None or job.searcher is None:
            job.queue = self._join(self.plan)
            setup = TrialSetup(RunContext(runs="", data="", commit=""), self.site.home, {})
            job.searcher = PlanSearcher(job.queue, self.resources, setup, lambda _: None)
        if job.run:
            state = "failed" if self._fails(job.run, job.node) else "done"
            write_run(self.site.store, job.run.spec, state, updates=())
            job.searcher.on_trial_result("trial", {"state": state, "nodes": ["node"] * 8})
            job.searcher.on_trial_complete("trial", error=state == "failed")
            job.run = None

        config = job.searcher.suggest("trial")
        if isinstance(config, dict):
            job.run = job.queue.left[config["run"]["key"]]
            hours = predict_run_hours(job.run, self.resources[job.run.key])
            job.now += 2 / 60 if self._fails(job.run, job.node) else hours
        elif config is None:
            job.now += 1 / 60
        else:
            self.jobs.remove(job)
            self.ended.append(job)
            if self.requeue_file.exists():
                self.requeue_file.unlink()
                self.jobs.append(Job(100 + len(self.ended), job.now, job.now + START_HOURS))

    def count_done(self) -> int:
        records = self.site.store.read_all(run.key for run in self.plan.runs)
        return sum(record.state == "done" for record in records.values())

    def compare_with_one_job(self) -> float:
        """Return the billed GPU-hours, relative to those of one job with 64 GPUs."""
        billed = math.fsum(8 * (job.now - job.start) for job in self.ended)
        return billed / (64 * (START_HOURS + simulate_schedule(self.plan.runs, 64, self.resources).wall_hours))


Simulating = Callable[..., SimulatedArray]


@pytest.fixture
def simulate(join: Joining, one_node_job: Path, monkeypatch: pytest.MonkeyPatch) -> Simulating:
    monkeypatch.setattr(job_array, "find_abandoned", lambda _: set())  # no job dies, so none waits for a renewal
    monkeypatch.setattr(lease, "HEARTBEAT_SECONDS", 5.0)

    def run(starts: list[float], fails: Callable[[PlannedRun, int], bool] = lambda *_: False) -> SimulatedArray:
        array = SimulatedArray(starts, fails, join, one_node_job.parent)
        array.run()
        return array

    return run


@pytest.mark.parametrize("starts", [[0.0] * 16, [float(hour) for hour in range(16)]], ids=["together", "one by one"])
def test_16_small_jobs_cost_at_most_5_percent_more_than_a_large_job(simulate: Simulating, starts: list[float]) -> None:
    array = simulate(starts)
    assert array.count_done() == 48
    assert array.compare_with_one_job() <= 1.05
    last = array.ended[-1].queue
    assert last is not None
    assert list(last.ended.values()) == ["done"] * 48, "the last job writes the whole table"


def test_a_job_on_a_faulty_node_moves_instead_of_failing_every_run(simulate: Simulating) -> None:
    array = simulate([0.0] * 8, lambda _, node: node == 0)
    (faulty,) = (job.queue for job in array.ended if job.node == 0)
    assert faulty is not None
    assert (len(faulty.begun), len(array.ended), array.count_done()) == (2, 9, 48)
    assert array.compare_with_one_job() <= 1.05


def test_a_broken_method_moves_no_job(simulate: Simulating) -> None:
    array = simulate([0.0] * 8, lambda run, _: run.cells[0] == "table5b:simclr")
    assert (len(array.ended), array.count_done()) == (8, 42)
