"""Describe the GPUs that the nodes of a cluster have."""

from __future__ import annotations

import math
import os
import subprocess
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from harness.launch.machines import Machine, read_machines

# GPU_MEMORY_KEY and NO_BFLOAT16_KEY are names of two facts that are added to the resources that Ray reports for a node:
# the memory of the node's smallest GPU, and the number of its GPUs without bfloat16, if not 0.
GPU_MEMORY_KEY = "gpu_memory_gb"
NO_BFLOAT16_KEY = "gpus_without_bfloat16"
CPU_INFO = Path("/proc/cpuinfo")
NVIDIA_SMI_TIMEOUT_S = 5.0
DEFAULT_GPUS_PER_NODE = 8  # the assumed number of GPUs per node if a plan is made without a cluster


@dataclass(frozen=True)
class ClusterGpus:
    """The GPUs of a cluster.

    memory_gb: the memory of the smallest GPU; None if no node reports its GPU memory.
    cores_per_gpu: the number of CPU cores for each GPU, on the node where this number is smallest.
    per_node: the number of GPUs in a node; if nodes differ, the smallest number above 0.
    cores: without GPUs, the number of CPU cores of the largest node.
    """

    count: int
    memory_gb: float | None = None
    cores_per_gpu: int = 1
    per_node: int = DEFAULT_GPUS_PER_NODE
    bfloat16: bool = True
    cores: int = 1


def summarize_gpus(nodes: Collection[Mapping[str, float]]) -> ClusterGpus:
    """Summarise the GPUs of several nodes, given the resources that each node reports."""
    gpu_nodes = [node for node in nodes if node.get("GPU", 0) >= 1]
    if not gpu_nodes:
        return ClusterGpus(0, cores=max([1, *(int(node.get("CPU", 0)) for node in nodes)]))
    return ClusterGpus(
        count=sum(int(node["GPU"]) for node in gpu_nodes),
        memory_gb=min((node[GPU_MEMORY_KEY] for node in gpu_nodes if GPU_MEMORY_KEY in node), default=None),
        cores_per_gpu=max(1, min(int(node.get("CPU", 0) // node["GPU"]) for node in gpu_nodes)),
        per_node=min(int(node["GPU"]) for node in gpu_nodes),
        bfloat16=not any(node.get(NO_BFLOAT16_KEY) for node in gpu_nodes),
    )


def list_local_gpus() -> list[tuple[str, int, bool]]:
    """Return the name and memory in bytes of each GPU that torch can use, and whether it supports bfloat16."""
    import torch  # noqa: PLC0415  # importing torch takes seconds

    from harness.core.devices import explain_unusable_gpu, supports_bfloat16  # noqa: PLC0415  # imports torch

    devices = [torch.device("cuda", number) for number in range(torch.cuda.device_count())]
    with explain_unusable_gpu():  # like Ray, torch also counts GPUs whose driver is too old for it
        properties = [torch.cuda.get_device_properties(device) for device in devices]
    return [
        (gpu.name, gpu.total_memory, supports_bfloat16(device)) for gpu, device in zip(properties, devices, strict=True)
    ]


def find_local_machine() -> Machine | None:
    """Return the type of this machine's first GPU, or its CPU if it has no GPU; None for a GPU of an unknown type.

    It asks nvidia-smi, because a command that only schedules runs does not import torch.
    """
    gpus = [] if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1") else query_nvidia_smi("name")
    if gpus is None:
        return None
    device = gpus[0] if gpus else "cpu"
    return next((machine for machine in read_machines().values() if device in machine.reported), None)


def query_nvidia_smi(field: str) -> list[str] | None:
    """Return a property of each GPU; empty without a working nvidia-smi, and None if it does not answer in time."""
    command = ["nvidia-smi", f"--query-gpu={field}", "--format=csv,noheader"]
    try:
        answer = subprocess.run(command, capture_output=True, text=True, timeout=NVIDIA_SMI_TIMEOUT_S, check=True)
    except subprocess.TimeoutExpired:
        return None
    except (OSError, subprocess.CalledProcessError):
        return []
    return [line.strip() for line in answer.stdout.splitlines() if line.strip()]


def extra_gpu_resources(gpus: Collection[tuple[str, int, bool]]) -> dict[str, float]:
    """Return facts about the GPUs of a node that are added to the resources that Ray reports for the node.

    Return an empty dictionary for a node without GPUs.
    """
    memory_gb = smallest_memory_gb([(name, memory) for name, memory, _ in gpus])
    without_bfloat16 = sum(not bfloat16 for *_, bfloat16 in gpus)
    return ({GPU_MEMORY_KEY: memory_gb} if memory_gb else {}) | (
        {NO_BFLOAT16_KEY: without_bfloat16} if without_bfloat16 else {}
    )


def smallest_memory_gb(gpus: Collection[tuple[str, int]]) -> float | None:
    """Return the memory in GB of the smallest GPU in `gpus`; None if there are no GPUs.

    GPUs report slightly more memory than their data sheet states. The returned memory is never above the number on the
    data sheet, so that the driver makes the same decisions as its plan. The returned memory can be below the number on
    the data sheet, because some GPUs have less memory than others of the same name.
    """
    data_sheet_gb = {name: machine.memory_gb for machine in read_machines().values() for name in machine.reported}
    return min(
        (min(memory_bytes / 1e9, data_sheet_gb.get(name) or math.inf) for name, memory_bytes in gpus), default=None
    )


def has_bfloat16_cpu() -> bool:
    """Return whether this machine's CPU has instructions for bfloat16; without them, it is slower than float32."""
    return CPU_INFO.exists() and not {"avx512_bf16", "amx_bf16"}.isdisjoint(CPU_INFO.read_text().split())
