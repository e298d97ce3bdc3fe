"""Check the speeds measured on finished runs, and that plans based on these speeds predict the times of these runs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.config.expand import expand_table
from harness.config.expanded_table import ExpandedTable
from harness.core.from_dict import from_dict
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.launch.cost_model import MachineSpeeds, Speed, estimate_cost, read_network_costs
from harness.launch.machines import Machine, find_machine
from harness.launch.plan import make_plan
from harness.launch.throughput import device_seconds, measured_speeds
from harness.specs.costs import WorkloadShape
from harness.specs.linear import LinearSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key, to_json_value
from harness.tracking.record import Record
from harness.tracking.runs_folder import REHEARSAL_FOLDER, RunsFolder
from harness.tracking.spec_file import write_spec

Writing = Callable[..., Record]
ON_A100: dict[str, Any] = {"environment": {"device": "NVIDIA A100-SXM4-80GB", "threads": 12, "world": 8}}


@pytest.fixture
def a100() -> Machine:
    """Return the machine that is named in the records of this test."""
    return find_machine("a100", "here")


def test_speed_is_all_operations_divided_by_all_device_time(
    runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine
) -> None:
    """Check that the speed of similar runs is their total number of operations divided by their total device time."""
    first, second, _ = two_cells.replicates
    flops = [replicate.encoder.workload(read_network_costs(), {}).flops for replicate in (first, second)]
    write(first.encoder, "done", cost={"wall_s": 1.0, "worker_s": 8.0}, **ON_A100)
    write(second.encoder, "done", cost={"wall_s": 3.0, "worker_s": 24.0}, **ON_A100)
    found = measured_speeds(runs, a100)
    assert list(found) == [WorkloadShape("pretrain", "resnet_tiny_x1", 16)]
    assert found["pretrain", "resnet_tiny_x1", 16, "float32"].runs == 2
    assert found["pretrain", "resnet_tiny_x1", 16, "float32"].tflops == pytest.approx(sum(flops) / 32 / 1e12, rel=1e-12)
    write_spec(runs, first.encoder)
    write(first.evaluation, "done", cost={"worker_s": 2.0}, **ON_A100)
    one = measured_speeds(runs, a100)["linear", "resnet_tiny_x1", 16, "float32"]
    assert one.tflops == pytest.approx(
        first.evaluation.workload(read_network_costs(), two_cells.encoders()).flops / 2 / 1e12, rel=1e-12
    )


def test_the_time_for_compiling_is_not_extrapolated(
    runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine
) -> None:
    """Check that a short pretraining, which mostly compiled code, does not make longer ones look expensive."""
    subject = two_cells.replicates[0].encoder
    assert isinstance(subject, PretrainSpec)
    write(subject, "done", cost={"wall_s": 22.0, "worker_s": 22.0, "first_update_s": 20.0}, **ON_A100)
    assert estimate_cost(subject, {}, MachineSpeeds(a100, measured_speeds(runs, a100))).device_hours == pytest.approx(
        2 / 3600
    )


def test_other_seeds_are_planned_at_the_measured_time(
    runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine
) -> None:
    """Check that if a run took 2 hours, the plan expects 2 hours for the same run with another seed."""
    subject = two_cells.replicates[0].encoder
    assert isinstance(subject, PretrainSpec)
    write(subject, "done", cost={"worker_s": 7200.0}, **ON_A100)
    scale = MachineSpeeds(a100, measured_speeds(runs, a100))
    assert estimate_cost(replace(subject, seed=1), {}, scale).device_hours == pytest.approx(2, rel=1e-12)
    assert make_plan([two_cells], runs, scale).runs[0].cost.device_hours == pytest.approx(2, rel=1e-12)


@pytest.mark.parametrize("state", ["running", "failed", "diverged", "retired"])
def test_only_completed_runs_count(
    runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine, state: str
) -> None:
    """Check that runs that ended early do not affect the speed, because they did not perform all their operations."""
    write(two_cells.replicates[0].encoder, state, cost={"worker_s": 8.0}, **ON_A100)
    assert measured_speeds(runs, a100) == {}


def test_records_that_do_not_count(runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine) -> None:
    """Check that speeds ignore records that are damaged, from other GPUs, or without a known time, cost or encoder."""
    first, second, third = two_cells.replicates
    subject = first.encoder
    assert isinstance(subject, PretrainSpec)
    write(subject, "done", cost={"worker_s": 8.0}, environment={"device": "NVIDIA H200"})
    write(second.encoder, "done", cost={}, **ON_A100)
    odd = replace(subject, model=replace(subject.model, encoder="removed"))
    write(odd, "done", cost={"worker_s": 8.0}, **ON_A100)
    write(third.evaluation, "done", cost={"worker_s": 8.0}, **ON_A100)
    damaged = runs.attempt_folder("0" * 16) / "record.json"
    damaged.parent.mkdir()
    damaged.write_text("{")
    assert measured_speeds(runs, a100) == {}
    assert set(measured_speeds(runs, find_machine("h200", "here"))) == {WorkloadShape("pretrain", "resnet_tiny_x1", 16)}


def test_device_time_on_cpus_and_gpus(write: Writing, two_cells: ExpandedTable) -> None:
    """Check that device time is counted in core-seconds on a CPU and in GPU-seconds on a GPU."""
    spent: dict[str, Any] = {"cost": {"worker_s": 8.0}}
    cpu = write(two_cells.replicates[0].encoder, "done", environment={"device": "cpu", "threads": 3}, **spent)
    gpu = write(two_cells.replicates[0].encoder, "done", **ON_A100, **spent)
    assert device_seconds(cpu, find_machine("cpu", "here")) == 24
    assert device_seconds(gpu, find_machine("a100", "here")) == 8
    assert device_seconds(gpu, find_machine("cpu", "here")) == 0


def test_the_time_of_a_shared_pass_counts_in_full(write: Writing, two_cells: ExpandedTable, a100: Machine) -> None:
    """Check that if evaluations are trained together, the whole training time counts for each of them.

    An evaluation that is trained alone takes about as long.
    """
    spent = {"worker_s": 4.0, "companions_worker_s": 8.0}
    assert device_seconds(write(two_cells.replicates[0].evaluation, "done", cost=spent, **ON_A100), a100) == 12


@settings(max_examples=20, deadline=None)
@given(seconds=st.lists(st.floats(0.1, 1e6), min_size=1, max_size=6))
def test_planned_hours_of_measured_runs_add_up(
    tmp_path_factory: pytest.TempPathFactory, tiny: tuple[PretrainSpec, LinearSpec], seconds: list[float]
) -> None:
    """Check that the planned hours of measured runs add up to the hours they really took."""
    runs, machine = RunsFolder(tmp_path_factory.mktemp("runs")), find_machine("a100", "here")
    specs = [replace(tiny[0], seed=seed) for seed in range(len(seconds))]
    for spec, one in zip(specs, seconds, strict=True):
        facts = {"key": run_key(spec), "kind": "pretrain", "state": "done", "spec": to_json_value(spec), "commit": ""}
        runs.write(from_dict(Record, {**facts, "started_unix_s": 0.0, "cost": {"worker_s": one}, **ON_A100}))
    scale = MachineSpeeds(machine, measured_speeds(runs, machine))
    planned = sum(estimate_cost(spec, {}, scale).device_hours for spec in specs)
    assert planned == pytest.approx(sum(seconds) / 3600, rel=1e-9)


def test_executed_runs_are_planned_at_the_time_they_took(
    runs: RunsFolder, place: RunContext, tiny: tuple[PretrainSpec, LinearSpec]
) -> None:
    """Check that the plan reads the records of executed runs: it predicts the time that these runs took."""
    subject, evaluation = tiny
    took = {}
    for spec in (subject, evaluation):
        spent = execute_run(write_spec(runs, spec), place).cost
        took[spec.kind] = spent["worker_s"] - (spent["first_update_s"] if spec.is_pretraining else 0)
    cpu = find_machine("cpu", "here")
    scale = MachineSpeeds(cpu, measured_speeds(runs, cpu))
    subjects = {evaluation.subject: subject}
    for spec in (subject, evaluation):
        assert scale.speed(estimate_cost(spec, subjects, scale).shape).runs == 1
        assert estimate_cost(spec, subjects, scale).device_hours == pytest.approx(took[spec.kind] / 3600, rel=1e-9)


def test_runs_that_share_a_gpu_share_its_time(write: Writing, two_cells: ExpandedTable, a100: Machine) -> None:
    """Check that four runs that share a GPU for an hour count as one GPU-hour."""
    environment = ON_A100["environment"] | {"world": 1, "gpu_share": 0.25}
    record = write(two_cells.replicates[0].encoder, "done", cost={"worker_s": 3600.0}, environment=environment)
    assert device_seconds(record, a100) == 900


def test_all_rehearsed_runs_of_a_form_count(
    runs: RunsFolder, write: Writing, two_cells: ExpandedTable, a100: Machine
) -> None:
    """Check that speeds measured in a rehearsal are averaged over all runs of the same kind, encoder and image size."""
    subjects = [replicate.encoder for replicate in two_cells.replicates[:2]]
    rehearsal = RunsFolder(runs.path.parent / REHEARSAL_FOLDER / "runs")
    for spec, seconds in zip(subjects, (1.0, 3.0), strict=True):
        write_spec(rehearsal, spec)
        rehearsal.write(write(spec, "done", cost={"update_s": seconds}, **ON_A100))
    (speed,) = measured_speeds(runs, a100).values()
    flops = sum(
        spec.workload(read_network_costs(), {}).flops / spec.updates
        for spec in subjects
        if isinstance(spec, PretrainSpec)
    )
    assert speed == Speed(pytest.approx(flops / (1.0 + 3.0) / 8 / 1e12, rel=1e-12), 2)


def test_a_rehearsed_logistic_regression_has_no_speed(runs: RunsFolder, write: Writing, a100: Machine) -> None:
    """Check that a plan works after the rehearsal of a logistic regression, which has no updates to measure."""
    replicate = expand_table("3", "laptop", 1, "linear_byol_pets").replicates[0]
    rehearsal = RunsFolder(runs.path.parent / REHEARSAL_FOLDER / "runs")
    for spec in (replicate.encoder, replicate.evaluation):
        write_spec(rehearsal, spec)
    rehearsal.write(write(replicate.evaluation, "done", cost={"update_s": 1.0}, **ON_A100))
    assert measured_speeds(runs, a100) == {}
