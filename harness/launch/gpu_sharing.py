"""Decide which runs are small enough to share a GPU, and what this saves."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from harness.launch.cost_model import peak_gpu_bytes, read_network_costs
from harness.launch.plan import Plan, PlannedRun
from harness.specs.base import INFERENCE_BATCH

# An A100 executes an update with SMALL_UPDATE_FLOPS operations in about 50 ms, and is idle for much of this time.
# The activations of a smaller update take at most 4 GB, a quarter of the memory of the smallest GPU in use.
SMALL_UPDATE_FLOPS = 1e12
# A run that only computes features counts as small if a forward pass has fewer than SMALL_PASS_FLOPS operations.
# Runs that only compute features need almost no GPU memory, and spend most of their time on reading images and
# fitting classifiers.
SMALL_PASS_FLOPS = 3e12
GPU_SHARES = (0.25, 0.5, 1.0)  # fractions of a GPU; a small run gets the smallest one with enough memory


def is_small_run(run: PlannedRun, runs_by_key: Mapping[str, PlannedRun]) -> bool:
    """Return whether each update or forward pass of a run is so small that the run can share its GPU with others."""
    if run.spec.retrain_candidates:
        return all(is_small_run(runs_by_key[key], runs_by_key) for key in run.spec.retrain_candidates)
    if not run.spec.updates:
        _, forward = read_network_costs().encoder_cost(run.cost.shape)
        return INFERENCE_BATCH * 2.0 * forward < SMALL_PASS_FLOPS
    return run.cost.flops / run.spec.updates < SMALL_UPDATE_FLOPS


def choose_gpu_share(plan: Plan, run: PlannedRun, memory_gb: float | None) -> float:
    """Return the fraction of a GPU that a small run gets: the smallest in GPU_SHARES with enough memory for the run.

    If the GPU's memory is unknown, return the smallest fraction.
    """
    if memory_gb is None:
        return GPU_SHARES[0]
    needed_gb = peak_gpu_bytes(run.spec, plan.specs, workers=1) / 1e9
    return next((share for share in GPU_SHARES if needed_gb <= share * memory_gb), GPU_SHARES[-1])


def with_gpu_sharing(plan: Plan, requested: float | None) -> Plan:
    """Return the plan with costs that account for shared GPUs; `requested` is the fraction that the user has set.

    While a run waits for its host, it pays only for its fraction of the GPU. So sharing saves idle time, but never the
    time of operations or of decoding images. Measured speeds already include sharing.
    """
    memory_gb, runs_by_key = plan.speeds.machine.memory_gb, {run.key: run for run in plan.runs}
    if memory_gb is None:
        return plan

    def reprice(run: PlannedRun) -> PlannedRun:
        busy_hours, host_hours = max(run.cost.compute_hours, run.cost.loader_hours), run.cost.host_hours
        if busy_hours >= host_hours or plan.speeds.speed(run.cost.shape).runs:
            return run
        share = requested or (choose_gpu_share(plan, run, memory_gb) if is_small_run(run, runs_by_key) else 1.0)
        device_hours = max(busy_hours, share * host_hours)
        return replace(run, cost=replace(run.cost, device_hours=device_hours, saved_hours=host_hours - device_hours))

    return replace(plan, runs=tuple(map(reprice, plan.runs)))
