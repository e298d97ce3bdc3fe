"""Choose the number of GPUs for each run: enough for its memory, and more if all runs then end sooner."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import product

from harness.core.errors import ConfigError
from harness.launch.cost_model import peak_gpu_bytes
from harness.launch.gpu_sharing import is_small_run
from harness.launch.gpus import ClusterGpus
from harness.launch.plan import Plan, PlannedRun, total_device_hours
from harness.launch.wall_time import GpuAllocation, wall_hours
from harness.specs.base import FLOAT16_REMEDY, INFERENCE_BATCH, Spec
from harness.training.batch_plan import BatchPlan, BatchPlanError

CONVERGENCE_RATIO = 0.99  # the search for the best numbers of GPUs stops when a round saves less than 1 % of the time
MAX_SIMULATED_RUNS = 100_000  # limit for trying all combinations: simulating so many runs takes 0.3 s
RESTART_BUDGET_RUNS = 1_000  # a search has RESTART_BUDGET_RUNS / (number of runs) starting points, but at least one
MIN_GROUP_FRACTION = 0.01  # the search skips groups of similar runs that make up less than this part of the total work
MAX_GPUS = 512  # the most that `fewest_gpus` tries for one run


def choose_worker_counts(
    plan: Plan, todo: Sequence[PlannedRun], gpus: ClusterGpus, requested: int | None = None
) -> dict[str, int]:
    """Return the number of workers of each run by its key; on a cluster with GPUs, every worker has its own GPU.

    `requested` is the number of workers that the user has set for all runs except small evaluations. If the user has
    set no number, each run gets enough GPUs for its memory, and more if this makes the last run end earlier; see
    `_minimize_wall_time`. A small run has one worker, because it would end before several workers had started. A
    pretraining that is too large for any number of GPUs may fit with activation checkpointing; see
    `find_activation_checkpointing_runs`. Raises ConfigError if a run does not fit into the memory of the GPUs, or
    uses bfloat16 although a GPU does not support it.
    """
    if not gpus.bfloat16:
        check_no_bfloat16(todo)
    runs_by_key = {run.key: run for run in plan.runs}
    single_worker = {
        run.key for run in todo if is_small_run(run, runs_by_key) and not (requested and run.spec.is_pretraining)
    }
    if requested or not gpus.count:
        counts = {run.key: [1 if run.key in single_worker else requested or 1] for run in todo}
    else:
        counts = {
            run.key: [1] if run.key in single_worker else _possible_worker_counts(run, plan.specs, gpus.count)
            for run in todo
        }
    if gpus.count and gpus.memory_gb is not None:
        counts = {run.key: _counts_fitting_memory(run, plan.specs, counts[run.key], gpus.memory_gb) for run in todo}
    counts = {key: _counts_filling_nodes(options, gpus.per_node) for key, options in counts.items()}
    fewest = {key: options[0] for key, options in counts.items()}
    if all(len(options) == 1 for options in counts.values()):
        return fewest
    recomputing = find_activation_checkpointing_runs(plan, fewest, gpus.memory_gb)
    return _minimize_wall_time(todo, counts, GpuAllocation(gpus.count, recomputing_runs=recomputing))


def check_no_bfloat16(todo: Sequence[PlannedRun]) -> None:
    """Raise ConfigError if a run uses bfloat16; this function is called only if a GPU does not support bfloat16."""
    in_bfloat16 = [run for run in todo if getattr(run.spec, "precision", None) == "bfloat16"]
    if in_bfloat16:
        problem = f"a GPU does not support bfloat16, which {len(in_bfloat16)} of {len(todo)} missing runs use"
        raise ConfigError(f"{problem}; {FLOAT16_REMEDY}")


def _minimize_wall_time(
    todo: Sequence[PlannedRun], counts: Mapping[str, Sequence[int]], allocation: GpuAllocation
) -> dict[str, int]:
    """Choose the number of GPUs of each run from `counts`, so that the last run ends as early as possible.

    Similar runs, which have the same kind, encoder, image size and possible numbers of GPUs, form a group and get the
    same number of GPUs. If there are only a few combinations of numbers of GPUs, all combinations are tried.

    If there are many combinations, a search starts with about the same number of GPUs for every run, and then improves
    this number for one group of similar runs at a time. Each round of the search goes through all groups that make up
    at least the fraction MIN_GROUP_FRACTION of the work. The search ends when a round saves less than 1 % of the time,
    or when the GPUs are busy nearly all of the time. For small plans, the search is repeated with several starting
    points.
    """
    total_hours = total_device_hours(todo)

    def wall_time(workers: Mapping[str, int]) -> float:
        return wall_hours(todo, replace(allocation, workers=workers))

    def at_least(width: int) -> dict[str, int]:
        return {
            key: next((count for count in possible if count >= width), possible[-1]) for key, possible in counts.items()
        }

    def improve(chosen: dict[str, int]) -> dict[str, int]:
        best, before = wall_time(chosen), math.inf
        while best < before * CONVERGENCE_RATIO and best * CONVERGENCE_RATIO > total_hours / allocation.gpus:
            before = best
            for keys in groups:
                for count in counts[keys[0]]:
                    tried = chosen | dict.fromkeys(keys, count)
                    if tried != chosen and (tried_hours := wall_time(tried)) < best:
                        best, chosen = tried_hours, tried
        return chosen

    similar = defaultdict[object, list[PlannedRun]](list)
    for run in todo:
        similar[run.cost.shape, tuple(counts[run.key])].append(run)
    groups = [[run.key for run in runs] for runs in similar.values()]
    options = [counts[keys[0]] for keys in groups]
    if math.prod(map(len, options)) * len(todo) <= MAX_SIMULATED_RUNS:
        combinations = (dict(zip(map(tuple, groups), widths, strict=True)) for widths in product(*options))
        return min(
            ({key: width for keys, width in combination.items() for key in keys} for combination in combinations),
            key=wall_time,
        )
    groups = [
        [run.key for run in runs]
        for runs in similar.values()
        if total_device_hours(runs) >= MIN_GROUP_FRACTION * total_hours
    ]
    starts = sorted(map(at_least, sorted({count for possible in counts.values() for count in possible})), key=wall_time)
    return min(map(improve, starts[: max(1, RESTART_BUDGET_RUNS // len(todo))]), key=wall_time)


def _counts_filling_nodes(counts: list[int], per_node: int) -> list[int]:
    """Keep the numbers of GPUs that fit into one node or fill whole nodes; if there are none, keep all numbers."""
    return [count for count in counts if count <= per_node or count % per_node == 0] or counts


def fewest_gpus(plan: Plan, run: PlannedRun, memory_gb: float) -> tuple[int, float]:
    """Return the smallest number of GPUs with this memory on which a run fits, and how many GB it needs on each."""
    workers = _counts_fitting_memory(run, plan.specs, _possible_worker_counts(run, plan.specs, MAX_GPUS), memory_gb)[0]
    return workers, peak_gpu_bytes(run.spec, plan.specs, workers) / 1e9


def find_activation_checkpointing_runs(
    plan: Plan, workers: Mapping[str, int], memory_gb: float | None
) -> frozenset[str]:
    """Return the keys of the pretrainings that fit on their GPUs only with activation checkpointing."""
    if memory_gb is None:
        return frozenset()
    pretrainings = [run for run in plan.runs if run.spec.is_pretraining and run.key in workers]
    needed = {run.key: peak_gpu_bytes(run.spec, plan.specs, workers[run.key]) for run in pretrainings}
    return frozenset(key for key, needed_bytes in needed.items() if needed_bytes > memory_gb * 1e9)


def _counts_fitting_memory(
    run: PlannedRun, specs: Mapping[str, Spec], counts: Sequence[int], memory_gb: float
) -> list[int]:
    fitting, needed_gb = list[int](), dict[int, float]()
    for recomputes in (False, True):
        if not fitting:
            needed_gb = {workers: peak_gpu_bytes(run.spec, specs, workers, recomputes) / 1e9 for workers in counts}
            fitting = [workers for workers, needed in needed_gb.items() if needed <= memory_gb]
    if not fitting:
        most = counts[-1]
        each = f"on each of {most} GPUs" if most > 1 else "on one GPU"
        name = run.cells[0] if run.cells else run.key
        raise ConfigError(
            f"{run.kind} {name} needs {needed_gb[most]:.0f} GB {each}, but each has {memory_gb:g} GB; "
            "use more GPUs, or larger ones"
        )
    return fitting


def _possible_worker_counts(run: PlannedRun, specs: Mapping[str, Spec], gpus: int) -> list[int]:
    """Return all numbers of GPUs, up to `gpus`, among which the batch of a run can be divided into equal parts."""
    spec = run.spec.training_spec(specs)
    return _counts_dividing_batch(spec.update_batch or INFERENCE_BATCH, spec.statistics_batch or 1, gpus)


@cache
def _counts_dividing_batch(update_batch: int, statistics_batch: int, gpus: int) -> list[int]:
    """Return all numbers of GPUs, up to `gpus`, among which a `BatchPlan` can divide the batch evenly."""

    def divides(workers: int) -> bool:
        try:
            BatchPlan(update_batch, statistics_batch, workers)
        except BatchPlanError:
            return False
        return True

    return [workers for workers in range(1, gpus + 1) if divides(workers)]
