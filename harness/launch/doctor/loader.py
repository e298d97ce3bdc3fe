"""Benchmark the pretraining data loader on all workers at once, with a cold and then a warm page cache."""

import math
import os
import secrets
import time
from collections.abc import Collection, Generator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import cast

import numpy as np
import torch

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.core.text import pluralize
from harness.data.augmentation.random_params import ViewParams, draw_view_params
from harness.data.loading.batch import Batch
from harness.data.loading.loader import Loader
from harness.data.loading.sampler import epoch_permutation
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.launch.doctor.check_result import (
    STORAGE_LIMIT_S,
    STORAGE_REMEDY,
    CheckResult,
    call_with_time_limit,
    explain_error,
)
from harness.launch.doctor.workers import Worker, ask_workers, merge_nodes
from harness.planning.machines import index_by_device
from harness.planning.plan import Plan, PlannedRun
from harness.planning.site import Site
from harness.specs.pretraining import PretrainSpec
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.specs.views import ViewSpec
from harness.training.batches import CHUNK_IMAGES

TIMED_S = 10.0
BATCH = 128


@dataclass(frozen=True)
class Reading:
    """The images that one worker loads: their positions in a file, and the views with their sizes."""

    file: Path
    positions: Integers
    views: Sequence[tuple[ViewSpec, int]]
    threads: int
    style: ViewStyle = PAPER_STYLE


@dataclass(frozen=True)
class LoaderSpeed:
    """The images per second of one worker, read from storage and from the page cache, and the name of its GPU."""

    cold: float
    warm: float
    gpu_name: str


def check_loader(
    workers: Sequence[Worker], plan: Plan, site: Site, copying_hosts: Collection[str]
) -> list[CheckResult]:
    """Report the worker whose loader is slowest relative to its GPU; nothing if no pretraining run reads JPEGs.

    On `copying_hosts`, runs read a copy on the node's disk, so the speed of shared storage does not matter there.
    """
    try:
        chosen = call_with_time_limit(partial(_choose_pretraining, plan, site), STORAGE_LIMIT_S)
        if chosen is None:
            return []
        run, dataset = chosen
        positions = call_with_time_limit(partial(dataset.positions, run.spec.training_split), STORAGE_LIMIT_S)
    except (OSError, DataError) as error:
        return [explain_error("loader", "HARNESS_DATA", error, STORAGE_REMEDY)]

    # Workers read disjoint images. The random seed avoids images that the file server cached in an earlier check.
    order = positions[epoch_permutation(len(positions), seed=secrets.randbits(31), epoch=0)]
    file = dataset.beton_path(run.spec.training_split)
    views = cast(PretrainSpec, run.spec).sized_views()
    readings = {}
    for rank, worker in enumerate(workers):
        share = order[rank :: len(workers)][:CHUNK_IMAGES]
        readings[worker] = Reading(file, share, views, worker.threads, run.spec.data.style)

    # Two rounds, so that all workers have started and compiled before any is timed.
    remedy = f"check the file system on that node, and the files with `harness prepare {run.dataset} --check`"
    calls = {worker: partial(prepare_cold_read, reading) for worker, reading in readings.items()}
    prepared, failures = ask_workers(calls, "loader", remedy)
    timings = {worker: partial(time_loader, readings[worker], worker.gpu) for worker in prepared}
    speeds, later_failures = ask_workers(timings, "loader", remedy)
    results = merge_nodes(failures + later_failures)
    if not speeds:
        return results
    if plan.speeds.machine.memory_gb is None:
        # CPU profiles use such small networks that the required throughput cannot be derived from a GPU's speed.
        slowest = min(speeds, key=lambda worker: speeds[worker].cold)
        result = CheckResult("ok", "loader", "", _describe_speed(speeds[slowest], slowest.threads))
    else:
        needed = {worker: _predict_images_per_s(run, plan, speed.gpu_name) for worker, speed in speeds.items()}
        expected = {
            worker: speed.warm if worker.host in copying_hosts else speed.cold for worker, speed in speeds.items()
        }
        slowest = min(speeds, key=lambda worker: expected[worker] / needed[worker])
        result = judge_loader(speeds[slowest], needed[slowest], slowest.threads, slowest.host in copying_hosts)
    return [*results, replace(result, where=slowest.host)]


def _choose_pretraining(plan: Plan, site: Site) -> tuple[PlannedRun, Dataset] | None:
    """Return the missing pretraining run that needs the highest JPEG throughput and whose data is prepared."""
    missing = plan.without_rescoring().missing
    # a custom transform does not use the loader that is timed here
    pretrainings = [run for run in missing if run.spec.is_pretraining and not run.cost.shape.transform]
    fastest_by_dataset: dict[str, PlannedRun] = {}
    for run in sorted(pretrainings, key=lambda run: run.images_per_s, reverse=True):
        fastest_by_dataset.setdefault(run.dataset, run)
    for name, run in fastest_by_dataset.items():
        try:
            dataset = open_dataset(name, site.data)
        except DataError:  # already reported by check_datasets
            continue
        if dataset.manifest.encoding == "jpeg":
            return run, dataset
    return None


def _predict_images_per_s(run: PlannedRun, plan: Plan, gpu_name: str) -> float:
    """Return a run's images per second on a GPU; fall back to the planned device if the GPU is unknown."""
    planned = plan.speeds.machine
    found = index_by_device().get(gpu_name, planned)
    return run.images_per_s * found.assumed_tflops / planned.assumed_tflops


def _describe_speed(speed: LoaderSpeed, threads: int) -> str:
    return f"{speed.cold:,.0f} images/s uncached, {speed.warm:,.0f} cached, on {pluralize(threads, 'core')}"


def judge_loader(speed: LoaderSpeed, needed: float, threads: int, has_scratch: bool) -> CheckResult:
    """Advise more cores if even cached reads are too slow, or a scratch disk if only uncached reads are."""
    found = f"{_describe_speed(speed, threads)}; {needed:,.0f} needed"
    if speed.warm < needed:
        cores = math.ceil(threads * needed / speed.warm)
        remedy = f"give each worker {cores} cores, or store smaller images (docs/profiles.md)"
        return CheckResult("warn", "loader", "", found, remedy)
    if speed.cold < needed and not has_scratch:
        remedy = "set HARNESS_SCRATCH to a folder on each node's local disk; runs then copy the dataset there"
        return CheckResult("warn", "loader", "", found, remedy)
    return CheckResult("ok", "loader", "", found)


def prepare_cold_read(reading: Reading) -> None:
    """Compile the loader with one image, and ask the kernel to drop the file from this node's page cache."""
    with _open_loader(reading) as loader:
        list(_load_batches(loader, reading, reading.positions[:1]))
    if not hasattr(os, "posix_fadvise"):  # macOS lacks it
        return
    with reading.file.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def time_loader(reading: Reading, gpu: int | None) -> LoaderSpeed:
    with _open_loader(reading) as loader:
        cold_images, cold_s = _time_batches(_load_batches(loader, reading, reading.positions))
        warm_images, warm_s = _time_batches(_load_batches(loader, reading, reading.positions[:cold_images]))
    gpu_name = "" if gpu is None else torch.cuda.get_device_name(gpu)
    return LoaderSpeed(cold_images / cold_s, warm_images / warm_s, gpu_name)


def _open_loader(reading: Reading) -> Loader:
    sizes = tuple(size for _, size in reading.views)
    return Loader(reading.file, BATCH, sizes, reading.threads)


def _load_batches(loader: Loader, reading: Reading, positions: Integers) -> Generator[Batch]:
    def draw_views(_part: range, index: Integers, height: Integers, width: Integers) -> tuple[ViewParams, ...]:
        draw = partial(draw_view_params, seed=0, epoch=np.zeros_like(index), index=index, height=height, width=width)
        return tuple(
            draw(view, view_number=number, style=reading.style) for number, (view, _) in enumerate(reading.views)
        )

    yield from loader.batches(positions, draw_views)


def _time_batches(batches: Generator[Batch]) -> tuple[int, float]:
    """Load batches for up to TIMED_S; return the number of images and the elapsed seconds."""
    began = time.monotonic()
    images = 0
    with closing(batches):  # stops the loader's prefetching
        for batch in batches:
            images += len(batch.index)
            if time.monotonic() - began > TIMED_S:
                break
        return images, time.monotonic() - began
