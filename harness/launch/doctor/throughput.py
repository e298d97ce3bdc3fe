"""Check whether a node reads and decodes images as fast as its GPUs need them for training."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

from harness.core.array_types import Integers
from harness.core.check_result import CheckResult, ok_result, warn_result
from harness.core.parallel_map import parallel_map, usable_cores
from harness.data.augmentation.random_params import ViewParams, crop_flip_view, draw_view_params
from harness.data.storage.prepared_dataset import open_dataset
from harness.launch.cost import read_network_costs
from harness.launch.machines import assumed_tflops_by_device
from harness.launch.plan import Plan
from harness.launch.site import Site

MEASUREMENT_S = 2.0
BATCH_SIZE = 256
MAX_IMAGES = 8192  # largest number of images to read for the measurement; 8192 images of ImageNet take about 900 MB
THROUGHPUT_CHECK = "images/s"
CROPS = crop_flip_view((0.08, 1.0), 0.5)  # the measurement leaves out colour operations, because the GPU applies them


@dataclass(frozen=True, kw_only=True)
class RequiredThroughput:
    """The speed at which training will need images from a node.

    file: the file that contains the images of `dataset` for training, which are cropped to `image_size` pixels.
    images_s: the number of images that one GPU of the planned type needs per second.
    images_s_by_gpu: the number of images that one GPU needs per second, for each known type of GPU.
    evaluation_factor: how many times as many images per second the fastest evaluation on this dataset needs.
    copied: whether runs will read the file from a copy on the node's own disk.
    """

    dataset: str
    file: str
    image_size: int
    images_s: float
    images_s_by_gpu: dict[str, float] = field(default_factory=dict)
    evaluation_factor: float = 0.0
    copied: bool = False


def required_throughput(plan: Plan, site: Site) -> RequiredThroughput | None:
    """Return how many images/s the fastest unfinished pretraining needs; None without a prepared JPEG dataset.

    If no pretraining is left, the fastest evaluation that trains on ImageNet takes its place.
    """
    photographs = read_network_costs().photographs
    readers = [
        run for run in plan.missing if run.spec.is_pretraining or (run.spec.updates and run.dataset in photographs)
    ]
    names = {run.dataset for run in readers}
    prepared = {name: open_dataset(name, site.data) for name in names if (site.data / name / "manifest.json").exists()}
    decoding = [run for run in readers if run.dataset in prepared and prepared[run.dataset].manifest.encoding == "jpeg"]
    if not decoding:
        return None
    fastest = max(decoding, key=lambda run: (run.spec.is_pretraining, run.images_per_s))
    evaluations = [run for run in decoding if run.dataset == fastest.dataset and not run.spec.is_pretraining]
    speeds, planned = assumed_tflops_by_device(), plan.speeds.machine.assumed_tflops
    return RequiredThroughput(
        dataset=fastest.dataset,
        file=str(prepared[fastest.dataset].beton_path(fastest.spec.training_split)),
        image_size=fastest.cost.shape.image_size,
        images_s=fastest.images_per_s,
        images_s_by_gpu={name: fastest.images_per_s * tflops / planned for name, tflops in speeds.items()},
        evaluation_factor=max((run.images_per_s for run in evaluations), default=0.0) / fastest.images_per_s,
        copied=bool(site.scratch),
    )


@dataclass(frozen=True, kw_only=True)
class MeasuredThroughput:
    """The speeds that a node reaches: bytes read from storage, and images that the data loader decodes, per second."""

    storage_bytes_s: float
    decoded_images_s: float
    image_bytes: float
    cores: int


def check_throughput(required: RequiredThroughput | None) -> Iterator[CheckResult]:
    """Check that this machine loads images as fast as its GPUs need them; do nothing without GPUs or JPEG files."""
    import torch  # noqa: PLC0415  # importing torch takes seconds

    gpus = torch.cuda.device_count()
    if required is not None and gpus:
        images_s = required.images_s_by_gpu.get(torch.cuda.get_device_name(0), required.images_s)
        yield compare_throughput(replace(required, images_s=images_s), gpus, measure_throughput(required))


def compare_throughput(required: RequiredThroughput, gpus: int, measured: MeasuredThroughput) -> CheckResult:
    """Compare the number of images per second that the GPUs need with the number that the node can read and decode."""
    images_s = required.images_s * gpus
    bytes_s = images_s * measured.image_bytes
    summary = (
        f"{measured.cores} cores decode {measured.decoded_images_s:,.0f} images/s, storage reads "
        f"{measured.storage_bytes_s / 1e9:.1f} GB/s; "
        f"{gpus} GPU{'s' * (gpus != 1)} will need {images_s:,.0f} images/s ({bytes_s / 1e9:.1f} GB/s)"
    )
    evaluation = replace(required, images_s=required.images_s * required.evaluation_factor)
    if evaluation.images_s > required.images_s:
        summary += f", and {evaluation.images_s * gpus:,.0f} in evaluations"
    if measured.decoded_images_s < images_s:
        return warn_result(THROUGHPUT_CHECK, summary, _decoding_remedy(required, gpus, measured))
    if measured.storage_bytes_s < bytes_s and not required.copied:
        return warn_result(
            THROUGHPUT_CHECK,
            summary,
            "set HARNESS_SCRATCH to a folder on the node's own disk; runs then read from there",
        )
    if measured.decoded_images_s < evaluation.images_s * gpus:
        remedy = _decoding_remedy(evaluation, gpus, measured)
        return warn_result(
            THROUGHPUT_CHECK, summary, f"only evaluations will wait for images; accept that, or {remedy}"
        )
    return ok_result(THROUGHPUT_CHECK, summary)


def _decoding_remedy(required: RequiredThroughput, gpus: int, measured: MeasuredThroughput) -> str:
    """Return advice for GPUs that would wait for images: more CPU cores, or a dataset with smaller images."""
    needed, known = measured.cores * required.images_s / measured.decoded_images_s, read_network_costs().photographs
    remedy = f"request {math.ceil(needed)} cores per GPU"
    if required.dataset not in known:
        return remedy
    work = needed * known[required.dataset].images_s_a_core
    enough = {name: math.ceil(work / each.images_s_a_core) for name, each in known.items()}
    fitting = [name for name in known if enough[name] <= measured.cores // gpus]
    if not fitting:
        return remedy
    largest = max(fitting, key=lambda name: known[name].image_bytes)
    return f"{remedy}, or train on {largest}, which needs {enough[largest]} (docs/imagenet.md)"


def measure_throughput(required: RequiredThroughput) -> MeasuredThroughput:
    """Measure how fast images are read from storage (not from memory), and how fast all cores decode them."""
    from harness.data.storage.beton import Beton  # noqa: PLC0415  # only needed on nodes with GPUs

    file = Path(required.file)
    beton = Beton(file)
    chosen = np.random.default_rng().choice(len(beton), min(len(beton), MAX_IMAGES), replace=False)
    with file.open("rb") as opened:
        number = opened.fileno()
        # remove the file from the page cache, so that the images are read from storage and not from memory
        os.posix_fadvise(number, 0, 0, os.POSIX_FADV_DONTNEED)
        read, storage_s = _consume_timed(
            parallel_map(lambda index: len(os.pread(number, int(beton.sizes[index]), int(beton.starts[index]))), chosen)
        )
    return MeasuredThroughput(
        storage_bytes_s=sum(read) / storage_s,
        decoded_images_s=_decoded_images_s(required, chosen[: len(read)]),
        image_bytes=sum(read) / len(read),
        cores=usable_cores(),
    )


def _decoded_images_s(required: RequiredThroughput, chosen: Integers) -> float:
    """Measure the speed of the data loader, without its first batch, for which code may have to be compiled."""
    from harness.data.loading.loader import Loader  # noqa: PLC0415  # imports torch

    def drawn(_part: range, index: Integers, height: Integers, width: Integers) -> tuple[ViewParams, ...]:
        epoch = np.zeros_like(index)
        return tuple(
            draw_view_params(CROPS, seed=0, epoch=epoch, index=index, view_number=view, height=height, width=width)
            for view in range(2)
        )

    with Loader(Path(required.file), BATCH_SIZE, required.image_size, usable_cores()) as loader:
        batches = loader.batches(np.resize(chosen, MAX_IMAGES + BATCH_SIZE), drawn)
        next(batches)
        batch_sizes, seconds = _consume_timed(len(batch.index) for batch in batches)
    return sum(batch_sizes) / seconds


def _consume_timed(numbers: Iterable[int]) -> tuple[list[int], float]:
    """Read numbers from an iterator for at most MEASUREMENT_S seconds; return these numbers and the elapsed time."""
    began, consumed = time.monotonic(), list[int]()
    for number in numbers:
        consumed.append(number)
        if time.monotonic() - began >= MEASUREMENT_S:
            break
    return consumed, time.monotonic() - began
