"""Check the predicted wall time of a sweep against the real scheduler and against the bounds of list scheduling."""

from __future__ import annotations

import heapq
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expand import expand_table
from harness.core.errors import ConfigError
from harness.launch.cost_model import MachineSpeeds, RunCost
from harness.launch.machines import find_machine
from harness.launch.plan import Plan, PlannedRun
from harness.launch.wall_time import SYNC_OVERHEAD_IMAGES, GpuAllocation, wall_hours
from harness.specs.costs import WorkloadShape
from harness.specs.linear import LinearSpec
from harness.tracking.runs_folder import RunsFolder

pytest.importorskip("ray.tune")
from harness.launch.gpus import Resources
from harness.launch.retries import RetryCounter
from harness.launch.scheduler import Scheduler

MEMBER = expand_table("5b", "imagenet", seeds=1, cell="byol").replicates[0]

CHOICE = expand_table("8", "imagenet", seeds=1, cell="byol").replicates[0].evaluation


def pretraining(key: str, hours: float) -> PlannedRun:
    """Return a run without dependencies."""
    cost = RunCost(WorkloadShape("pretrain", "resnet50_x1", 224), 0.0, hours, 0)
    return PlannedRun(key, MEMBER.encoder, "missing", (), 0, cost)


def evaluation(key: str, subject: str, hours: float) -> PlannedRun:
    """Return an evaluation of `subject` that cannot be trained together with other evaluations."""
    spec: LinearSpec = replace(MEMBER.evaluation, subject=subject, seed=int.from_bytes(key.encode()))
    return PlannedRun(key, spec, "missing", (), 0, RunCost(WorkloadShape("linear", "resnet50_x1", 224), 0.0, hours, 0))


def choice(key: str, candidates: tuple[str, ...], hours: float) -> PlannedRun:
    """Return a run that selects the best of `candidates`, and therefore starts after them."""
    spec = replace(CHOICE, candidates=candidates)
    return PlannedRun(key, spec, "missing", (), 0, RunCost(WorkloadShape("choice", "resnet50_x1", 224), 0.0, hours, 0))


@st.composite
def run_graphs(draw: st.DrawFn) -> list[PlannedRun]:
    """Draw random runs of every kind that take whole hours, so that many of them end at the same time."""
    first = [pretraining(f"p{number}", draw(st.integers(1, 6))) for number in range(draw(st.integers(0, 5)))]
    subjects = st.sampled_from([*(run.key for run in first), "finished"])
    last = [
        evaluation(f"e{number}", draw(subjects), draw(st.integers(1, 6))) for number in range(draw(st.integers(0, 6)))
    ]
    tried = st.lists(st.sampled_from([*(run.key for run in last), "finished"]), min_size=1, max_size=4, unique=True)
    choices = [
        choice(f"c{number}", tuple(draw(tried)), draw(st.integers(0, 3))) for number in range(draw(st.integers(0, 3)))
    ]
    return [*first, *last, *choices]


def driven(todo: list[PlannedRun], places: int) -> float:
    """Return the time at which the last run ends if the real scheduler assigns a run whenever a slot is free."""
    plan = Plan("imagenet", tuple(todo), {}, 0, MachineSpeeds(find_machine("h100", "here")))
    demands = {run.key: Resources(workers=1, cpus=1, gpu=0.0) for run in todo}
    nodes, attempts = {"node": {"CPU": float(places)}}, RetryCounter(RunsFolder(Path()))
    frontier = Scheduler(
        plan.missing, {"finished"}, lambda run: run.status, demands, lambda: nodes, attempts, pytest.fail
    )
    numbers = {run.key: number for number, run in enumerate(todo)}
    going: list[tuple[float, int, str]] = []
    clock, trials = 0.0, 0
    while True:
        while isinstance(answer := frontier.suggest(str(trials)), dict):
            number = numbers[answer["key"]]
            heapq.heappush(going, (clock + todo[number].cost.device_hours, number, str(trials)))
            trials += 1
        if not going:
            assert not frontier.skipped
            assert trials == len(todo)
            return clock
        clock, _, trial = heapq.heappop(going)
        frontier.on_trial_complete(trial, {"state": "done"})


@given(todo=run_graphs(), places=st.integers(1, 4))
def test_the_prediction_uses_the_scheduler_of_a_sweep(todo: list[PlannedRun], places: int) -> None:
    """Check that the predicted hours equal those of a simulation with the sweep's own scheduler."""
    assert wall_hours(todo, GpuAllocation(places)) == driven(todo, places)


@given(todo=run_graphs(), places=st.integers(1, 4), per_run=st.integers(1, 3), rest=st.integers(0, 2))
def test_bounds_of_list_scheduling(todo: list[PlannedRun], places: int, per_run: int, rest: int) -> None:
    """Check the predicted time against lower bounds (longest chain, work per slot) and Graham's upper bound."""
    cluster = GpuAllocation(places * per_run + min(rest, per_run - 1), per_run)
    hours = {run.key: cluster.run_hours(run) for run in todo}
    chains: dict[str, float] = {}
    for run in todo:  # each run comes after the runs that it depends on
        chains[run.key] = hours[run.key] + max((chains.get(key, 0.0) for key in run.spec.needs), default=0.0)
    chain = max(chains.values(), default=0.0)
    work = sum(hours.values()) / places
    wall = wall_hours(todo, cluster)
    assert max(chain, work) <= wall + 1e-9
    assert wall <= work + (1 - 1 / places) * chain + 1e-9


def test_evaluations_wait_for_their_pretraining() -> None:
    """Check that a second device stays idle until the only pretraining has ended."""
    todo = [pretraining("p", 10.0), evaluation("a", "p", 2.0), evaluation("b", "p", 3.0)]
    assert wall_hours(todo, GpuAllocation(2)) == 13
    assert wall_hours(todo, GpuAllocation(1)) == 15
    pretraining_exchanges, evaluation_exchanges = 1 + SYNC_OVERHEAD_IMAGES / 512, 1 + SYNC_OVERHEAD_IMAGES / 128
    assert wall_hours(todo, GpuAllocation(16, 8)) == 10 / 8 * pretraining_exchanges + 3 / 8 * evaluation_exchanges
    assert wall_hours([], GpuAllocation(2)) == 0


def test_a_choice_waits_for_all_its_candidates() -> None:
    """Check that the best candidate is selected as soon as the last unfinished candidate has ended."""
    todo = [evaluation("a", "finished", 2.0), evaluation("b", "finished", 5.0), choice("c", ("a", "b", "old"), 1.0)]
    assert wall_hours(todo, GpuAllocation(2)) == 6
    assert wall_hours(todo, GpuAllocation(1)) == 8


def test_a_run_gets_all_its_devices_at_once() -> None:
    """Check that a run starts only when all its devices are free, and that too few devices for a run are refused."""
    todo = [pretraining(key, 4.0) for key in "abc"]
    assert wall_hours(todo, GpuAllocation(11, 4)) == 2 * wall_hours(todo[:1], GpuAllocation(4, 4))
    alone = [wall_hours(todo[:1], GpuAllocation(devices, devices)) for devices in (2, 11, 2)]
    assert wall_hours(todo, GpuAllocation(11, 2, workers={"b": 11})) == sum(alone), (
        "b needs all GPUs, so a, b and c run one after another"
    )
    with pytest.raises(ConfigError, match=r"--gpus 3: each run uses 4, set by HARNESS_WORKERS"):
        GpuAllocation(3, 4)
