"""Predict the operations, disk space, GPU memory and time of a run, on its device and on its host."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache

from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.paths import project_root
from harness.launch.cost_cache import CountingCostTable
from harness.launch.machines import Machine
from harness.specs.base import EndToEndSpec, RunSpec, Spec
from harness.specs.costs import CostTable, WorkloadShape

DEFAULT_CORES_A_GPU = 12  # ASSUMED if the site does not say how many CPU cores each GPU has
# MEASURED by `python -m bench.step_host` on one idle core of a Xeon with 2.0 GHz: seconds of Python in an update of
# BYOL with SyncBatchNorm, if the compiled graphs cost nothing (docs/notes/speed.md).
RESNET18_HOST_S, RESNET50_HOST_S = 0.0225, 0.0432
# ASSUMED: the time for launching the kernels of these graphs; bench/step_cost.py counts 1,216 of 4 microseconds each.
LAUNCH_S = 0.005
# A run may take this many times as long as its assumed speed says. The lowest published speed of an H100 is half of
# the assumed one (docs/notes/costs.md), and a Xeon with 2.0 GHz took 1.4 to 2 times as long as the assumed core.
UNMEASURED_SLOWDOWN = 2
SPEED_WITHOUT_FFCV = 0.7  # MEASURED: the speed of the loader, as a fraction of that with FFCV (docs/notes/loader.md)
CUDA_OVERHEAD_BYTES = 2e9  # ASSUMED: bytes of GPU memory for CUDA itself and for cuDNN, and bytes that torch cannot use


@dataclass(frozen=True)
class Speed:
    """The mean speed of one device over whole runs. `runs` is the number of runs that were measured.

    If `runs` is 0, the speed is an assumption.
    """

    tflops: float
    runs: int


@dataclass(frozen=True)
class MachineSpeeds:
    """The machine for which a plan is computed, and its measured speed for each `WorkloadShape`."""

    machine: Machine
    measured: Mapping[WorkloadShape, Speed] = field(default_factory=dict)
    cores_a_gpu: int = DEFAULT_CORES_A_GPU
    loader_speed: float = 1.0  # as a fraction of the speeds in experiments/costs.yaml

    def speed(self, shape: WorkloadShape) -> Speed:
        traffic = 0.0 if self.machine.memory_gb is None else _traffic(shape)  # a CPU is bound by its operations
        return self.measured.get(shape) or Speed(self.machine.predict_tflops(shape.precision, traffic), 0)


@dataclass(frozen=True)
class RunCost:
    """The cost of one run: its operations, its disk space, and its hours on one device of the planned type.

    `Workload` explains `temporary_bytes` and `kept_bytes`.

    On a GPU without a measured speed, a run takes the largest of `compute_hours` (the GPU), `loader_hours` (the cores
    that decode its images) and `host_hours` (the process that issues its updates). A measured speed includes all three;
    then only `host_hours` is given, because it limits what more GPUs can gain.
    """

    shape: WorkloadShape
    flops: float
    device_hours: float
    temporary_bytes: int
    kept_bytes: int = 0
    compute_hours: float = 0.0
    loader_hours: float = 0.0
    host_hours: float = 0.0

    @property
    def disk_bytes(self) -> int:
        """Return the largest disk space that the run needs until it ends."""
        return self.temporary_bytes + self.kept_bytes


@cache
def read_network_costs() -> CostTable:
    """Return the costs of all networks; those that experiments/costs.yaml lacks are counted when they are needed."""
    return document_to_dataclass(CountingCostTable, read_yaml(project_root() / "experiments" / "costs.yaml"))


def _traffic(shape: WorkloadShape) -> float:
    """Return the bytes of activations per operation of an encoder, as a multiple of those of a ResNet-50."""

    def bytes_a_multiply_add(shape: WorkloadShape) -> float:
        encoder = read_network_costs().encoder(shape)
        nearest = min(encoder.kept_bytes, key=lambda size: abs(size - shape.image_size))
        return encoder.kept_bytes[nearest] / max(1, encoder.multiply_adds[nearest])

    return bytes_a_multiply_add(shape) / bytes_a_multiply_add(shape._replace(encoder="resnet50_x1", image_size=224))


def estimate_cost(spec: RunSpec, others: Mapping[str, Spec], speeds: MachineSpeeds) -> RunCost:
    """Return the cost of a run.

    For an evaluation, `others` must contain the spec of the evaluated encoder. If the run trains the best of several
    candidates again, `others` must also contain the specs of all candidates.
    """
    work = spec.workload(read_network_costs(), others)
    speed = speeds.speed(work.shape)
    hours = work.flops / (speed.tflops * 1e12 * 3600)
    cost = RunCost(work.shape, work.flops, hours, work.temporary_bytes, work.kept_bytes)
    if speeds.machine.memory_gb is None:
        return cost
    training, depth = spec.training_spec(others), read_network_costs().encoder(work.shape).depth
    host_hours = training.updates * count_passes(training) * host_update_s(training, depth) / 3600
    if speed.runs:
        return replace(cost, host_hours=min(host_hours, hours))
    photographs = read_network_costs().photographs.get(spec.data.dataset)
    images = training.updates * training.update_batch
    cores = speeds.cores_a_gpu * speeds.loader_speed
    loader_hours = images / (photographs.images_s_a_core * cores * 3600) if photographs else 0.0
    return replace(
        cost,
        device_hours=max(hours, loader_hours, host_hours),
        compute_hours=hours,
        loader_hours=loader_hours,
        host_hours=host_hours,
    )


def count_passes(spec: RunSpec) -> int:
    """Return into how many micro-batches an update is split; each takes the host's time."""
    return spec.update_batch // (spec.statistics_batch or spec.update_batch) if spec.is_pretraining else 1


def host_update_s(spec: RunSpec, depth: int) -> float:
    """Return the seconds that each process of a run needs to issue one update with a single micro-batch.

    The time is taken to be linear in the encoder's depth (see `EncoderCost`), and at least that of a ResNet-18.
    A fine-tuning counts as three quarters of an update of BYOL, and a linear evaluation as one quarter.
    """
    python_s = RESNET18_HOST_S + (RESNET50_HOST_S - RESNET18_HOST_S) * max(0, depth - 18) / (50 - 18)
    quarters = 4 if spec.is_pretraining else 3 if isinstance(spec, EndToEndSpec) else 1
    return (python_s + LAUNCH_S) * quarters / 4


def peak_gpu_bytes(spec: RunSpec, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
    """Return the largest amount of memory in bytes that a run needs on each of its GPUs.

    `others` must contain the same specs as for `estimate_cost`. The prediction is for updates that are not compiled.
    Compiled updates need up to 10 % more or less memory; a run tests whether they fit into memory before it uses them.
    With `recomputes`, a pretraining uses activation checkpointing.
    """
    return CUDA_OVERHEAD_BYTES + spec.training_spec(others).gpu_bytes(read_network_costs(), others, workers, recomputes)
