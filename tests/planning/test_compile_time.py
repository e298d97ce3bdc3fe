"""Check which runs of a plan pay for torch.compile, and how much."""

from dataclasses import replace
from typing import Any

import pytest

from harness import Study
from harness.planning.compile_time import CACHED_COMPILE_S, COMPILE_S, add_compile_time
from harness.planning.cost import Speed
from harness.planning.estimate import Estimate
from harness.planning.plan import Plan, make_plan

pytestmark = pytest.mark.usefixtures("own_checkout")


def plan_byol(gpu: str = "a100", **options: Any) -> Estimate:
    return Study("byol", profile="imagenette", evaluate="none", **options).plan(gpu=gpu, gpus=1)


def list_compile_s(plan: Plan) -> list[float]:
    return [3600 * run.compile_hours for run in plan.missing]


def test_the_check_is_paid_once_and_later_seeds_use_the_cache() -> None:
    estimate = plan_byol(seeds=3)
    expected_s = [COMPILE_S + COMPILE_S, CACHED_COMPILE_S, CACHED_COMPILE_S]
    assert list_compile_s(estimate.plan) == pytest.approx(expected_s)
    hours = sum(run.cost.device_hours for run in estimate.todo) + sum(expected_s) / 3600
    assert (estimate.device_hours, estimate.wall_hours) == pytest.approx((hours, hours))


def test_another_batch_size_needs_new_kernels_but_no_new_check() -> None:
    plan = plan_byol(seeds=1, grid={"batch_size": [128, 256]}).plan
    assert list_compile_s(plan) == pytest.approx([COMPILE_S + COMPILE_S, COMPILE_S])


@pytest.mark.parametrize(("switch", "expected_s"), [("0", 0), ("1", COMPILE_S)])
def test_the_switch_skips_the_check(switch: str, expected_s: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HARNESS_COMPILE", switch)
    assert list_compile_s(plan_byol(seeds=1).plan) == pytest.approx([expected_s])


def test_short_runs_and_runs_on_cpus_are_not_compiled() -> None:
    assert list_compile_s(plan_byol(seeds=1, set={"epochs": 4}).plan) == [0]
    assert list_compile_s(plan_byol("cpu", seeds=1).plan) == [0]


def test_a_resumed_run_compiles_in_full() -> None:
    (run,) = plan_byol(seeds=1).todo
    assert replace(run, fraction_left=0.0).hours_left == pytest.approx(2 * COMPILE_S / 3600)


def test_only_the_measured_time_of_an_evaluation_includes_compiling() -> None:
    study = Study("5b", cell="byol", profile="imagenet", seeds=1)
    assumed = study.plan(gpus=8).plan
    speeds = replace(assumed.speeds, measured={run.cost.shape: Speed(100.0, runs=1) for run in assumed.runs})
    measured = add_compile_time(make_plan(assumed.table_specs, study.resolved.site.store, speeds))
    assert list_compile_s(assumed) == pytest.approx([2 * COMPILE_S, 2 * COMPILE_S])
    assert list_compile_s(measured) == pytest.approx([2 * COMPILE_S, COMPILE_S])
