"""Measure the load of the CPU and the GPU during a run, for the "System metrics" tab of MLflow.

The names are MLflow's. Its own monitor is not used, because workers do not import MLflow. The values go to a separate
log, because they differ in every repetition of a run.
"""

import os
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import fmean

import psutil
import torch

from harness.core.errors import first_line
from harness.tracking.records import SYSTEM_METRICS_FILE, MetricLog, RecordError

SAMPLE_INTERVAL_S = 1.0
# A point is the mean of the samples of at least 10 s, and of 2 % of the time so far. A week then has 400 points.
MIN_POINT_S = 10.0
POINT_SHARE = 0.02
STOP_TIMEOUT_S = 5.0  # the driver of a faulty GPU may never answer


@contextmanager
def log_system_metrics(folders: Sequence[Path], device: torch.device) -> Iterator[None]:
    """Log the system metrics to each of these attempt folders. A thread does the work, so no error reaches the run."""
    if not folders:
        yield
        return
    logs = [MetricLog(folder / SYSTEM_METRICS_FILE) for folder in folders]
    stop = threading.Event()
    thread = threading.Thread(target=_monitor, args=(logs, device, stop), name="system metrics", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(STOP_TIMEOUT_S)


def _monitor(logs: Sequence[MetricLog], device: torch.device, stop: threading.Event) -> None:
    measures_gpu = device.type == "cuda"
    samples = defaultdict[str, list[float]](list)
    started = logged = time.monotonic()
    psutil.cpu_percent(percpu=True)  # each call returns the load since the previous call
    while not stop.wait(SAMPLE_INTERVAL_S):
        sample = _measure_host()
        if measures_gpu:
            try:
                sample |= _measure_gpu(device)
            except Exception as error:  # torch and NVML have many types of errors, as for a partitioned GPU (MIG)
                print(f"the GPU's utilisation cannot be measured: {first_line(error)}", file=sys.stderr)
                measures_gpu = False
        for name, value in sample.items():
            samples[name].append(value)
        now = time.monotonic()
        if now - logged >= max(MIN_POINT_S, POINT_SHARE * (now - started)):
            _log_means(logs, samples)
            samples.clear()
            logged = now
    if samples:
        _log_means(logs, samples)


def _log_means(logs: Sequence[MetricLog], samples: dict[str, list[float]]) -> None:
    means = {f"system/{name}": round(fmean(values), 1) for name, values in samples.items()}
    for log in logs:
        with suppress(OSError, RecordError):  # if the storage fails, the run itself says so
            log.drop_after(0)  # a crash or a full disk may have left an incomplete line
            log.append(0, means)


def _measure_host() -> dict[str, float]:
    """Return the memory in use, and the load of the cores that this process may use, such as those of a SLURM job."""
    loads = psutil.cpu_percent(percpu=True)
    if hasattr(os, "sched_getaffinity"):  # macOS lacks it
        usable = os.sched_getaffinity(0)
        loads = [load for core, load in enumerate(loads) if core in usable] or loads  # a container may renumber cores
    memory = psutil.virtual_memory()
    return {
        "cpu_utilization_percentage": fmean(loads),
        "system_memory_usage_megabytes": memory.used / 1e6,
        "system_memory_usage_percentage": 100 * memory.used / memory.total,
    }


def _measure_gpu(device: torch.device) -> dict[str, float]:
    """Return what nvidia-smi shows for this GPU. torch asks NVML, which does not wait for any kernel."""
    used_bytes = torch.cuda.device_memory_used(device)
    return {
        "gpu_0_utilization_percentage": torch.cuda.utilization(device),
        "gpu_0_memory_usage_megabytes": used_bytes / 1e6,
        "gpu_0_memory_usage_percentage": 100 * used_bytes / torch.cuda.get_device_properties(device).total_memory,
    }
