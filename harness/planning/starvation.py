"""Warn about a job whose GPUs have too few CPU cores or too little host memory."""

import os
from collections.abc import Iterable, Mapping
from dataclasses import replace

from harness.core.text import pluralize
from harness.planning.cost import DEFAULT_CORES_A_GPU
from harness.planning.plan import Plan, total_device_hours

MORE_CORES = (
    f"request {DEFAULT_CORES_A_GPU} cores per GPU (with SLURM, --cpus-per-gpu={DEFAULT_CORES_A_GPU}; "
    f"with --submit, --sbatch=--cpus-per-gpu={DEFAULT_CORES_A_GPU})"
)
NOTABLE_SLOWDOWN = 1.25
# ASSUMED: a worker holds torch, CUDA's libraries and the compiler, and 1 GB for six batches of 512 pairs of crops.
HOST_GB_A_GPU = 8


def price_with_cores(plan: Plan, cores_per_gpu: int) -> Plan:
    """Return a plan with the costs of its runs if each GPU has this many cores to load its images."""
    speeds = replace(plan.speeds, cores_a_gpu=cores_per_gpu)
    runs = tuple(replace(run, cost=run.estimate_cost(plan.specs, speeds)) for run in plan.runs)
    return replace(plan, runs=runs, speeds=speeds)


def describe_few_cores(plan: Plan, cores_per_gpu: int) -> str | None:
    """Return a warning if the missing runs would be much faster with the usual number of cores per GPU."""
    if cores_per_gpu >= DEFAULT_CORES_A_GPU:
        return None
    predicted = replace(plan, speeds=replace(plan.speeds, measured={}))  # a measurement may have had few cores too
    hours = total_device_hours(price_with_cores(predicted, cores_per_gpu).missing)
    usual_hours = total_device_hours(price_with_cores(predicted, DEFAULT_CORES_A_GPU).missing)
    if hours <= NOTABLE_SLOWDOWN * usual_hours:
        return None
    problem = f"with {pluralize(cores_per_gpu, 'core')} per GPU, the GPUs wait for data"
    return f"{problem}, and the runs take a predicted {hours / usual_hours:.1f} times as long; {MORE_CORES}"


def describe_little_host_memory(nodes: Iterable[Mapping[str, float]]) -> tuple[str, str] | None:
    """Return the problem and its remedy if a node has less memory than the workers of its GPUs need."""
    for node in nodes:
        gpus = int(node.get("GPU", 0))
        memory_gb = _find_memory_gb(node)
        if memory_gb is not None and memory_gb < HOST_GB_A_GPU * gpus:
            problem = f"a node with {pluralize(gpus, 'GPU')} has {memory_gb:.0f} GB of host memory for this command"
            remedy = f"request at least {HOST_GB_A_GPU} GB per GPU (with SLURM, --mem-per-gpu={HOST_GB_A_GPU}G)"
            return f"{problem}, but needs about {HOST_GB_A_GPU * gpus} GB, so runs may be killed", remedy
    return None


def _find_memory_gb(node: Mapping[str, float]) -> float | None:
    """Return a SLURM job's memory on a node, which Ray does not see, or else the free memory that Ray has found."""
    counts = {"SLURM_MEM_PER_GPU": node.get("GPU", 0), "SLURM_MEM_PER_CPU": node.get("CPU", 0), "SLURM_MEM_PER_NODE": 1}
    for variable, count in counts.items():
        mebibytes = os.environ.get(variable, "")
        if mebibytes.isdecimal() and int(mebibytes):  # 0 means all of the node's memory
            return int(mebibytes) * count * 2**20 / 1e9
    return node["memory"] / 1e9 if "memory" in node else None
