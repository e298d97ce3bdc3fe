"""Estimate the FLOPs, time, disk space and GPU memory of a run.

A spec computes its FLOPs and bytes from per-network counts (`read_network_costs`). The time follows from a speed,
which is measured from the records of earlier runs if there are any (`measured_speeds`), and otherwise assumed.
Assumed speeds are those with FFCV, whether or not it is installed.
"""

import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import cache, partial
from pathlib import Path

import yaml

from harness.config.site_settings import data_folder, home_folder
from harness.config.yaml_document import document_to_dataclass, read_yaml
from harness.core.errors import UserError
from harness.core.files import write_atomically
from harness.core.from_dict import StructureError, from_dict
from harness.core.paths import project_root
from harness.execution.progress_file import read_progress
from harness.planning.machines import Machine, find_machine, find_machine_name, index_by_device, read_machines
from harness.specs.base import INFERENCE_BATCH, EndToEndSpec, RunSpec, Spec, find_encoder_key
from harness.specs.costs import (
    INFERENCE_MAPS,
    PARAMETER_BYTES,
    CostTable,
    DenseNetworkCost,
    EncoderCost,
    Workload,
    WorkloadShape,
)
from harness.specs.datasets import MANIFEST, dataset_facts
from harness.specs.kinds import parse_spec
from harness.tracking.records import Record, RunsFolder, read_spec

DEFAULT_CORES_A_GPU = 12  # ASSUMED if the site does not say how many CPU cores each GPU has
# MEASURED by `python -m bench.step_host` at commit f0fafc01, on a 2.0 GHz Xeon: seconds of Python overhead per step of
# BYOL with SyncBatchNorm, excluding the time in compiled graphs. The host of an H200 needed 43 ms for a whole step of a
# ResNet-50 without SyncBatchNorm, and 5 ms with the CUDA graph, which plans ignore (docs/benchmarks.md).
RESNET18_HOST_S = 0.0225
RESNET50_HOST_S = 0.0432
# ASSUMED: kernel launch time per step; an H200 ran 1,468 kernels, at 3 to 4 microseconds per launch.
LAUNCH_S = 0.005
CACHED_UPDATE_S = 0.001  # ASSUMED: seconds of Python overhead per step of a linear probe on cached features
# The seconds in which a run builds its networks, opens its data and saves its results, however short it is.
CPU_SETUP_S = 1.0  # MEASURED: the shortest linear probe in docs/results/laptop.json.gz takes 1.4 s with its steps
GPU_SETUP_S = 5.0  # ASSUMED: a GPU also tests itself, and tries cuDNN's algorithms
FIT_S = 0.07  # MEASURED: a logistic regression of 10 classes on 1,080 images with 64 features, on an AMD EPYC
# A run may be this many times slower than assumed. The lowest published speed of an H100 is half of the assumed
# speed, and a 2.0 GHz Xeon took 1.4 to 2 times as long as the assumed CPU core.
UNMEASURED_SLOWDOWN = 2
# MEASURED: a core of an AMD EPYC with bfloat16 instructions. On two cores, a step of BYOL in `make accept-imagenette`
# took 3.5 s.
RESNET18_CPU_BFLOAT16_TFLOPS = 0.35
# A core's time to decode and crop a JPEG file. This line fits the measurements of ImageNet in experiments/costs.yaml.
DECODING_S_AN_IMAGE = 0.26e-3
DECODING_S_A_BYTE = 11.1e-9
CUDA_OVERHEAD_BYTES = 2e9  # ASSUMED: bytes of GPU memory for CUDA itself and for cuDNN, and bytes that torch cannot use
REFERENCE_MACHINE = "a100"  # unlisted GPUs borrow this GPU's relative speeds across networks and precisions
COSTS_FOLDER = "costs"  # in HARNESS_HOME; it may be deleted at any time
COUNTER_VERSION = 1  # raise this number if a change to the counter or to a network makes stored counts wrong


@dataclass(frozen=True)
class Speed:
    """The mean speed of one device over whole runs. `runs` is the number of runs that were measured.

    If `runs` is 0, the speed is an assumption. `cores` is the fewest CPU cores that a worker of these runs had.
    `includes_setup` is false if the speed is that of the steps alone, as in a smoke test.
    """

    tflops: float
    runs: int
    cores: int = DEFAULT_CORES_A_GPU
    includes_setup: bool = True


@dataclass(frozen=True)
class MachineSpeeds:
    """The machine for which a plan is computed, and its measured speed for each `WorkloadShape`."""

    machine: Machine
    measured: Mapping[WorkloadShape, Speed] = field(default_factory=dict)
    cores_a_gpu: int = DEFAULT_CORES_A_GPU
    has_bfloat16_cpu: bool = False

    def speed(self, shape: WorkloadShape) -> Speed:
        """Return the measured speed for a workload, or the assumed speed if there is no measurement."""
        if shape in self.measured:
            return self.measured[shape]
        if self.machine.memory_gb is None:
            return Speed(self._predict_cpu_tflops(shape), runs=0)
        resnet50 = replace(shape, encoder="resnet50_x1", image_size=224)
        traffic = _bytes_a_multiply_add(shape) / _bytes_a_multiply_add(resnet50)
        return Speed(self.machine.predict_tflops(shape.precision, traffic), runs=0)

    def _predict_cpu_tflops(self, shape: WorkloadShape) -> float:
        """Return a core's speed. Compute limits it, but with bfloat16 instructions, memory traffic may do so too."""
        usual = self.machine.predict_tflops(shape.precision)
        if shape.precision != "bfloat16" or not self.has_bfloat16_cpu:
            return usual
        resnet18 = replace(shape, encoder="resnet18_x1", image_size=128)
        traffic = _bytes_a_multiply_add(shape) / _bytes_a_multiply_add(resnet18)
        return max(usual, RESNET18_CPU_BFLOAT16_TFLOPS / max(1.0, traffic))


@dataclass(frozen=True)
class RunCost:
    """The cost of one run: its FLOPs, its disk space, and its hours on one device of the planned type.

    `Workload` explains `temporary_bytes` and `kept_bytes`.

    On a GPU without a measured speed, a run takes the largest of `compute_hours` (the GPU), `loader_hours` (the cores
    that decode its images) and `host_hours` (the process that launches kernels). A measured speed includes all three;
    then only `host_hours` is given, because it limits what more GPUs can gain. `device_hours` also includes the
    `fixed_hours`, which neither a shorter run nor more devices reduce.
    """

    shape: WorkloadShape
    flops: float
    device_hours: float
    temporary_bytes: int
    kept_bytes: int = 0
    compute_hours: float = 0.0
    loader_hours: float = 0.0
    host_hours: float = 0.0
    fixed_hours: float = 0.0

    @property
    def disk_bytes(self) -> int:
        """Return the run's peak disk usage."""
        return self.temporary_bytes + self.kept_bytes


def estimate_cost(spec: RunSpec, others: Mapping[str, Spec], speeds: MachineSpeeds) -> RunCost:
    """Return the cost of a run.

    For an evaluation, `others` must contain the spec of the evaluated encoder. If the run trains the best of several
    candidates again, `others` must also contain the specs of all candidates.
    """
    work = spec.workload(read_network_costs(), others)
    cost = _estimate_steps(spec, work, others, speeds)
    if work.shape in speeds.measured and speeds.measured[work.shape].includes_setup:
        return cost
    setup_s = CPU_SETUP_S if speeds.machine.memory_gb is None else GPU_SETUP_S
    fixed_hours = (setup_s + work.fits * FIT_S) / 3600
    return replace(cost, device_hours=cost.device_hours + fixed_hours, fixed_hours=fixed_hours)


def _estimate_steps(spec: RunSpec, work: Workload, others: Mapping[str, Spec], speeds: MachineSpeeds) -> RunCost:
    """Return the part of a run's cost that grows with its length."""
    networks = read_network_costs()
    speed = speeds.speed(work.shape)
    hours = work.flops / (speed.tflops * 1e12 * 3600)
    cost = RunCost(work.shape, work.flops, hours, work.temporary_bytes, work.kept_bytes)
    training = spec.training_spec(others)
    if speeds.machine.memory_gb is None:
        if training.encoder_passes or speed.runs:
            return cost
        # steps on cached features are so cheap that Python overhead matters even on a CPU
        return replace(cost, device_hours=hours + training.updates * CACHED_UPDATE_S / 3600)

    passes = training.updates * count_passes(training)
    host_hours = passes * host_update_s(training, networks.encoder(work.shape).depth) / 3600
    if speed.runs and speeds.cores_a_gpu >= min(speed.cores, DEFAULT_CORES_A_GPU):
        return replace(cost, host_hours=min(host_hours, hours))

    loader_hours = 0.0
    if spec.data.store != "raw":
        images_s = speeds.cores_a_gpu / predict_decoding_s(spec.data.dataset)
        loader_hours = training.decoded_images / (images_s * 3600)
    if speed.runs:  # it was measured with more cores
        return replace(cost, device_hours=max(hours, loader_hours), host_hours=min(host_hours, hours))
    return replace(
        cost,
        device_hours=max(hours, loader_hours, host_hours),
        compute_hours=hours,
        loader_hours=loader_hours,
        host_hours=host_hours,
    )


def predict_decoding_s(dataset: str) -> float:
    """Return the seconds in which a core decodes and crops an image: as measured, or else from the size of its file."""
    costs = read_network_costs()
    if dataset in costs.photographs:
        return 1 / costs.photographs[dataset].images_s_a_core
    try:
        manifest = data_folder() / dataset / MANIFEST
        image_bytes = _read_image_bytes(manifest, manifest.stat().st_mtime_ns)
    except OSError, ValueError, LookupError, TypeError, ZeroDivisionError:  # it has not been prepared
        original, _, longest_side = dataset.partition("-")
        image_bytes = costs.image_bytes.get(original, costs.photographs["imagenet"].image_bytes)
        if resized := costs.photographs.get(f"imagenet-{longest_side}"):
            image_bytes = min(image_bytes, resized.image_bytes)
    return DECODING_S_AN_IMAGE + DECODING_S_A_BYTE * image_bytes


@cache
def _read_image_bytes(manifest: Path, _written_ns: int) -> float:
    """Return the mean size of a prepared dataset's training images."""
    content = json.loads(manifest.read_bytes())
    return float(content["files"]["train.beton"]["bytes"] / (content["counts"]["train"] + content["counts"]["valid"]))


def add_snapshots(cost: RunCost, count: int) -> RunCost:
    """Return the cost of a pretraining run that also keeps `count` snapshots of its encoder."""
    encoder_bytes = PARAMETER_BYTES * read_network_costs().encoder(cost.shape).parameters
    return replace(cost, kept_bytes=cost.kept_bytes + count * encoder_bytes)


def estimate_rescoring_cost(spec: RunSpec, speeds: MachineSpeeds) -> RunCost:
    """Return the cost of re-evaluating a pretraining run's classifier: one forward pass per test image."""
    networks = read_network_costs()
    shape = spec.workload(networks, {}).shape
    _, multiply_adds = networks.encoder_cost(shape)
    flops = 2.0 * multiply_adds * dataset_facts(spec.data.dataset).images("test")
    return RunCost(shape, flops, flops / (speeds.speed(shape).tflops * 1e12 * 3600), temporary_bytes=0)


def rescoring_gpu_bytes(shape: WorkloadShape) -> float:
    """Return the GPU memory needed to re-evaluate a pretraining run's classifier."""
    networks = read_network_costs()
    weights = PARAMETER_BYTES * networks.encoder(shape).parameters
    return CUDA_OVERHEAD_BYTES + weights + INFERENCE_BATCH * networks.transient_bytes(shape, INFERENCE_MAPS)


def count_passes(spec: RunSpec) -> int:
    """Return the number of micro-batches per optimizer step; each adds host overhead."""
    if spec.is_pretraining and spec.bn_batch_size:
        return spec.global_batch_size // spec.bn_batch_size
    return 1


def host_update_s(spec: RunSpec, depth: int) -> float:
    """Return each process's host overhead, in seconds, for a step with a single micro-batch.

    The time is assumed to be linear in the encoder's depth (see `EncoderCost`), with ResNet-18 as the minimum.
    """
    if not spec.encoder_passes:
        return CACHED_UPDATE_S
    python_s = RESNET18_HOST_S + (RESNET50_HOST_S - RESNET18_HOST_S) * max(0, depth - 18) / (50 - 18)
    pretraining_s = python_s + LAUNCH_S
    if spec.is_pretraining:
        return pretraining_s
    if isinstance(spec, EndToEndSpec):  # it has no target network
        return pretraining_s * 3 / 4
    return pretraining_s / 4  # a frozen encoder has no backward pass either


def peak_gpu_bytes(spec: RunSpec, others: Mapping[str, Spec], workers: int, recomputes: bool = False) -> float:
    """Return a run's peak memory per GPU, without torch.compile.

    `others` must contain the same specs as for `estimate_cost`. With `recomputes`, pretraining uses activation
    checkpointing.
    """
    return CUDA_OVERHEAD_BYTES + spec.training_spec(others).gpu_bytes(read_network_costs(), others, workers, recomputes)


def _bytes_a_multiply_add(shape: WorkloadShape) -> float:
    """Return the bytes of activations that an encoder stores per multiply-add."""
    encoder = read_network_costs().encoder(shape)
    nearest = min(encoder.kept_bytes, key=lambda size: abs(size - shape.image_size))
    return encoder.kept_bytes[nearest] / max(1, encoder.multiply_adds[nearest])


@cache
def read_network_costs() -> CostTable:
    """Return the FLOP and memory counts of all networks.

    experiments/costs.yaml covers the networks in the papers' tables. Other networks are counted on first use and cached
    in HARNESS_HOME, so that only the first plan for a new encoder or image size imports torch.
    """
    return document_to_dataclass(CountingCostTable, read_yaml(project_root() / "experiments" / "costs.yaml"))


@dataclass(frozen=True, kw_only=True)
class CountingCostTable(CostTable):
    """The content of experiments/costs.yaml, extended on demand with other networks."""

    def count[C: (EncoderCost, DenseNetworkCost)](
        self, cost_class: type[C], shape: WorkloadShape, height: int, width: int
    ) -> C:
        """Return a network's cost from the cache, or count and cache it."""
        home = home_folder()
        task = "encoder" if cost_class is EncoderCost else shape.kind
        digest = hashlib.sha256(json.dumps([COUNTER_VERSION, shape.encoder]).encode()).hexdigest()
        path = home / COSTS_FOLDER / f"{task}-{digest[:16]}-{height}x{width}.yaml"
        with suppress(OSError, UnicodeError, yaml.YAMLError, StructureError):  # a missing or damaged count is repeated
            return from_dict(cost_class, yaml.safe_load(path.read_text(encoding="utf-8")))

        from harness.planning import cost_counter  # noqa: PLC0415  # imports torch

        if cost_class is EncoderCost:
            counted = asdict(cost_counter.count_encoder(RunsFolder(home / "runs"), shape.encoder_spec, height))
        else:
            counted = asdict(cost_counter.count_dense_network(shape.encoder_spec, task, height, width))
        with suppress(OSError):  # planning must also work with a read-only HARNESS_HOME
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(path, f"# {shape.encoder}\n{yaml.safe_dump(counted, sort_keys=False)}".encode())
        return from_dict(cost_class, counted)


def measured_speeds(store: RunsFolder, machine: Machine) -> dict[WorkloadShape, Speed]:
    """Return a machine's speed for each workload, measured from earlier runs or, failing that, smoke tests.

    The speed is the runs' total FLOPs divided by their device time, which includes data loading.
    """
    smoke_tests = _measure_speeds(store.smoke_tests, machine, _time_smoke_test_run)
    of_steps = {shape: replace(speed, includes_setup=False) for shape, speed in smoke_tests.items()}
    return of_steps | _measure_speeds(store, machine, partial(_time_run, store))


def _measure_speeds(
    store: RunsFolder, machine: Machine, time_run: Callable[[Record, Machine], float]
) -> dict[WorkloadShape, Speed]:
    """Return the speeds of the runs in a folder; `time_run` returns a run's device-seconds, or 0 to skip the run."""
    flops = defaultdict[WorkloadShape, float](float)
    seconds = defaultdict[WorkloadShape, list[float]](list)
    cores = defaultdict[WorkloadShape, list[int]](list)
    for record in store.read_all(store.keys()).values():
        try:
            run_s = time_run(record, machine)
            if run_s <= 0:
                continue
            work = _read_workload(record, store)
            threads = int(record.environment.get("threads", DEFAULT_CORES_A_GPU))
        # The plan reports damaged records elsewhere. A DataError means that the run's dataset has been deleted.
        except UserError, OSError, KeyError, ValueError, TypeError, ZeroDivisionError:
            continue
        flops[work.shape] += work.flops
        seconds[work.shape].append(run_s)
        cores[work.shape].append(threads)
    return {
        shape: Speed(flops[shape] / sum(times) / 1e12, len(times), min(cores[shape]))
        for shape, times in seconds.items()
    }


def _time_run(store: RunsFolder, record: Record, machine: Machine) -> float:
    """Return the device-seconds of a whole run. For a running or interrupted pretraining run, extrapolate them."""
    if record.state != "running" or record.kind != "pretrain":
        return _time_finished_run(record, machine)
    progress = read_progress(store.attempt_folder(record.key))
    if not (progress and progress.steady_updates_per_s) or record.environment.get("device") not in machine.reported:
        return 0.0
    devices = _devices_per_worker(record) * float(record.environment.get("world", 1))
    return progress.total / progress.steady_updates_per_s * devices


def _time_finished_run(record: Record, machine: Machine) -> float:
    """Return the device-seconds of a finished run. For pretraining, exclude the first step, which compiles."""
    seconds = device_seconds(record, machine)
    if record.kind == "pretrain" and record.cost.get("wall_s"):
        seconds *= 1 - record.cost.get("first_update_s", 0.0) / record.cost["wall_s"]
    return seconds


def _time_smoke_test_run(record: Record, machine: Machine) -> float:
    """Return the device-seconds of a smoke test run's steps, excluding start-up, which dominates such a short run."""
    if not record.cost.get("update_s") or record.environment.get("device") not in machine.reported:
        return 0.0
    spec = parse_spec(record.spec, RunSpec)
    if not spec.encoder_passes:  # the step time does not include feature extraction
        return 0.0
    devices = _devices_per_worker(record) * float(record.environment.get("world", 1))
    return spec.updates * record.cost["update_s"] * devices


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


def _read_workload(record: Record, store: RunsFolder) -> Workload:
    spec = parse_spec(record.spec, RunSpec)
    others: dict[str, Spec] = {key: read_spec(store, key) for key in spec.retrain_candidates}
    if encoder_key := find_encoder_key(spec):
        others[encoder_key] = read_spec(store, encoder_key)
    return spec.workload(read_network_costs(), others)


def find_gpu(name: str, store: RunsFolder) -> Machine:
    """Return the machine that `--gpu` names: by its entry in machines.yaml, or as torch reports it.

    An unlisted GPU is modelled as the reference machine, scaled by the ratio of measured to assumed speed. The best
    ratio is used, because slower runs may have been limited by the loader or the host.
    """
    listed = name if name in read_machines() else find_machine_name(name)
    if listed:
        return find_machine(listed, "--gpu")
    memories_gb = _list_unlisted_gpus(store)
    if name not in memories_gb:
        return find_machine(name, "--gpu", unlisted=memories_gb)  # raises the error that lists all names

    reference = find_machine(REFERENCE_MACHINE, "--gpu")
    gpu = replace(reference, device=name, reported=(name,), memory_gb=memories_gb[name] or reference.memory_gb)
    assumed = MachineSpeeds(gpu)
    ratios = [speed.tflops / assumed.speed(shape).tflops for shape, speed in measured_speeds(store, gpu).items()]
    ratio = max(ratios, default=1.0)
    peaks = {precision: ratio * peak for precision, peak in gpu.peak_tflops.items()}
    return replace(gpu, peak_tflops=peaks, memory_tb_s=ratio * gpu.memory_tb_s)


def _list_unlisted_gpus(store: RunsFolder) -> dict[str, float]:
    """Return the memory in GB of each unlisted GPU that a run or a smoke test has used; 0 if no record has it."""
    listed = index_by_device()
    memories_gb: dict[str, float] = {}
    for folder in (store, store.smoke_tests):
        for record in folder.read_all(folder.keys()).values():
            device = record.environment.get("device")
            if isinstance(device, str) and device not in listed:
                memories_gb[device] = float(record.environment.get("gpu_memory_gb", memories_gb.get(device, 0)))
    return memories_gb
