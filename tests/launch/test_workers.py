"""Check that each run gets enough GPUs for its memory, and that other numbers of GPUs would not be faster."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import product
from random import Random

import pytest

from harness.config.expand import expand_table
from harness.core.errors import ConfigError
from harness.launch.cost_model import peak_gpu_bytes
from harness.launch.gpu_sharing import is_small_run
from harness.launch.gpus import ClusterGpus
from harness.launch.plan import Plan
from harness.launch.wall_time import GpuAllocation, wall_hours
from harness.launch.workers import choose_worker_counts, find_activation_checkpointing_runs

Planner = Callable[..., Plan]


def test_table_5b_gets_eight_gpus(planned: Planner) -> None:
    """Check that Table 5b's updates of 4,096 images get eight GPUs of 80 GB, and that two are refused."""
    plan = planned(expand_table("5b", "imagenet"))
    chosen = choose_worker_counts(plan, plan.missing, ClusterGpus(8, 80))
    assert {chosen[run.key] for run in plan.missing if run.kind == "pretrain"} == {8}
    with pytest.raises(ConfigError) as refused:
        choose_worker_counts(plan, plan.missing, ClusterGpus(2, 80))
    assert str(refused.value) == (
        "pretrain table5b:byol needs 92 GB on each of 2 GPUs, but each has 80 GB; use more GPUs, or larger ones"
    )


def test_requested_workers_are_checked_against_the_memory(planned: Planner) -> None:
    """Check that HARNESS_WORKERS sets the GPUs per run, and is refused if a run would not fit into their memory."""
    plan = planned(expand_table("5b", "imagenet", seeds=1))
    assert set(choose_worker_counts(plan, plan.missing, ClusterGpus(64, 80), requested=16).values()) == {16}
    with pytest.raises(ConfigError, match="needs 181 GB on one GPU, but each has 80 GB"):
        choose_worker_counts(plan, plan.missing, ClusterGpus(64, 80), requested=1)
    assert set(choose_worker_counts(plan, plan.missing, ClusterGpus(64, None), requested=1).values()) == {1}, (
        "nobody knows their memory"
    )


@pytest.mark.variants
@pytest.mark.parametrize(
    ("table", "slack"),
    [
        ("5b", 0.0),
        ("16", 0.0),
        ("1b", 0.0),
        ("9", 0.001),
    ],  # Table 9 has too many different pretrainings to try every number of GPUs for each of them
)
@pytest.mark.parametrize("gpus", [1, 4, 8, 16, 64])
@pytest.mark.parametrize("memory_gb", [24, 40, 80, 141])
def test_the_choice_against_exhaustive_search(
    planned: Planner, table: str, slack: float, gpus: int, memory_gb: int
) -> None:
    """Check that a sweep would not end noticeably sooner if its runs had other numbers of GPUs.

    The test tries all combinations of powers of two if there are at most 1,000, and otherwise 1,000 random ones.
    """
    plan = planned(expand_table(table, "imagenet", seeds=1))
    forms = defaultdict[object, list[str]](list)
    for run in plan.missing:
        forms[run.cost.shape if run.kind == "pretrain" else run.kind].append(run.key)
    fit = [fitting(plan, keys, gpus, memory_gb) for keys in forms.values()]
    if not all(fit):
        with pytest.raises(ConfigError, match="use more GPUs, or larger ones"):
            choose_worker_counts(plan, plan.missing, ClusterGpus(gpus, memory_gb))
        return
    chosen = choose_worker_counts(plan, plan.missing, ClusterGpus(gpus, memory_gb))
    saving = find_activation_checkpointing_runs(plan, chosen, memory_gb)

    def ends(widths: Iterable[int]) -> float:
        workers = {key: width for keys, width in zip(forms.values(), widths, strict=True) for key in keys}
        return wall_hours(plan.missing, GpuAllocation(gpus, workers=workers, recomputing_runs=saving))

    drawn = Random(0)
    few = math.prod(map(len, fit)) <= 1_000
    best = min(map(ends, product(*fit) if few else ([drawn.choice(one) for one in fit] for _ in range(1_000))))
    assert (
        wall_hours(plan.missing, GpuAllocation(gpus, workers=chosen, recomputing_runs=saving))
        <= (1 + slack) * best + 1e-9
    )


def fitting(plan: Plan, keys: Sequence[str], gpus: int, memory_gb: int) -> list[int]:
    """Return all numbers of GPUs, among the powers of two, that have enough memory for each of the runs `keys`.

    If no number is enough, the runs recompute activations, which needs less memory.
    """
    powers = [2**power for power in range(gpus.bit_length())]
    for recomputes in (False, True):
        needed = {
            each: max(peak_gpu_bytes(plan.specs[key], plan.specs, each, recomputes) for key in keys) for each in powers
        }
        if fit := [each for each, most in needed.items() if most <= memory_gb * 1e9]:
            return fit
    return []


def test_a_run_stays_on_one_node_if_possible(planned: Planner) -> None:
    """Check that a run does not span nodes unless its memory requires it."""
    plan = planned(expand_table("5b", "imagenet", seeds=1))
    pretraining = next(run.key for run in plan.missing if run.kind == "pretrain")
    assert choose_worker_counts(plan, plan.missing, ClusterGpus(24, 141, per_node=6))[pretraining] == 4
    assert choose_worker_counts(plan, plan.missing, ClusterGpus(24, 80, per_node=6))[pretraining] == 8


@pytest.mark.variants
@pytest.mark.parametrize("table", ["5b", "16", "1b", "9"])
@pytest.mark.parametrize("gpus", [1, 4, 8, 16, 64])
def test_the_choice_against_equal_shares(planned: Planner, table: str, gpus: int) -> None:
    """Check that a sweep would not end sooner if all its runs had the same number of GPUs."""
    plan = planned(expand_table(table, "imagenet", seeds=1))
    specs = {**plan.encoders, **{run.key: run.spec for run in plan.runs}}
    for memory_gb in (24, 40, 80, 141):
        try:
            chosen = choose_worker_counts(plan, plan.missing, ClusterGpus(gpus, memory_gb))
        except ConfigError:
            assert any(peak_gpu_bytes(run.spec, specs, gpus, recomputes=True) > memory_gb * 1e9 for run in plan.missing)
            continue
        saving = find_activation_checkpointing_runs(plan, chosen, memory_gb)
        for run in plan.missing:
            assert peak_gpu_bytes(run.spec, specs, chosen[run.key], run.key in saving) <= memory_gb * 1e9
        ends = wall_hours(plan.missing, GpuAllocation(gpus, workers=chosen, recomputing_runs=saving))
        for each in (2**power for power in range(gpus.bit_length())):
            if all(peak_gpu_bytes(run.spec, specs, each) <= memory_gb * 1e9 for run in plan.missing):
                assert ends <= wall_hours(plan.missing, GpuAllocation(gpus, each)) + 1e-9


def test_small_runs_get_one_gpu(planned: Planner) -> None:
    """Check that small runs get one GPU, because more processes would take longer to start than the run takes."""
    plan = planned(expand_table("5b", "laptop", seeds=1))
    assert set(choose_worker_counts(plan, plan.missing, ClusterGpus(64, 80)).values()) == {1}
    assert all(is_small_run(run, {one.key: one for one in plan.runs}) for run in plan.missing)


def test_activations_are_recomputed_only_if_gpus_are_missing(planned: Callable[..., Plan]) -> None:
    """Check that activations are recomputed only if there are too few GPUs for the run's memory."""
    plan = planned(expand_table("5b", "imagenet", seeds=1, cell="byol"))
    pretraining = plan.missing[0].key
    for gpus, saves in ((8, True), (16, False)):
        workers = choose_worker_counts(plan, plan.missing, ClusterGpus(gpus, 40))
        assert workers[pretraining] == gpus
        assert find_activation_checkpointing_runs(plan, workers, 40) == ({pretraining} if saves else set())
    with pytest.raises(ConfigError, match=r"needs 2\d GB on each of 8 GPUs, but each has 16 GB"):
        choose_worker_counts(plan, plan.missing, ClusterGpus(8, 16))


def test_a_choice_that_trains_gets_no_more_gpus_than_its_batch_allows(planned: Planner) -> None:
    """Check that the best segmentation is retrained on at most 16 GPUs, because its batch has only 16 images."""
    plan = planned(expand_table("4a", "imagenet", 1))
    choices = [run for run in plan.missing if run.kind == "choice"]
    assert set(choose_worker_counts(plan, choices, ClusterGpus(64, 80)).values()) == {16}
