"""Measure the speed of a machine from the records of earlier runs, also of a GPU that machines.yaml does not list."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from harness.core.errors import ConfigError
from harness.core.from_dict import StructureError
from harness.launch.cost_model import MachineSpeeds, Speed, read_network_costs
from harness.launch.machines import Machine, find_machine, find_machine_name, read_machines
from harness.specs.base import RunSpec, find_encoder_key
from harness.specs.costs import Workload, WorkloadShape
from harness.specs.kinds import parse_spec
from harness.tracking.record import Record, RecordError
from harness.tracking.runs_folder import RunsFolder
from harness.tracking.spec_file import read_spec

REFERENCE_MACHINE = "a100"  # gives an unlisted GPU the ratios between the speeds of networks and of precisions


def measured_speeds(runs: RunsFolder, machine: Machine) -> dict[WorkloadShape, Speed]:
    """Return the speed of a machine for each `WorkloadShape`, that is, kind, encoder, image size and precision.

    The speed is the number of operations of all finished runs with the same `WorkloadShape`, divided by their device
    time. Device time includes reading images. If no run with the same `WorkloadShape` has finished, the speed that a
    rehearsal measured is used. Records that are damaged, or whose operations cannot be counted, are skipped; the
    plan reports damaged records elsewhere.
    """
    samples: defaultdict[WorkloadShape, list[tuple[float, float]]] = defaultdict(list)
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        try:
            record = runs.read(key)
            seconds = 0.0 if record is None else device_seconds(record, machine) * _fraction_after_first_update(record)
            if record is None or seconds <= 0:
                continue
            work = _recorded_work(record, runs)
        # a KeyError means that the run used a dataset that its user has deleted since
        except (RecordError, StructureError, ConfigError, OSError, KeyError, json.JSONDecodeError):
            continue
        samples[work.shape].append((work.flops, seconds))
    return _rehearsal_speeds(runs.rehearsed, machine) | _mean_speeds(samples)


def _fraction_after_first_update(record: Record) -> float:
    """Return the fraction of a pretraining's time that came after its first update; 1 for other runs.

    A short pretraining spends most of its time on compiling, which does not grow with the number of updates.
    """
    if record.kind != "pretrain" or not record.cost.get("wall_s"):
        return 1.0
    return 1 - record.cost.get("first_update_s", 0.0) / record.cost["wall_s"]


def _mean_speeds(samples: Mapping[WorkloadShape, Sequence[tuple[float, float]]]) -> dict[WorkloadShape, Speed]:
    """Return the speed for each `WorkloadShape`, given the operations and device-seconds of every measured run."""
    return {
        form: Speed(
            sum(flops for flops, _ in measurements) / sum(seconds for _, seconds in measurements) / 1e12,
            len(measurements),
        )
        for form, measurements in samples.items()
    }


def _rehearsal_speeds(runs: RunsFolder, machine: Machine) -> dict[WorkloadShape, Speed]:
    """Return the speeds measured in a rehearsal, without start-up, which takes most of a short run's time."""
    samples: defaultdict[WorkloadShape, list[tuple[float, float]]] = defaultdict(list)
    for key in runs.keys():  # noqa: SIM118  # Runs is not a mapping
        try:
            record = runs.read(key)
            if record is None or not record.cost.get("update_s"):
                continue
            if record.environment.get("device") not in machine.reported:
                continue
            work = _recorded_work(record, runs)
            devices = _devices_per_worker(record) * float(record.environment.get("world", 1))
            flops = work.flops / read_spec(runs, key, RunSpec).updates
            samples[work.shape].append((flops, record.cost["update_s"] * devices))
        except (RecordError, StructureError, ConfigError, OSError, ValueError, KeyError, TypeError, ZeroDivisionError):
            continue
    return _mean_speeds(samples)


def device_seconds(record: Record, machine: Machine) -> float:
    """Return for how many seconds a finished run has used a device of this type; return 0 for any other run.

    The seconds of all workers are added up, and multiplied by the number of CPU cores or the fraction of a GPU that
    each worker had. If a run was trained together with others, the time of all of them counts, because the run would
    have taken about as long alone.
    """
    if record.state != "done" or record.environment.get("device") not in machine.reported:
        return 0.0
    worker_s = record.cost.get("worker_s", 0.0) + record.cost.get("companions_worker_s", 0.0)
    return worker_s * _devices_per_worker(record)


def _devices_per_worker(record: Record) -> float:
    """Return the number of CPU cores, or the fraction of a GPU, that each worker of a run had."""
    amount = "threads" if record.environment.get("device") == "cpu" else "gpu_share"
    return float(record.environment.get(amount, 1))


def _recorded_work(record: Record, runs: RunsFolder) -> Workload:
    spec = parse_spec(record.spec, RunSpec)
    encoder_key = find_encoder_key(spec)
    return spec.workload(
        read_network_costs(),
        {key: read_spec(runs, key) for key in (encoder_key, *spec.retrain_candidates) if key is not None},
    )


def find_gpu(name: str, runs: RunsFolder) -> Machine:
    """Return the machine that `--gpu` names: by its entry in machines.yaml, or as torch reports it.

    An unlisted GPU is the reference machine, made as much faster or slower as the measurements say. The measurement
    with the best ratio counts, because the others may have waited for the loader or the host.
    """
    listed = name if name in read_machines() else find_machine_name(name)
    recorded = {} if listed else _list_unlisted_gpus(runs)
    if name not in recorded:
        return find_machine(listed or name, "--gpu", unlisted=recorded)
    reference = find_machine(REFERENCE_MACHINE, "--gpu")
    gpu = replace(reference, device=name, reported=(name,), memory_gb=recorded[name] or reference.memory_gb)
    predicted, measured = MachineSpeeds(gpu), measured_speeds(runs, gpu)
    ratio = max((speed.tflops / predicted.speed(shape).tflops for shape, speed in measured.items()), default=1.0)
    peaks = {precision: ratio * peak for precision, peak in gpu.peak_tflops.items()}
    return replace(gpu, peak_tflops=peaks, memory_tb_s=ratio * gpu.memory_tb_s)


def _list_unlisted_gpus(runs: RunsFolder) -> dict[str, float]:
    """Return the memory in GB of each unlisted GPU that a run or a rehearsal has used; 0 if no record has it."""
    listed = {device for machine in read_machines().values() for device in machine.reported}
    memory_gb: dict[str, float] = {}
    for folder in (runs, runs.rehearsed):
        keys = folder.keys()
        for key in keys:
            with suppress(RecordError):  # the plan reports damaged records elsewhere
                environment = record.environment if (record := folder.read(key)) else {}
                if isinstance(device := environment.get("device"), str) and device not in listed:
                    memory_gb[device] = float(environment.get("gpu_memory_gb", memory_gb.get(device, 0)))
    return memory_gb
