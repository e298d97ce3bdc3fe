"""Describe the devices for which plans can be computed (experiments/machines.yaml)."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass
from typing import Literal

from harness.config.yaml_document import YamlDocument, document_to_dataclass, read_yaml
from harness.core.errors import ConfigError
from harness.core.paths import display_path, project_root

DataSheetPrecision = Literal["float32", "tf32", "bf16"]


@dataclass(frozen=True, kw_only=True)
class Machine:
    """A type of GPU or CPU. `reported` lists the names that torch uses for this type.

    The peak speeds of the device are from its data sheet. `memory_tb_s` is the bandwidth of the memory of a GPU, in
    terabytes per second.
    """

    device: str
    reported: tuple[str, ...]
    peak_tflops: dict[DataSheetPrecision, float]
    assumed_precision: DataSheetPrecision
    assumed_fraction: float
    memory_gb: float | None = None
    memory_tb_s: float = math.inf

    @property
    def assumed_tflops(self) -> float:
        return self.peak_tflops[self.assumed_precision] * self.assumed_fraction

    @property
    def bfloat16(self) -> bool:
        """Return whether runs in bfloat16 may use the device; only old GPUs are excluded, not CPUs."""
        return self.memory_gb is None or "bf16" in self.peak_tflops


@dataclass(frozen=True, kw_only=True)
class MachinesFile:
    machines: dict[str, Machine]


def find_machine(name: str, where: str) -> Machine:
    """Return a machine of experiments/machines.yaml; `where` is the setting that names the machine, for errors."""
    document = read_yaml(project_root() / "experiments" / "machines.yaml")
    known = document_to_dataclass(MachinesFile, document).machines
    _check_machines(known, document)
    if name not in known:
        problem = f"{display_path(document.path)} has no machine '{name}'; known: {', '.join(known)}"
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
        if machine.assumed_precision not in machine.peak_tflops:
            problem = f"peak_tflops has no {machine.assumed_precision}"
            raise document.error(f"machines.{name}.assumed_precision", problem)
        if not 0 < machine.assumed_fraction <= 1:
            raise document.error(f"machines.{name}.assumed_fraction", "must be above 0 and at most 1")
        for device in machine.reported:
            if reported[device] > 1:
                problem = f"'{device}' is listed twice; list each name for one machine only"
                raise document.error(f"machines.{name}.reported", problem)
