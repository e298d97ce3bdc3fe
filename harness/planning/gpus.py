"""Decide how many GPUs and CPU cores each run gets, and whether it is worth compiling.

A run gets the fewest GPUs on which it fits into 80 % of their memory. Activation checkpointing is used only if the run
does not fit otherwise. A run gets more GPUs only if they would be idle (`_count_busy_gpus`). The choice depends on
specs and machines, not on measurements or progress, so a requeued job makes the same choice.
"""

import hashlib
import json
import math
import os
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from harness.core.errors import ConfigError
from harness.core.files import create_json_once
from harness.core.text import pluralize
from harness.execution.compiled_runs import group_by_compiled_code
from harness.planning.cost import (
    REFERENCE_MACHINE,
    MachineSpeeds,
    estimate_cost,
    peak_gpu_bytes,
    read_network_costs,
    rescoring_gpu_bytes,
)
from harness.planning.machines import GPU_MEMORY_KEY, NO_BFLOAT16_KEY, find_machine
from harness.planning.oversized import OversizedCells
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site
from harness.specs.base import FLOAT16_REMEDY, INFERENCE_BATCH
from harness.specs.pretraining import PretrainSpec
from harness.training.batch_plan import BatchPlan, BatchPlanError

USABLE_MEMORY = 0.8  # leaves headroom for estimation errors, compilation and fragmentation
# Below this per-GPU batch size, synchronisation takes about as long as compute. Runs go lower only to fit in memory.
FEWEST_IMAGES_A_GPU = 32
# An A100 computes a smaller step or forward pass in under 50 ms, so more GPUs would be limited by host overhead.
SMALL_UPDATE_FLOPS = 1e12
SMALL_PASS_FLOPS = 3e12
# Runs that are estimated to be shorter on the reference GPU would not win back the time for compiling.
COMPILED_FROM_MINUTES = 2
MOST_GPUS = 512  # per run, when planning without a cluster
STARTED_FOLDER = "started"  # in HARNESS_HOME; lists the runs that were missing when a plan first started on N GPUs


@dataclass(frozen=True)
class ClusterGpus:
    """The GPUs of a cluster."""

    count: int
    memory_gb: float | None = None  # of the smallest GPU; None if no node reports it
    cores_per_gpu: int = 1  # on the node that has the fewest
    per_node: int = 8  # in the node that has the fewest; assumed if a plan is made without a cluster
    bfloat16: bool = True  # whether all GPUs support it
    cores: int = 1  # cores of the largest node; used only without GPUs


@dataclass(frozen=True, kw_only=True)
class Resources:
    """A run's number of workers, the CPU cores and GPU share per worker, and its GPU options."""

    workers: int
    cpus: int
    gpu: float  # 0 without GPUs; a fraction only if HARNESS_GPU_SHARE asks for it
    recomputes: bool = False  # whether the run uses activation checkpointing
    compiles: bool | None = None  # as in RunContext


def choose_resources(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, Resources]:
    """Return the resources of each missing run by key, for a command that is about to start these runs.

    The missing runs are saved in HARNESS_HOME, so that repeating the command does not give the last runs more GPUs than
    the first. Raises ConfigError if a run cannot use the GPUs.
    """
    resources = predict_resources(plan, site, gpus)
    if gpus.count > 1:
        path = _started_file(plan, site, gpus)
        path.parent.mkdir(parents=True, exist_ok=True)
        create_json_once(path, [run.key for run in plan.missing if not run.only_rescores])
    return resources


def predict_resources(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, Resources]:
    """Return the same resources as `choose_resources`, without writing anything."""
    cpus = site.threads or gpus.cores_per_gpu
    one_worker = Resources(workers=1, cpus=cpus, gpu=1.0 if gpus.count else 0.0, compiles=False)
    of_rescoring = {run.key: one_worker for run in plan.missing if run.only_rescores}
    return _predict_for_whole_runs(plan.without_rescoring(), site, gpus) | of_rescoring


def _predict_for_whole_runs(plan: Plan, site: Site, gpus: ClusterGpus) -> dict[str, Resources]:
    if not gpus.count:
        return _assign_cpus(plan, site, gpus.cores)
    if not gpus.bfloat16:
        check_no_bfloat16(plan.missing)
    memory_gb = gpus.memory_gb or plan.speeds.machine.memory_gb
    counts = _choose_worker_counts(plan, site, gpus, memory_gb)
    compiles = choose_compilation(plan, site.compiles)

    resources = {}
    for run in plan.missing:
        workers = counts[run.key]
        share = 1.0
        if workers == 1 and site.gpu_share:
            share = site.gpu_share
        cpus = max(1, int(share * (site.threads or gpus.cores_per_gpu)))
        recomputes = run.spec.is_pretraining and not _fits(plan, run, workers, memory_gb, recomputes=False)
        resources[run.key] = Resources(
            workers=workers, cpus=cpus, gpu=share, recomputes=recomputes, compiles=compiles[run.key]
        )
    return resources


def choose_compilation(plan: Plan, requested: bool | None) -> dict[str, bool | None]:
    """Return `Resources.compiles` for each missing run on a GPU, by key; `requested` is `Site.compiles`."""
    if requested is not None:
        return {run.key: requested for run in plan.missing}
    hours = _predict_reference_hours(plan.missing, plan)
    return {key: False if 60 * hours[key] < COMPILED_FROM_MINUTES else None for key in hours}


def _predict_reference_hours(runs: Sequence[PlannedRun], plan: Plan) -> dict[str, float]:
    """Return the hours of each of these runs on the reference GPU, by key."""
    reference = MachineSpeeds(find_machine(REFERENCE_MACHINE, "the reference GPU"))
    return {run.key: estimate_cost(run.spec, plan.specs, reference).device_hours for run in runs}


def list_compile_checks(plan: Plan, resources: Mapping[str, Resources]) -> dict[str, float]:
    """Return the key of one missing run per code path that must pass a check, with the GPU-hours of all its runs."""
    runs = [run for run in plan.missing if resources[run.key].gpu and resources[run.key].compiles is None]
    hours = _predict_reference_hours(runs, plan)
    return {keys[0]: sum(hours[key] for key in keys) for keys in group_by_compiled_code(hours, plan.specs)}


def describe_gpus_per_run(resources: Collection[Resources]) -> str:
    """Return a line such as `GPUs per run: 8 (24 runs), 1 (3 runs)`; empty if no run gets a GPU."""
    runs_by_count = Counter((request.workers * request.gpu, request.recomputes) for request in resources if request.gpu)
    parts = []
    for (count, recomputes), runs in sorted(runs_by_count.items(), reverse=True):
        remark = " with activation checkpointing" if recomputes else ""
        parts.append(f"{count:g} ({pluralize(runs, 'run')}{remark})")
    return f"GPUs per run: {', '.join(parts)}" if parts else ""


def describe_lack_of_memory(plan: Plan, resources: Mapping[str, Resources], memory_gb: float | None) -> str:
    """Return a warning if a run is unlikely to fit on the HARNESS_DEVICES GPUs; otherwise an empty string."""
    for run in plan.without_rescoring().missing:
        own = resources.get(run.key)
        if memory_gb and own and not _fits(plan, run, own.workers, memory_gb, own.recomputes):
            return f"{_describe_need(plan, run, own.workers, memory_gb)}; `harness smoke-test` shows whether it fits"
    return ""


def describe_resources(resources: Resources) -> str:
    """Describe the resources of a run, as in `8 workers with 12 CPU and 1 GPU each`."""
    each = f"{resources.cpus:g} CPU"
    if resources.gpu:
        each += f" and {resources.gpu:g} GPU"
    if resources.workers == 1:
        return f"1 worker with {each}"
    return f"{resources.workers} workers with {each} each"


def check_no_bfloat16(todo: Sequence[PlannedRun]) -> None:
    """Raise ConfigError if a run uses bfloat16, for GPUs that do not support it."""
    in_bfloat16 = [run for run in todo if getattr(run.spec, "precision", None) == "bfloat16"]
    if in_bfloat16:
        problem = f"a GPU does not support bfloat16, which {len(in_bfloat16)} of {len(todo)} missing runs use"
        raise ConfigError(f"{problem}; {FLOAT16_REMEDY}")


def find_fewest_gpus(plan: Plan, run: PlannedRun, memory_gb: float) -> tuple[int, float]:
    """Return the fewest GPUs with this memory on which a run fits, and how many GB it needs on each."""
    if run.only_rescores:
        return 1, rescoring_gpu_bytes(run.cost.shape) / 1e9
    gpus = ClusterGpus(MOST_GPUS, memory_gb)
    counts = _list_fitting_counts(plan, run, gpus, memory_gb)
    if not counts:
        raise _explain_lack_of_memory(plan, run, gpus, memory_gb)
    return counts[0], peak_gpu_bytes(run.spec, plan.specs, counts[0]) / 1e9


def list_runs_for_several_gpus(plan: Plan, *, recomputes: bool) -> list[PlannedRun]:
    """Return the missing runs that do not fit on one GPU, with or without activation checkpointing."""
    memory_gb = plan.speeds.machine.memory_gb
    return [run for run in plan.without_rescoring().missing if not _fits(plan, run, 1, memory_gb, recomputes)]


def find_oversized_cells(plan: Plan, gpus: ClusterGpus, memory_gb: float) -> OversizedCells:
    """Return the cells with a missing run that does not fit on a cluster, even with activation checkpointing."""
    needs: dict[str, float] = {}
    for run in plan.without_rescoring().missing:
        if _list_fitting_counts(plan, run, gpus, memory_gb):
            continue
        counts = _list_possible_counts(plan, run, MOST_GPUS)
        need = next((count for count in counts if _fits(plan, run, count, memory_gb, recomputes=True)), math.inf)
        for address in run.cells:
            needs[address] = max(need, needs.get(address, 0))
    return OversizedCells(plan, needs)


def _choose_worker_counts(plan: Plan, site: Site, gpus: ClusterGpus, memory_gb: float | None) -> dict[str, int]:
    """Return the number of GPUs of each missing run."""
    if site.devices:
        return _impose_worker_count(plan, site.devices)
    keys = {run.key for run in plan.missing} | _read_started_keys(plan, site, gpus)
    runs = [run for run in plan.runs if run.key in keys]
    fitting = {run.key: _list_fitting_counts(plan, run, gpus, memory_gb) for run in runs}
    for run in plan.missing:
        if memory_gb and not fitting[run.key]:
            raise _explain_lack_of_memory(plan, run, gpus, memory_gb)
    busy = _count_busy_gpus([run for run in runs if fitting[run.key]], fitting, gpus)

    counts = {}
    for run in plan.missing:
        images = run.spec.training_spec(plan.specs).global_batch_size or INFERENCE_BATCH
        most = min(busy[run.key], images // FEWEST_IMAGES_A_GPU)
        useful = [count for count in fitting[run.key] if count <= most]
        counts[run.key] = max(useful, default=fitting[run.key][0])
        begun = _read_begun_count(run, site)
        if begun in fitting[run.key]:  # a different GPU count would change floating-point rounding
            counts[run.key] = begun
    return counts


def _count_busy_gpus(runs: Sequence[PlannedRun], fitting: Mapping[str, list[int]], gpus: ClusterGpus) -> dict[str, int]:
    """Return how many GPUs each run can use without taking any from another run.

    GPUs can be idle for two reasons. First, there may be too few runs, so the cluster is divided evenly among the
    pretraining runs, and likewise among the evaluation runs. Second, pretraining runs and linear probes alternate in
    the plan, and a small run would block a whole node for the next large run. So both kinds get as many GPUs as the
    largest pretraining run, up to one node.
    """
    pretrainings = [run for run in runs if run.spec.is_pretraining]
    largest = max((fitting[run.key][0] for run in pretrainings), default=1)
    busy = {}
    for run in runs:
        peers = len(pretrainings) if run.spec.is_pretraining else len(runs) - len(pretrainings)
        busy[run.key] = gpus.count // peers
        if run.spec.is_pretraining or run.spec.shared_features is not None:
            busy[run.key] = max(busy[run.key], min(largest, gpus.per_node))
    return busy


def _list_fitting_counts(plan: Plan, run: PlannedRun, gpus: ClusterGpus, memory_gb: float | None) -> list[int]:
    """Return the GPU counts on which a run fits, in ascending order."""
    counts = _list_possible_counts(plan, run, gpus.count)
    for recomputes in (False, True):
        fitting = [count for count in counts if _fits(plan, run, count, memory_gb, recomputes)]
        if fitting:
            in_whole_nodes = [count for count in fitting if count <= gpus.per_node or count % gpus.per_node == 0]
            return in_whole_nodes or fitting
    return []


def _list_possible_counts(plan: Plan, run: PlannedRun, most: int) -> tuple[int, ...]:
    """Return the GPU counts, up to `most`, that a run could use if memory were unlimited."""
    if _is_small(plan, run):
        return (1,)
    spec = run.spec.training_spec(plan.specs)
    return _list_even_counts(spec.global_batch_size or INFERENCE_BATCH, spec.bn_batch_size or 1, most)


@cache
def _list_even_counts(batch_size: int, bn_batch_size: int, most: int) -> tuple[int, ...]:
    """Return the numbers of GPUs, up to `most`, among which a batch can be divided evenly."""
    counts = []
    for count in range(1, most + 1):
        try:
            BatchPlan(batch_size, bn_batch_size, count)
        except BatchPlanError:
            continue
        counts.append(count)
    return tuple(counts)


def _fits(plan: Plan, run: PlannedRun, workers: int, memory_gb: float | None, recomputes: bool) -> bool:
    if memory_gb is None:
        return True
    return peak_gpu_bytes(run.spec, plan.specs, workers, recomputes) <= USABLE_MEMORY * memory_gb * 1e9


def _describe_need(plan: Plan, run: PlannedRun, workers: int, memory_gb: float) -> str:
    needed_gb = peak_gpu_bytes(run.spec, plan.specs, workers, recomputes=True) / 1e9
    need = f"{run.kind} {run.cells[0]} needs an estimated {needed_gb:.0f} GB per GPU on {pluralize(workers, 'GPU')}"
    return f"{need}, more than {USABLE_MEMORY:.0%} of {memory_gb:g} GB"


def _explain_lack_of_memory(plan: Plan, run: PlannedRun, gpus: ClusterGpus, memory_gb: float) -> ConfigError:
    """Return the error for a run that does not fit. Its remedies cover all cells that do not fit."""
    workers = _list_possible_counts(plan, run, gpus.count)[-1]
    oversized = find_oversized_cells(plan, gpus, memory_gb)
    most = max(oversized.needs.values())
    remedies = [f"use {most} GPUs" if math.isfinite(most) else "use GPUs with more memory"]
    if oversized.leaves_work:
        remedies.append(f"leave out all cells that do not fit with {oversized.option}")
    remedies.append(f"set HARNESS_DEVICES={workers} and try it with `harness smoke-test`")
    if batch := _find_fitting_bn_batch_size(plan, run, workers, memory_gb):
        remedies.append(f"use gradient accumulation with --set schedule.bn_batch_size={batch} (this changes results)")
    return ConfigError(_describe_need(plan, run, workers, memory_gb), ", or ".join(remedies))


def _find_fitting_bn_batch_size(plan: Plan, run: PlannedRun, workers: int, memory_gb: float) -> int | None:
    """Return the largest micro-batch size with which a pretraining run fits on `workers` GPUs, or None."""
    if not isinstance(run.spec, PretrainSpec):
        return None
    images = run.spec.global_batch_size // workers
    for batch in range(images, 1, -1):
        if images % batch:
            continue
        spec = replace(run.spec, schedule=replace(run.spec.schedule, bn_batch_size=batch))
        if _fits(plan, replace(run, spec=spec), workers, memory_gb, recomputes=True):
            return batch
    return None


def _is_small(plan: Plan, run: PlannedRun) -> bool:
    """Return whether the steps or forward passes of a run are so small that it gains nothing from more workers."""
    updates = run.spec.training_spec(plan.specs).updates
    if updates:
        return run.cost.flops / updates < SMALL_UPDATE_FLOPS
    _, multiply_adds = read_network_costs().encoder_cost(run.cost.shape)
    return INFERENCE_BATCH * 2 * multiply_adds < SMALL_PASS_FLOPS


def _read_begun_count(run: PlannedRun, site: Site) -> int:
    """Return the number of GPUs on which a run was started; 0 if it has not started, or has failed."""
    if run.status not in ("running", "interrupted"):
        return 0
    record = site.store.read(run.key)
    if record is None or record.environment.get("device") == "cpu":
        return 0
    return int(record.environment.get("world", 0))


def _started_file(plan: Plan, site: Site, gpus: ClusterGpus) -> Path:
    keys = sorted(run.key for run in plan.runs)
    digest = hashlib.sha256(json.dumps(keys).encode()).hexdigest()
    return site.home / STARTED_FOLDER / f"{digest[:16]}-{gpus.count}-gpus.json"


def _read_started_keys(plan: Plan, site: Site, gpus: ClusterGpus) -> set[str]:
    """Return the runs that were missing when this plan first started on this many GPUs; empty if it never did."""
    path = _started_file(plan, site, gpus)
    try:
        return set(json.loads(path.read_bytes()))
    except FileNotFoundError:
        return set()
    except (ValueError, TypeError) as error:
        raise ConfigError(f"{path} is corrupt", "delete it") from error


def _impose_worker_count(plan: Plan, workers: int) -> dict[str, int]:
    """Give the missing runs the number of workers set by HARNESS_DEVICES, regardless of their estimated memory."""
    counts = {}
    for run in plan.missing:
        is_small_evaluation = _is_small(plan, run) and not run.spec.is_pretraining
        counts[run.key] = 1 if is_small_evaluation else workers
    return counts


def _assign_cpus(plan: Plan, site: Site, cores: int) -> dict[str, Resources]:
    """Return the resources of the missing runs on a cluster without GPUs."""
    spare_cores = {} if site.threads else _share_spare_cores(plan, site, cores)
    resources = {}
    for key, workers in _impose_worker_count(plan, site.devices or 1).items():
        cpus = site.threads or 1
        if workers == 1:
            cpus = spare_cores.get(key, cpus)
        resources[key] = Resources(workers=workers, cpus=cpus, gpu=0.0, compiles=site.compiles)
    return resources


def _share_spare_cores(plan: Plan, site: Site, cores: int) -> dict[str, int]:
    """Return the thread count of each full-size CPU run: pretraining runs share the cores, then evaluation runs do.

    The thread count affects rounding, so a run keeps the count of its first attempt, and runs of the papers' tables
    always use one thread. OMP_NUM_THREADS is respected, because oversubscribed threads stall each other.
    """
    limit = os.environ.get("OMP_NUM_THREADS", "")
    most = int(limit) if limit.isdecimal() else cores
    peers = Counter(run.spec.is_pretraining for run in plan.missing)
    threads = {}
    for run in plan.list_full_size_runs():
        wanted = max(1, min(most, cores // peers[run.spec.is_pretraining]))
        begun = site.store.read(run.key)
        if begun and begun.environment.get("device") == "cpu":
            wanted = begun.environment.get("threads") or wanted
        threads[run.key] = min(cores, wanted)
    return threads


def summarize_gpus(nodes: Collection[Mapping[str, float]]) -> ClusterGpus:
    """Summarise the GPUs of several nodes, given the resources that each node reports."""
    gpu_nodes = [node for node in nodes if node.get("GPU", 0) >= 1]
    if not gpu_nodes:
        cores = max((int(node.get("CPU", 0)) for node in nodes), default=0)
        return ClusterGpus(0, cores=max(1, cores))
    cores_per_gpu = min(int(node.get("CPU", 0) // node["GPU"]) for node in gpu_nodes)
    return ClusterGpus(
        count=sum(int(node["GPU"]) for node in gpu_nodes),
        memory_gb=min((node[GPU_MEMORY_KEY] for node in gpu_nodes if GPU_MEMORY_KEY in node), default=None),
        cores_per_gpu=max(1, cores_per_gpu),
        per_node=min(int(node["GPU"]) for node in gpu_nodes),
        bfloat16=not any(node.get(NO_BFLOAT16_KEY) for node in gpu_nodes),
    )
