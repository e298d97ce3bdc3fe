"""Add the time that torch.compile takes on a GPU to the runs of a plan.

Who pays how much depends on the other runs. Each distinct compiled code is checked once. The check uses a small batch,
so the first run of each size generates its own kernels, and later runs find them in the node's cache. An estimate
assumes that no verdict and no kernel is stored yet.
"""

from dataclasses import replace

from harness.execution.compiled_runs import group_by_compiled_code
from harness.planning.gpus import choose_compilation
from harness.planning.plan import Plan

# MEASURED: the first steps of a ResNet-18 on an H200 took 49 and 56 s (`first_update_s` in
# docs/results/imagenette.json.gz).
COMPILE_S = 52.0
CACHED_COMPILE_S = 15.0  # ASSUMED: a new process traces the networks again, even if their kernels are in the cache


def add_compile_time(plan: Plan, requested: bool | None = None) -> Plan:
    """Return a plan whose missing runs have their `compile_hours`; `requested` is the value of HARNESS_COMPILE."""
    seconds = _predict_compile_s(plan, requested) if plan.speeds.machine.memory_gb else {}
    runs = tuple(replace(run, compile_hours=seconds.get(run.key, 0.0) / 3600) for run in plan.runs)
    return replace(plan, runs=runs)


def _predict_compile_s(plan: Plan, requested: bool | None) -> dict[str, float]:
    """Return the seconds for each run that compiles, by key. The first run with each code also pays for the check."""
    choices = choose_compilation(plan.without_rescoring(), requested)
    compiled = {run.key: run for run in plan.missing if choices.get(run.key, False) is not False}
    seconds = {}
    for keys in group_by_compiled_code(compiled, plan.specs):
        cached_sizes = set()
        for key in keys:
            run = compiled[key]
            size = (run.cost.shape, run.spec.global_batch_size, run.spec.bn_batch_size)
            if not (run.spec.is_pretraining or run.cost.fixed_hours):  # the measured time of an evaluation includes it
                seconds[key] = 0.0
            elif size in cached_sizes:
                seconds[key] = CACHED_COMPILE_S
            else:
                seconds[key] = COMPILE_S
            cached_sizes.add(size)
        if requested is None:
            seconds[keys[0]] += COMPILE_S
    return seconds
