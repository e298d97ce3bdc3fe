"""Describe the device types in experiments/machines.yaml, and detect this node's devices."""

import math
import os
import subprocess
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.core.paths import display_path, project_root

DataSheetPrecision = Literal["float32", "tf32", "bf16", "fp16"]

# PREDICTED: an operation takes its time at this fraction of the peak, plus the time for its memory traffic.
# OF_TENSOR_PEAK and RESNET50_BYTES_A_FLOP are fitted to counts of the kernels of a bfloat16 ResNet-50, for six GPUs.
# They give 2,621 images/s on an H200, where `make bench-gpu` has MEASURED 2,656 (docs/benchmarks.md). OF_FLOAT32_PEAK
# is fitted to the 367 images/s that NVIDIA publishes for supervised training on a V100 (DeepLearningExamples).
OF_TENSOR_PEAK = 0.52
OF_FLOAT32_PEAK = 0.85
OF_CPU_PEAK = 0.3
RESNET50_BYTES_A_FLOP = 0.0186
FLOAT32_TRAFFIC = 1.8  # memory traffic in 32-bit relative to 16-bit precision, from the same counts

# Entries that are added to the resources that Ray reports for a node.
GPU_MEMORY_KEY = "gpu_memory_gb"  # the memory of its smallest GPU
NO_BFLOAT16_KEY = "gpus_without_bfloat16"
GPU_MODEL_PREFIX = "gpu_model:"  # followed by a name that torch reports; the number of such GPUs
CPU_INFO = Path("/proc/cpuinfo")
NVIDIA_SMI_TIMEOUT_S = 5.0


@dataclass(frozen=True, kw_only=True)
class Machine:
    """A type of GPU or CPU. `reported` lists the names that torch uses for this type.

    The peak speeds of the device are from its data sheet. `memory_tb_s` is the bandwidth of the memory of a GPU, in
    terabytes per second.
    """

    device: str
    reported: tuple[str, ...]
    peak_tflops: dict[DataSheetPrecision, float]
    memory_gb: float | None = None
    memory_tb_s: float = math.inf

    def predict_tflops(self, precision: str, traffic: float = 1.0) -> float:
        """Return the speed of a network that moves `traffic` times as many bytes per operation as a ResNet-50."""
        peaks = self.peak_tflops
        if self.memory_gb is None:
            return OF_CPU_PEAK * peaks["float32"]
        bytes_a_flop = RESNET50_BYTES_A_FLOP * traffic
        if precision in ("bfloat16", "float16"):
            tensor_peak = peaks.get("bf16", peaks.get("fp16", 0))
        else:
            tensor_peak = peaks.get("tf32", 0) if precision == "tf32" else 0
            bytes_a_flop *= FLOAT32_TRAFFIC
        computing = max(OF_TENSOR_PEAK * tensor_peak, OF_FLOAT32_PEAK * peaks["float32"])
        return 1 / (1 / computing + bytes_a_flop / self.memory_tb_s)

    @property
    def assumed_precision(self) -> str:
        """Return the fastest precision of the device."""
        if self.memory_gb is None:
            return "float32"
        return "bfloat16" if self.bfloat16 else "float16"

    @property
    def assumed_tflops(self) -> float:
        """Return the predicted speed of a ResNet-50 in the fastest precision of the device."""
        return self.predict_tflops(self.assumed_precision)

    @property
    def bfloat16(self) -> bool:
        """Return whether runs in bfloat16 may use the device; only old GPUs are excluded, not CPUs."""
        return self.memory_gb is None or "bf16" in self.peak_tflops


@dataclass(frozen=True, kw_only=True)
class MachinesFile:
    machines: dict[str, Machine]


def read_machines() -> dict[str, Machine]:
    return document_to_dataclass(MachinesFile, _read_document()).machines


def find_machine(name: str, where: str, unlisted: Collection[str] = ()) -> Machine:
    """Return a machine of experiments/machines.yaml; `where` is the setting that names the machine, for errors.

    `unlisted` contains additional valid names to list in the error.
    """
    document = _read_document()
    known = document_to_dataclass(MachinesFile, document).machines
    _check_machines(known, document)
    if name not in known:
        problem = f"{display_path(document.path)} has no machine '{name}'; known: {', '.join([*known, *unlisted])}"
        raise ConfigError(f"{where}: {problem}")
    return known[name]


def index_by_device() -> dict[str, Machine]:
    """Return the machines, indexed by the device names that torch reports."""
    machines = {}
    for machine in read_machines().values():
        for device in machine.reported:
            machines[device] = machine
    return machines


def find_machine_name(device: str) -> str | None:
    """Return the machine that torch calls `device`; None if experiments/machines.yaml does not contain it."""
    for name, machine in read_machines().items():
        if device in machine.reported:
            return name
    return None


def _read_document() -> YamlDocument:
    return read_yaml(project_root() / "experiments" / "machines.yaml")


def _check_machines(known: dict[str, Machine], document: YamlDocument) -> None:
    reported = Counter[str]()
    for machine in known.values():
        reported.update(machine.reported)
    for name, machine in known.items():
        if "float32" not in machine.peak_tflops:
            raise document.error(f"machines.{name}.peak_tflops", "needs an entry for float32")
        if min(*machine.peak_tflops.values(), machine.memory_tb_s) <= 0:
            raise document.error(f"machines.{name}", "peak_tflops and memory_tb_s must be above 0")
        for device in machine.reported:
            if reported[device] > 1:
                problem = f"'{device}' is listed twice; list each name for one machine only"
                raise document.error(f"machines.{name}.reported", problem)


# The devices of this node


def list_local_gpus() -> list[tuple[str, int, bool]]:
    """Return the name and memory in bytes of each GPU that torch can use, and whether it supports bfloat16."""
    import torch  # noqa: PLC0415  # importing torch takes seconds

    from harness.core import devices  # noqa: PLC0415  # imports torch

    if torch.version.cuda is None and _ask_for_gpu_names():
        devices.require_gpu("cuda")  # a CPU-only build of torch sees no GPUs, so runs would silently use the CPU

    gpus = []
    for number in range(torch.cuda.device_count()):
        device = torch.device("cuda", number)
        with devices.explain_unusable_gpu():  # like Ray, torch also counts GPUs whose driver is too old for it
            properties = torch.cuda.get_device_properties(device)
        gpus.append((properties.name, properties.total_memory, devices.supports_bfloat16(device)))
    return gpus


def extra_gpu_resources(gpus: Collection[tuple[str, int, bool]]) -> dict[str, float]:
    """Return the facts about a node's GPUs that Ray does not report, given the result of `list_local_gpus`.

    GPUs report slightly more memory than their data sheet states. The smaller of the two values is used, so that a
    command makes the same choice as its plan. For the low-memory variant of a GPU, the reported value is smaller.
    """
    data_sheet_gb = {device: machine.memory_gb for device, machine in index_by_device().items()}
    memories_gb = []
    without_bfloat16 = 0
    for name, memory_bytes, has_bfloat16 in gpus:
        reported_gb = memory_bytes / 1e9
        memories_gb.append(min(reported_gb, data_sheet_gb.get(name) or reported_gb))
        if not has_bfloat16:
            without_bfloat16 += 1

    facts: dict[str, float] = dict(Counter(GPU_MODEL_PREFIX + name for name, _, _ in gpus))
    if memories_gb:
        facts[GPU_MEMORY_KEY] = min(memories_gb)
    if without_bfloat16:
        facts[NO_BFLOAT16_KEY] = without_bfloat16
    return facts


def list_gpu_models(node: Mapping[str, float]) -> list[str]:
    """Return the distinct names of a node's GPUs; none if `extra_gpu_resources` was not added to its resources."""
    return [key.removeprefix(GPU_MODEL_PREFIX) for key in node if key.startswith(GPU_MODEL_PREFIX)]


def find_local_machine() -> Machine | None:
    """Return the type of this machine's first GPU, or its CPU if it has no GPU; None for a GPU of an unknown type.

    It asks nvidia-smi, because a command that only schedules runs does not import torch.
    """
    names = _ask_for_gpu_names()
    if names is None:
        return None
    device = names[0] if names else "cpu"
    return index_by_device().get(device)


def _ask_for_gpu_names() -> list[str] | None:
    """Return the name of each GPU; empty without a working nvidia-smi, and None if it does not answer in time."""
    if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return []
    command = ["nvidia-smi", "--query-gpu=name", "--format=csv,noheader"]
    try:
        answer = subprocess.run(command, capture_output=True, text=True, timeout=NVIDIA_SMI_TIMEOUT_S, check=True)
    except subprocess.TimeoutExpired:
        return None
    except OSError, subprocess.CalledProcessError:
        return []
    return [line.strip() for line in answer.stdout.splitlines() if line.strip()]


def has_bfloat16_cpu() -> bool:
    """Return whether this CPU has bfloat16 instructions; without them, bfloat16 is slower than float32."""
    if not CPU_INFO.exists():
        return False
    flags = CPU_INFO.read_text().split()
    return any(flag in flags for flag in ("avx512_bf16", "amx_bf16", "bf16"))  # the last one is ARM's
