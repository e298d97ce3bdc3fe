"""Predict the operations, disk space and device time of a run."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache

from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.paths import project_root
from harness.planning.machines import Machine
from harness.specs.base import RunSpec, Spec
from harness.specs.costs import CostTable, EncoderCost, MissingCostError, WorkloadShape


@dataclass(frozen=True)
class Speed:
    """The mean speed of one device over whole runs. `runs` is the number of runs that were measured.

    If `runs` is 0, the speed is an assumption.
    """

    tflops: float
    runs: int


@dataclass(frozen=True)
class MachineSpeeds:
    """The machine for which a plan is computed, and its measured speed for each kind of run, encoder and image size."""

    machine: Machine
    measured: Mapping[WorkloadShape, Speed] = field(default_factory=dict)

    def speed(self, shape: WorkloadShape) -> Speed:
        return self.measured.get(shape) or Speed(self.machine.assumed_tflops, 0)


@dataclass(frozen=True)
class RunCost:
    """The cost of one run: its operations, its disk space, and its hours on one device of the planned type.

    `Workload` explains `temporary_bytes` and `kept_bytes`. If the run did not share its GPU, it would cost
    `saved_hours` more.
    """

    shape: WorkloadShape
    flops: float
    device_hours: float
    temporary_bytes: int
    kept_bytes: int = 0
    saved_hours: float = 0.0

    @property
    def disk_bytes(self) -> int:
        """Return the largest disk space that the run needs until it ends."""
        return self.temporary_bytes + self.kept_bytes


@cache
def read_network_costs() -> CostTable:
    """Read experiments/costs.yaml; a test compares the numbers in this file with the real networks."""
    return document_to_dataclass(CostTable, read_yaml(project_root() / "experiments" / "costs.yaml"))


def _count_encoder_cost(shape: WorkloadShape) -> None:
    """Add an encoder at an image size to `costs()`, after counting the operations of the network with torch.

    experiments/costs.yaml lacks most imported encoders, and image sizes that only the user's own sweeps have.
    """
    import torch  # noqa: PLC0415  # takes seconds, and is rarely needed

    from harness.interop.infer_architecture import build_imported_encoder  # noqa: PLC0415  # imports torch
    from harness.models import pass_cost  # noqa: PLC0415  # imports torch

    encoder, _, width = shape.encoder.rpartition("_x")
    image_shape, known = (3, shape.image_size, shape.image_size), read_network_costs().encoders.get(shape.encoder)
    with torch.device("meta"):
        network = build_imported_encoder(encoder, int(width))
    kept = pass_cost.count_activation_bytes(network, image_shape)
    read_network_costs().encoders[shape.encoder] = EncoderCost(
        parameters=sum(parameter.numel() for parameter in network.parameters()),
        features=network.features,
        recomputed=known.recomputed if known else pass_cost.count_recomputation_bytes(network, image_shape) / kept,
        multiply_adds={
            **(known.multiply_adds if known else {}),
            shape.image_size: pass_cost.count_multiply_adds(network, (1, *image_shape)),
        },
        kept_bytes={**(known.kept_bytes if known else {}), shape.image_size: kept},
    )


def estimate_cost(spec: RunSpec, others: Mapping[str, Spec], speeds: MachineSpeeds) -> RunCost:
    """Return the cost of a run.

    For an evaluation, `others` must contain the spec of the evaluated encoder. If the run trains the best of several
    candidates again, `others` must also contain the specs of all candidates.
    """
    try:
        work = spec.workload(read_network_costs(), others)
    except MissingCostError as missing:
        _count_encoder_cost(missing.shape)
        work = spec.workload(read_network_costs(), others)
    per_hour = speeds.speed(work.shape).tflops * 1e12 * 3600
    return RunCost(work.shape, work.flops, work.flops / per_hour, work.temporary_bytes, work.kept_bytes)
