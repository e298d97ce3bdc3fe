"""Choose the number of GPUs for each run: enough for its memory, and more if this ends the whole sweep sooner."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import product

from harness.core.errors import ConfigError
from harness.planning.gpu_sharing import is_small_run
from harness.planning.gpus import ClusterGpus
from harness.planning.memory_model import peak_gpu_bytes
from harness.planning.plan import Plan, PlannedRun, total_device_hours
from harness.planning.wall_time import GpuAllocation, wall_hours
from harness.specs.base import INFERENCE_BATCH, Spec
from harness.training.batch_plan import BatchPlan, BatchPlanError

CONVERGENCE_RATIO = 0.99  # the search for the best numbers of GPUs stops when a round saves less than 1 % of the time
MAX_SIMULATED_RUNS = 100_000  # limit for trying all combinations: simulating so many runs takes 0.3 s
RESTART_BUDGET_RUNS = 1_000  # a search has STARTED_RUNS / (number of runs) starting points, but at least one
MIN_GROUP_FRACTION = 0.01  # the search skips groups of similar runs that make up less than this part of the total work
MAX_GPUS = 512  # the largest number of GPUs for which docs/speed.md has a prediction


def choose_worker_counts(
    plan: Plan, todo: Sequence[PlannedRun], gpus: ClusterGpus, asked: int | None = None
) -> dict[str, int]:
    """Return the number of workers of each run by its key; on a cluster with GPUs, every worker has its own GPU.

    `asked` is the number of workers that the user has set for all runs except small evaluations. If the user has set no
    number, each run gets enough GPUs for its memory, and more if this makes the whole sweep end earlier; see
    `_minimize_wall_time`. A small run has one worker, because it would end before several workers had started. A pretraining that
    is too large for any number of GPUs may fit if it recomputes activations; see `runs_needing_recomputation`. Raises ConfigError if a
    run does not fit into the memory of the GPUs, or uses bfloat16 although a GPU does not support it.
    """
    if not gpus.bfloat16:
        check_no_bfloat16(todo)
    planned = {run.key: run for run in plan.runs}
    one = {run.key for run in todo if is_small_run(run, planned) and not (asked and run.spec.pretrains)}
    if asked or not gpus.count:
        sizes = {run.key: [1 if run.key in one else asked or 1] for run in todo}
    else:
        sizes = {
            run.key: [1] if run.key in one else _possible_worker_counts(run, plan.specs, gpus.count) for run in todo
        }
    if gpus.count and gpus.memory_gb is not None:
        sizes = {run.key: _counts_fitting_memory(run, plan.specs, sizes[run.key], gpus.memory_gb) for run in todo}
    sizes = {key: _counts_filling_nodes(known, gpus.per_node) for key, known in sizes.items()}
    fewest = {key: known[0] for key, known in sizes.items()}
    if all(len(known) == 1 for known in sizes.values()):
        return fewest
    return _minimize_wall_time(
        todo,
        sizes,
        GpuAllocation(gpus.count, recomputing_runs=runs_needing_recomputation(plan, fewest, gpus.memory_gb)),
    )


def check_no_bfloat16(todo: Sequence[PlannedRun]) -> None:
    """Raise ConfigError if a run uses bfloat16; this function is called only if a GPU does not support bfloat16."""
    asking = [run for run in todo if getattr(run.spec, "precision", None) == "bfloat16"]
    if asking:
        kinds = ", ".join(dict.fromkeys(run.kind for run in asking))
        raise ConfigError(
            f"a GPU does not support bfloat16, which {len(asking)} of {len(todo)} missing runs use; set "
            f"`precision: {{value: float32}}` in the profile (under {kinds}), as experiments/profiles/laptop.yaml does"
        )


def _minimize_wall_time(
    todo: Sequence[PlannedRun], sizes: Mapping[str, Sequence[int]], cluster: GpuAllocation
) -> dict[str, int]:
    """Choose the number of GPUs of each run from `sizes`, so that the whole sweep ends as early as possible.

    Similar runs, which have the same kind, encoder, image size and possible numbers of GPUs, form a group and get the
    same number of GPUs. If there are only a few combinations of numbers of GPUs, all combinations are tried.

    If there are many combinations, a search starts with about the same number of GPUs for every run, and then improves
    this number for one group of similar runs at a time. Each round of the search goes through all groups that make up
    at least the fraction SHARE of the work. The search ends when a round shortens the sweep by less than 1 %, or when
    the GPUs are busy nearly all of the time. For small sweeps, the search is repeated with several starting points.
    """

    def ends(workers: Mapping[str, int]) -> float:
        return wall_hours(todo, replace(cluster, workers=workers))

    def at_least(width: int) -> dict[str, int]:
        return {key: next((size for size in known if size >= width), known[-1]) for key, known in sizes.items()}

    def improved(chosen: dict[str, int]) -> dict[str, int]:
        best, before = ends(chosen), math.inf
        while best < before * CONVERGENCE_RATIO and best * CONVERGENCE_RATIO > total_device_hours(todo) / cluster.gpus:
            before = best
            for keys in forms:
                for size in sizes[keys[0]]:
                    tried = chosen | dict.fromkeys(keys, size)
                    if tried != chosen and (ended := ends(tried)) < best:
                        best, chosen = ended, tried
        return chosen

    alike = defaultdict[object, list[PlannedRun]](list)
    for run in todo:
        alike[run.cost.form, tuple(sizes[run.key])].append(run)
    forms = [[run.key for run in runs] for runs in alike.values()]
    options = [sizes[keys[0]] for keys in forms]
    if math.prod(map(len, options)) * len(todo) <= MAX_SIMULATED_RUNS:
        each = (dict(zip(map(tuple, forms), widths, strict=True)) for widths in product(*options))
        return min(({key: width for keys, width in one.items() for key in keys} for one in each), key=ends)
    forms = [
        [run.key for run in runs]
        for runs in alike.values()
        if total_device_hours(runs) >= MIN_GROUP_FRACTION * total_device_hours(todo)
    ]
    starts = sorted(map(at_least, sorted({size for known in sizes.values() for size in known})), key=ends)
    return min(map(improved, starts[: max(1, RESTART_BUDGET_RUNS // len(todo))]), key=ends)


def _counts_filling_nodes(sizes: list[int], a_node: int) -> list[int]:
    """Keep the numbers of GPUs that fit into one node or fill whole nodes; if there are none, keep all numbers."""
    return [size for size in sizes if size <= a_node or size % a_node == 0] or sizes


def fewest_gpus(plan: Plan, run: PlannedRun, memory_gb: float) -> tuple[int, float]:
    """Return the smallest number of GPUs with this memory on which a run fits, and how many GB it needs on each."""
    workers = _counts_fitting_memory(run, plan.specs, _possible_worker_counts(run, plan.specs, MAX_GPUS), memory_gb)[0]
    return workers, peak_gpu_bytes(run.spec, plan.specs, workers) / 1e9


def runs_needing_recomputation(plan: Plan, workers: Mapping[str, int], memory_gb: float | None) -> frozenset[str]:
    """Return the keys of the pretrainings that fit on their GPUs only if they compute activations a second time."""
    if memory_gb is None:
        return frozenset()
    pretrainings = [run for run in plan.runs if run.spec.pretrains and run.key in workers]
    needed = {run.key: peak_gpu_bytes(run.spec, plan.specs, workers[run.key]) for run in pretrainings}
    return frozenset(key for key, needed_bytes in needed.items() if needed_bytes > memory_gb * 1e9)


def _counts_fitting_memory(
    run: PlannedRun, specs: Mapping[str, Spec], sizes: Sequence[int], memory_gb: float
) -> list[int]:
    found, needed_gb = list[int](), dict[int, float]()
    for recomputes in (False, True):
        if not found:
            needed_gb = {workers: peak_gpu_bytes(run.spec, specs, workers, recomputes) / 1e9 for workers in sizes}
            found = [workers for workers, needed in needed_gb.items() if needed <= memory_gb]
    if not found:
        most = sizes[-1]
        each = f"on each of {most} GPUs" if most > 1 else "on one GPU"
        name = run.cells[0] if run.cells else run.key
        raise ConfigError(
            f"{run.kind} {name} needs {needed_gb[most]:.0f} GB {each}, but each has {memory_gb:g} GB; "
            "use more GPUs, or larger ones"
        )
    return found


def _possible_worker_counts(run: PlannedRun, specs: Mapping[str, Spec], gpus: int) -> list[int]:
    """Return all numbers of GPUs, up to `gpus`, among which the batch of a run can be divided into equal parts."""
    spec = run.spec.trained(specs)
    return _counts_dividing_batch(spec.update_batch or INFERENCE_BATCH, spec.statistics_batch or 1, gpus)


@cache
def _counts_dividing_batch(update_batch: int, statistics_batch: int, gpus: int) -> list[int]:
    """Return all numbers of GPUs, up to `gpus`, among which a `BatchPlan` can divide the batch evenly."""

    def plans(workers: int) -> bool:
        try:
            BatchPlan(update_batch, statistics_batch, workers)
        except BatchPlanError:
            return False
        return True

    return [workers for workers in range(1, gpus + 1) if plans(workers)]
