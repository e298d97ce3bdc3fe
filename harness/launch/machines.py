"""Describe the devices for which plans can be computed (experiments/machines.yaml)."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.core.paths import display_path, project_root

DataSheetPrecision = Literal["float32", "tf32", "bf16", "fp16"]

# PREDICTED: an operation takes its time at this fraction of the peak, plus the time for its memory traffic.
# OF_TENSOR_PEAK and RESNET50_BYTES_A_FLOP are fitted to 0.85 of the speeds that `python bench/step_cost.py` estimates
# for a bfloat16 ResNet-50 on six GPUs (docs/notes/speed.md). OF_FLOAT32_PEAK is fitted to the 367 images/s that NVIDIA
# publishes for supervised training on a V100 (DeepLearningExamples).
OF_TENSOR_PEAK, OF_FLOAT32_PEAK, OF_CPU_PEAK = 0.52, 0.85, 0.3
RESNET50_BYTES_A_FLOP = 0.01826
FLOAT32_TRAFFIC = 1.8  # bytes moved in 32 bits as a multiple of those in 16 bits, as bench/step_cost.py counts them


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


def find_machine(name: str, where: str, unlisted: Collection[str] = ()) -> Machine:
    """Return a machine of experiments/machines.yaml; `where` is the setting that names the machine, for errors.

    `unlisted` are further names that the setting accepts, which the error mentions too.
    """
    document = read_yaml(project_root() / "experiments" / "machines.yaml")
    known = document_to_dataclass(MachinesFile, document).machines
    _check_machines(known, document)
    if name not in known:
        problem = f"{display_path(document.path)} has no machine '{name}'; known: {', '.join([*known, *unlisted])}"
        raise ConfigError(f"{where}: {problem}")
    return known[name]


def assumed_tflops_by_device() -> dict[str, float]:
    """Return the assumed speed of each known GPU in TFLOP/s, by the name under which torch knows it."""
    return {name: machine.assumed_tflops for machine in read_machines().values() for name in machine.reported}


def find_machine_name(device: str) -> str | None:
    """Return the machine that torch calls `device`; None if experiments/machines.yaml does not contain it."""
    return next((name for name, machine in read_machines().items() if device in machine.reported), None)


def read_machines() -> dict[str, Machine]:
    return document_to_dataclass(MachinesFile, read_yaml(project_root() / "experiments" / "machines.yaml")).machines


def _check_machines(known: dict[str, Machine], document: YamlDocument) -> None:
    reported = Counter(name for machine in known.values() for name in machine.reported)
    for name, machine in known.items():
        if "float32" not in machine.peak_tflops:
            raise document.error(f"machines.{name}.peak_tflops", "has no float32")
        if min(*machine.peak_tflops.values(), machine.memory_tb_s) <= 0:
            raise document.error(f"machines.{name}", "peak_tflops and memory_tb_s must be above 0")
        for device in machine.reported:
            if reported[device] > 1:
                problem = f"'{device}' is listed twice; list each name for one machine only"
                raise document.error(f"machines.{name}.reported", problem)
