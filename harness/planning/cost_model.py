"""Predict the disk space, GPU memory and device time of a run, based on the measured speed of earlier runs."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache

from harness.config.declarations import project_root, read_as
from harness.config.yaml_document import read_yaml
from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError
from harness.planning.machines import Machine
from harness.specs.base import Run, Spec, subject_of
from harness.specs.costs import Costs, EncoderCost, Form, UncountedError, Work
from harness.specs.kinds import spec_from
from harness.tracking.record import REHEARSAL, UPDATE_CHECKS, Record, RecordError, Runs, read_spec

RESERVED_BYTES = 2e9  # ASSUMED: bytes of GPU memory for CUDA itself and for cuDNN, and bytes that torch cannot use


@dataclass(frozen=True)
class Speed:
    """The mean speed of one device over whole runs. `runs` is the number of runs that were measured.

    If `runs` is 0, the speed is an assumption.
    """

    tflops: float
    runs: int


@dataclass(frozen=True)
class Scale:
    """The machine for which a plan is computed, and its measured speed for each kind of run, encoder and image size."""

    machine: Machine
    measured: Mapping[Form, Speed] = field(default_factory=dict)

    def speed(self, form: Form) -> Speed:
        return self.measured.get(form) or Speed(self.machine.assumed_tflops, 0)


@dataclass(frozen=True)
class Cost:
    """The cost of one run: its operations, its disk space, and its hours on one device of the planned type.

    `Work` explains `temporary_bytes` and `kept_bytes`. If the run did not share its GPU, it would cost `saved_hours`
    more.
    """

    form: Form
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
def costs() -> Costs:
    """Read experiments/costs.yaml; a test compares the numbers in this file with the real networks."""
    return read_as(Costs, read_yaml(project_root() / "experiments" / "costs.yaml"))


def _count(form: Form) -> None:
    """Add an encoder at an image size to `costs()`, after counting the operations of the network with torch.

    experiments/costs.yaml lacks most imported encoders, and image sizes that only the user's own sweeps have.
    """
    import torch  # noqa: PLC0415  # takes seconds, and is rarely needed

    from harness.interop.infer_architecture import build  # noqa: PLC0415  # imports torch
    from harness.models.pass_cost import kept_bytes, multiply_adds, recomputed_bytes  # noqa: PLC0415  # imports torch

    encoder, _, width = form.encoder.rpartition("_x")
    shape, known = (3, form.image_size, form.image_size), costs().encoders.get(form.encoder)
    with torch.device("meta"):
        network = build(encoder, int(width))
    kept = kept_bytes(network, shape)
    costs().encoders[form.encoder] = EncoderCost(
        parameters=sum(parameter.numel() for parameter in network.parameters()),
        features=network.features,
        recomputed=known.recomputed if known else recomputed_bytes(network, shape) / kept,
        multiply_adds={**(known.multiply_adds if known else {}), form.image_size: multiply_adds(network, (1, *shape))},
        kept_bytes={**(known.kept_bytes if known else {}), form.image_size: kept},
    )


def cost(spec: Run, others: Mapping[str, Spec], scale: Scale) -> Cost:
    """Return the cost of a run.

    For an evaluation, `others` must contain the spec of the evaluated encoder. If the run trains the best of several
    candidates again, `others` must also contain the specs of all candidates.
    """
    try:
        done = spec.work(costs(), others)
    except UncountedError as missing:
        _count(missing.form)
        done = spec.work(costs(), others)
    per_hour = scale.speed(done.form).tflops * 1e12 * 3600
    return Cost(done.form, done.flops, done.flops / per_hour, done.temporary_bytes, done.kept_bytes)


def gpu_bytes(spec: Run, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
    """Return the largest amount of memory in bytes that a run needs on each of its GPUs.

    `others` must contain the same specs as in a call of `cost`. The prediction is for updates that are not compiled.
    Compiled updates need up to 10 % more or less memory; a run tests whether they fit into memory before it uses them.
    With `recomputes`, a pretraining computes the activations inside blocks again in the backward pass.
    """
    return RESERVED_BYTES + spec.trained(others).gpu_bytes(costs(), others, workers, recomputes)


def speeds(runs: Runs, machine: Machine) -> dict[Form, Speed]:
    """Return the speed of a machine for each `Form`, which is a combination of kind of run, encoder and image size.

    The speed is the number of operations of all finished runs with the same `Form`, divided by their device time.
    Device time includes reading images. If no run with the same `Form` has finished, the speed that a rehearsal
    measured is used. Without a rehearsal, the speed is that of the trial updates by which a run decides whether to
    compile its networks. Records that are damaged, or whose operations cannot be counted, are skipped; the plan reports
    damaged records elsewhere.
    """
    spent: defaultdict[Form, list[tuple[float, float]]] = defaultdict(list)
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        try:
            record = runs.read(key)
            seconds = 0.0 if record is None else device_seconds(record, machine) * _after_start(record)
            if record is None or seconds <= 0:
                continue
            done = _work(record, runs)
        # a KeyError means that the run used a dataset that its user has deleted since
        except (RecordError, StructureError, ConfigError, OSError, KeyError, json.JSONDecodeError):
            continue
        spent[done.form].append((done.flops, seconds))
    rehearsal = Runs(runs.path.parent / REHEARSAL / "runs")
    return _checked(runs, machine) | _rehearsed(rehearsal, machine) | _averaged(spent)


def _after_start(record: Record) -> float:
    """Return the fraction of a pretraining's time that came after its first update; 1 for other runs.

    A short pretraining spends most of its time on compiling, which does not grow with the number of updates.
    """
    if record.kind != "pretrain" or not record.cost.get("wall_s"):
        return 1.0
    return 1 - record.cost.get("first_update_s", 0.0) / record.cost["wall_s"]


def _averaged(spent: Mapping[Form, Sequence[tuple[float, float]]]) -> dict[Form, Speed]:
    """Return the speed for each `Form`, given the operations and device-seconds of every measured run."""
    return {
        form: Speed(sum(flops for flops, _ in one) / sum(seconds for _, seconds in one) / 1e12, len(one))
        for form, one in spent.items()
    }


def _rehearsed(runs: Runs, machine: Machine) -> dict[Form, Speed]:
    """Return the speeds measured in a rehearsal, without start-up, which takes most of a short run's time."""
    spent: defaultdict[Form, list[tuple[float, float]]] = defaultdict(list)
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        try:
            record = runs.read(key)
            if record is None or not record.cost.get("update_s"):
                continue
            if record.environment.get("device") not in machine.reported:
                continue
            done = _work(record, runs)
            devices = _devices(record) * float(record.environment.get("world", 1))
            flops = done.flops / read_spec(runs, key, Run).updates
            spent[done.form].append((flops, record.cost["update_s"] * devices))
        except (RecordError, StructureError, ConfigError, OSError, ValueError, KeyError, TypeError, ZeroDivisionError):
            continue
    return _averaged(spent)


def _checked(runs: Runs, machine: Machine) -> dict[Form, Speed]:
    """Return the speeds of the trial updates that harness/execution/compile_check.py has stored.

    The speed of compiled updates is used only if they gave the same numbers as updates that are not compiled.
    """
    spent: defaultdict[Form, list[tuple[float, float]]] = defaultdict(list)
    for path in sorted((runs.path.parent / UPDATE_CHECKS).glob("*.json")):
        try:
            told = json.loads(path.read_text(encoding="utf-8"))
            if told["facts"]["device"] not in machine.reported:
                continue
            done = read_spec(runs, told["run"], Run).work(costs(), {})
            usable = ("plain_update_s", "compiled_update_s") if told["agrees"] else ("plain_update_s",)
            update_s = min(told["found"][name] for name in usable)
            spent[done.form].append((done.flops / told["updates"], update_s * told["facts"]["world"]))
        except (RecordError, StructureError, ConfigError, OSError, ValueError, KeyError, TypeError, ZeroDivisionError):
            continue
    return _averaged(spent)


def device_seconds(record: Record, machine: Machine) -> float:
    """Return for how many seconds a finished run has used a device of this type; return 0 for any other run.

    The seconds of all workers are added up, and multiplied by the number of CPU cores or the fraction of a GPU that
    each worker had. If a run was trained together with others, the time of all of them counts, because the run would
    have taken about as long alone.
    """
    if record.state != "done" or record.environment.get("device") not in machine.reported:
        return 0.0
    return (record.cost.get("worker_s", 0.0) + record.cost.get("companions_worker_s", 0.0)) * _devices(record)


def _devices(record: Record) -> float:
    """Return the number of CPU cores, or the fraction of a GPU, that each worker of a run had."""
    amount = "threads" if record.environment.get("device") == "cpu" else "gpu_share"
    return float(record.environment.get(amount, 1))


def _work(record: Record, runs: Runs) -> Work:
    spec = spec_from(record.spec, Run)
    subject = subject_of(spec)
    return spec.work(costs(), {key: read_spec(runs, key) for key in (subject, *spec.repeats) if key is not None})
