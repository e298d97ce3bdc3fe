"""Compute the workers, CPUs and GPUs that each run needs."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from harness.launch.gpu_sharing import choose_gpu_share, is_small_run
from harness.launch.gpus import ClusterGpus
from harness.launch.plan import Plan
from harness.launch.site import Site
from harness.launch.workers import choose_worker_counts, find_activation_checkpointing_runs


@dataclass(frozen=True, kw_only=True)
class ResourceDemand:
    """The resources that a run needs. `gpu` is the fraction of a GPU for each worker.

    `gpu` is 0 if the cluster has no GPUs.

    recomputes: whether the run needs activation checkpointing to fit into GPU memory.
    """

    workers: int
    cpus: int
    gpu: float
    recomputes: bool = False


def resource_demands(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, ResourceDemand]:
    """Map the key of each missing run to the resources that this run needs on a cluster with these GPUs.

    Small runs with one worker get a fraction of a GPU and of its CPU threads; in all other runs, every worker gets a
    whole GPU. If there are enough GPUs for all runs, small runs get a whole GPU too. If the site sets `gpu_share`,
    every run with one worker gets this fraction of a GPU.

    Raises ConfigError if runs cannot use these GPUs; see `choose_worker_counts`.
    """
    if gpus.memory_gb is None:  # no node reported the memory of its GPUs
        gpus = replace(gpus, memory_gb=plan.speeds.machine.memory_gb)
    runs_by_key, threads = {run.key: run for run in plan.runs}, site.threads or gpus.cores_per_gpu
    crowded = len(plan.missing) > gpus.count
    demands, spare = {}, {} if gpus.count or site.threads else _share_spare_cores(plan, site, gpus.cores)
    worker_counts = choose_worker_counts(plan, plan.missing, gpus, site.workers)
    recomputing = find_activation_checkpointing_runs(plan, worker_counts, gpus.memory_gb) if gpus.count else ()
    for key, workers in worker_counts.items():
        if workers > 1 or not gpus.count:
            gpu = 1.0 if gpus.count else 0.0
            cpus = spare.get(key, threads) if workers == 1 else threads
            demands[key] = ResourceDemand(workers=workers, cpus=cpus, gpu=gpu, recomputes=key in recomputing)
        else:
            small = crowded and is_small_run(runs_by_key[key], runs_by_key)
            share = site.gpu_share or (choose_gpu_share(plan, runs_by_key[key], gpus.memory_gb) if small else 1.0)
            cpus = max(1, int(threads * share))
            demands[key] = ResourceDemand(workers=1, cpus=cpus, gpu=share, recomputes=key in recomputing)
    return demands


def _share_spare_cores(plan: Plan, site: Site, cores: int) -> dict[str, int]:
    """Return the threads of the full-size runs on a CPU: pretrainings share the cores, and then evaluations do.

    The number of threads changes the rounding. So a run keeps that of its first attempt, and the runs of the papers'
    tables always have one. Threads that compete with other work wait for each other, so OMP_NUM_THREADS is respected.
    """
    limit = os.environ.get("OMP_NUM_THREADS", "")
    most = int(limit) if limit.isdecimal() else cores
    rivals, threads = Counter(run.spec.is_pretraining for run in plan.missing), {}
    for run in plan.list_full_size_runs():
        begun = site.runs.read(run.key)
        kept = begun.environment.get("threads") if begun and begun.environment.get("device") == "cpu" else None
        threads[run.key] = min(cores, kept or max(1, min(most, cores // rivals[run.spec.is_pretraining])))
    return threads


@dataclass(frozen=True)
class RehearsedRuns:
    """The full runs that a rehearsal tries in short versions.

    `full_run_keys` maps the key of each short run to the key of its full run.
    """

    plan: Plan
    full_run_keys: Mapping[str, str]

    def demands(self, site: Site, gpus: ClusterGpus) -> dict[str, ResourceDemand]:
        """Return the resources for each short run of a rehearsal: those that the corresponding full run will need.

        If a full run has already finished, its resources are computed as if it still had to be executed.
        """
        all_missing = replace(self.plan, runs=tuple(replace(run, status="missing") for run in self.plan.runs))
        full_demands = resource_demands(all_missing, site, gpus) | resource_demands(self.plan, site, gpus)
        return {short: full_demands[run] for short, run in self.full_run_keys.items() if run in full_demands}


def summarize_demands(demands: Collection[ResourceDemand]) -> str:
    """Describe how many runs use several GPUs or activation checkpointing, as in `runs on 8 GPUs each: 24`.

    Return an empty text if no run uses several GPUs or activation checkpointing.
    """
    runs_by_gpus = Counter(demand.workers for demand in demands if demand.gpu and demand.workers > 1)
    parts = [f"runs on {gpus} GPUs each: {runs}" for gpus, runs in runs_by_gpus.items()]
    recomputing = sum(demand.recomputes for demand in demands)
    return ", ".join(
        [*parts, *([f"runs with activation checkpointing to fit into memory: {recomputing}"] if recomputing else [])]
    )


def describe_demand(demand: ResourceDemand) -> str:
    """Describe in words which resources a run needs."""
    gpu = f" and {demand.gpu:g} GPU" if demand.gpu else ""
    needs = f"{demand.cpus:g} CPU{gpu}"
    return f"{demand.workers} workers of {needs} each" if demand.workers > 1 else f"1 worker of {needs}"
