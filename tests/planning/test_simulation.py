"""Check the predicted wall time and disk space against the real scheduler, known bounds, and lists of files."""

import heapq
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.config.expansion.expand import expand_table
from harness.core.errors import ConfigError
from harness.evaluation.linear.spec import LinearSpec
from harness.launch.queue import RunQueue
from harness.planning.cost import MachineSpeeds, RunCost
from harness.planning.gpus import ClusterGpus, Resources, predict_resources
from harness.planning.machines import find_machine
from harness.planning.plan import Plan, PlannedRun, make_plan
from harness.planning.simulation import SYNC_OVERHEAD_IMAGES, kept_disk_bytes, predict_run_hours, simulate_schedule
from harness.planning.site import Site
from harness.specs.costs import WorkloadShape
from harness.tracking.records import RunsFolder
from tests.support.messages import raises_naming
from tests.support.tiers import soak_except

MEMBER = expand_table("5b", "imagenet", seeds=1, cell_id="byol").cell_seeds[0]

CHOICE = expand_table("8", "imagenet", seeds=1, cell_id="byol").cell_seeds[0].evaluation


def pretraining(key: str, hours: float) -> PlannedRun:
    """Return a run without dependencies."""
    cost = RunCost(WorkloadShape("pretrain", "resnet50_x1", 224), 0.0, hours, 0)
    return PlannedRun(key, MEMBER.encoder, "missing", (), 0, cost=cost)


def evaluation(key: str, subject: str, hours: float) -> PlannedRun:
    """Return an evaluation of `subject` that cannot be trained together with other evaluations."""
    spec: LinearSpec = replace(MEMBER.evaluation, subject=subject, seed=int.from_bytes(key.encode()))
    return replace(pretraining(key, hours), spec=spec)


def choice(key: str, candidates: tuple[str, ...], hours: float) -> PlannedRun:
    """Return a run that selects the best of `candidates`, and therefore starts after them."""
    return replace(pretraining(key, hours), spec=replace(CHOICE, candidates=candidates))


def on_gpus(workers: int) -> Resources:
    return Resources(workers=workers, cpus=1, gpu=1.0)


def wall_hours(todo: list[PlannedRun], gpus: int, per_run: int = 1) -> float:
    return simulate_schedule(todo, gpus, {run.key: on_gpus(per_run) for run in todo}).wall_hours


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
    """Return the time at which the last run ends if the real queue hands out a run whenever a slot is free."""
    plan = Plan(tuple(todo), MachineSpeeds(find_machine("h100", "here")))
    queue = RunQueue(plan, RunsFolder(Path("no runs")))
    going: list[tuple[float, int]] = []
    clock = 0.0
    while queue.left:
        for run in queue.list_ready():
            if len(going) < places and queue.take(run):
                heapq.heappush(going, (clock + run.cost.device_hours, todo.index(run)))
        clock, number = heapq.heappop(going)
        queue.end(todo[number], "done")
    return clock


@given(todo=run_graphs(), places=st.integers(1, 4))
def test_the_prediction_follows_the_order_of_a_command(todo: list[PlannedRun], places: int) -> None:
    assert wall_hours(todo, places) == driven(todo, places)


@given(todo=run_graphs(), places=st.integers(1, 4), per_run=st.integers(1, 3), rest=st.integers(0, 2))
def test_bounds_of_list_scheduling(todo: list[PlannedRun], places: int, per_run: int, rest: int) -> None:
    """Check the predicted time against lower bounds (longest chain, work per slot) and Graham's upper bound."""
    hours = {run.key: predict_run_hours(run, on_gpus(per_run)) for run in todo}
    chains: dict[str, float] = {}
    for run in todo:  # each run comes after the runs that it depends on
        chains[run.key] = hours[run.key] + max((chains.get(key, 0.0) for key in run.spec.needs), default=0.0)
    chain = max(chains.values(), default=0.0)
    work = sum(hours.values()) / places
    wall = wall_hours(todo, places * per_run + min(rest, per_run - 1), per_run)
    assert max(chain, work) <= wall + 1e-9
    assert wall <= work + (1 - 1 / places) * chain + 1e-9


def test_evaluations_wait_for_their_pretraining() -> None:
    todo = [pretraining("p", 10.0), evaluation("a", "p", 2.0), evaluation("b", "p", 3.0)]
    assert wall_hours(todo, 2) == 13
    assert wall_hours(todo, 1) == 15
    pretraining_exchanges = 1 + SYNC_OVERHEAD_IMAGES / 512
    evaluation_exchanges = 1 + SYNC_OVERHEAD_IMAGES / 128
    assert wall_hours(todo, 16, 8) == 10 / 8 * pretraining_exchanges + 3 / 8 * evaluation_exchanges
    assert wall_hours([], 2) == 0


def test_a_choice_waits_for_all_its_candidates() -> None:
    todo = [evaluation("a", "finished", 2.0), evaluation("b", "finished", 5.0), choice("c", ("a", "b", "old"), 1.0)]
    assert wall_hours(todo, 2) == 6
    assert wall_hours(todo, 1) == 8


def test_a_run_gets_all_its_devices_at_once() -> None:
    todo = [pretraining(key, 4.0) for key in "abc"]
    assert wall_hours(todo, 11, 4) == 2 * wall_hours(todo[:1], 4, 4)
    alone = [wall_hours(todo[:1], devices, devices) for devices in (2, 11, 2)]
    mixed = simulate_schedule(todo, 11, {"a": on_gpus(2), "b": on_gpus(11), "c": on_gpus(2)})
    assert mixed.wall_hours == sum(alone), "b needs all GPUs, and c does not overtake it"
    with raises_naming(ConfigError, "--gpus", 3, 4, "HARNESS_DEVICES"):
        wall_hours(todo, 3, 4)


@pytest.mark.parametrize(
    ("table", "gpus", "first", "total"), [("5b", 8, 51.8, 155.5), ("5b", 64, 7.3, 20.3), ("16", 8, 98.9, 296.6)]
)
def test_a_first_whole_table_comes_after_about_a_third_of_the_time(
    tmp_path: Path, table: str, gpus: int, first: float, total: float
) -> None:
    site = Site(home=tmp_path, data=tmp_path, tracking_uri="")
    plan = make_plan([expand_table(table, "imagenet")], site.store, MachineSpeeds(find_machine("h100", "here")))
    resources = predict_resources(plan, site, ClusterGpus(gpus, 80))
    schedule = simulate_schedule(plan.runs, gpus, resources)
    assert (schedule.first_table_hours, schedule.wall_hours) == pytest.approx((first, total), abs=0.05)
    for seed in (0, 1):
        one_seed = [run for run in plan.runs if run.seed == seed]
        assert simulate_schedule(one_seed, gpus, resources).first_table_hours is None


def on_disk(todo: Sequence[PlannedRun], times: dict[str, tuple[float, float]], now: float) -> int:
    """Return the size of all files that exist at a time, found by looking at every file of every run."""
    size = 0
    for run in todo:
        start, end = times[run.key]
        size += run.cost.temporary_bytes * (start <= now < end)
        needed = run.key if run.kind == "finetune" else None
        last = max((times[other.key][1] for other in todo if needed in other.spec.needs), default=math.inf)
        size += run.cost.kept_bytes * (start <= now < last)
    return size


@pytest.mark.parametrize("gpus", soak_except([1, 7, 64], 7))
def test_the_largest_disk_space(plan_tables: Callable[..., Plan], gpus: int) -> None:
    todo = plan_tables(
        expand_table("2a", "imagenet"),
        expand_table("4a", "imagenet"),
        expand_table("3", "imagenet", cell_id="linear_byol_pets"),
    ).missing
    schedule = simulate_schedule(todo, gpus)
    times = {key: (start, schedule.ends[key]) for key, start in schedule.starts.items()}
    peak = max(on_disk(todo, times, start) for start, _ in times.values())
    assert schedule.peak_disk_bytes == peak
    assert kept_disk_bytes(todo) == on_disk(todo, times, max(end for _, end in times.values())) < peak


def test_few_networks_wait_for_a_choice(plan_tables: Callable[..., Plan]) -> None:
    todo = plan_tables(expand_table("2b", "imagenet")).missing
    assert len({run.key for run in todo if run.kind == "choice"}) > 1
    networks = [run.cost.kept_bytes for run in todo if run.spec.is_candidate]
    assert simulate_schedule(todo).peak_disk_bytes - kept_disk_bytes(todo) < sum(networks) / 2
    assert simulate_schedule([]).peak_disk_bytes == kept_disk_bytes([]) == 0
