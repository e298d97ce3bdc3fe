"""The programs that are measured. Each runs in a process of its own, and takes a step whenever its meter says so."""

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.utils.data import DataLoader, RandomSampler
from torchvision import transforms
from torchvision.datasets import ImageFolder

from bench import step_peers
from bench.gpu.meter import Meter
from bench.gpu.workloads import CLASSES, Workload
from harness.config.site_settings import data_folder, home_folder
from harness.core.devices import can_compile_kernels, has_streams
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.tracking.records import write_spec
from harness.training.batches import draw_noise_views
from harness.training.compilation import compile_networks
from harness.training.cuda_graph import CudaGraph
from harness.training.distributed import Ranks
from harness.training.loop import Stopped
from harness.training.precision import autocast_networks
from harness.training.pretraining import build_pretraining_state
from harness.training.step import train_step

HARNESS = "this harness"
# A DataLoader's workers finish at about the same time. With whole batches, seconds would pass between such bursts.
IMAGES_PER_CHUNK = 32


def step_harness(workload: Workload, meter: Meter) -> None:
    spec, device = workload.pretraining, workload.device
    batch_size = spec.global_batch_size
    state = build_pretraining_state(spec, spec.images, CLASSES, Ranks.join(batch_size, batch_size, device))
    views = draw_views(workload, torch.channels_last)
    if can_compile_kernels(device):
        compile_networks(state)
    if has_streams(device):  # runs on several GPUs have no graph
        for _ in meter.steps(f"{HARNESS}, no CUDA graph", batch_size, lists_kernels=False):
            train_step(state, [views])
        state.cuda_graph = CudaGraph()
    for _ in meter.steps(HARNESS, batch_size):
        train_step(state, [views])


def step_pytorch(workload: Workload, meter: Meter) -> None:
    """Train with torch's own layers. Its CUDA graph has the optimizer and the EMA too, because they are constant."""
    compiles = can_compile_kernels(workload.device)
    views = draw_views(workload, torch.channels_last)
    wrap = partial(torch.compile, disable=not compiles)
    step = step_peers.plain(workload.pretraining, views, workload.device, wrap)
    name = "PyTorch, compiled" if compiles else "PyTorch"
    if has_streams(workload.device):
        for _ in meter.steps(f"{name}, no CUDA graph", len(views[0]), lists_kernels=False):
            step()
        step = partial(CudaGraph().run, partial(run_as_passes, step), [])
    for _ in meter.steps(name, len(views[0])):
        step()


def run_as_passes(step: Callable[[], None], _microbatches: object) -> tuple[Tensor, dict[str, Tensor]]:
    """Run a step, and return what `CudaGraph` expects in place of a loss and outputs."""
    step()
    return torch.zeros(()), {}


def step_lightly(workload: Workload, meter: Meter) -> None:
    views = draw_views(workload, torch.contiguous_format)
    step = step_peers.lightly(workload.pretraining, views, workload.device)
    for _ in meter.steps("lightly", len(views[0])):
        step()


def run_harness(task: str, workload: Workload, meter: Meter) -> None:
    """Execute a run as a worker of Ray does, and stop it once it has been measured."""
    context = RunContext(
        runs=str(home_folder() / "runs"),
        data=str(data_folder()),
        commit="benchmark",
        threads=workload.cores,
        device=str(workload.device),
        checkpoint_seconds=math.inf,  # a long run spends at most 1 % on them, but one would distort these few seconds
        compiles=can_compile_kernels(workload.device),
    )
    spec = workload.choose_spec(task)
    write_spec(context.runs_folder, workload.untrained)
    steps = meter.steps(HARNESS, spec.global_batch_size)
    next(steps)
    with suppress(Stopped):
        # a run asks after each step whether to stop
        record = execute_run(write_spec(context.runs_folder, spec), context, stop_requested=lambda: next(steps, True))
        raise RuntimeError(f"the run has ended too early: {record.error}")


def run_lightly(workload: Workload, meter: Meter) -> None:
    """Train with lightly's augmentations in a DataLoader, as its documentation does."""
    from lightly.transforms import BYOLTransform, BYOLView1Transform, BYOLView2Transform  # noqa: PLC0415  # takes seconds

    spec = workload.pretraining
    size = spec.data.image_size
    transform = BYOLTransform(BYOLView1Transform(input_size=size), BYOLView2Transform(input_size=size))
    batches = load_batches(workload, transform, spec.global_batch_size)
    views = draw_views(workload, torch.contiguous_format)
    step = step_peers.lightly(spec, views, workload.device)
    for _ in meter.steps("lightly", spec.global_batch_size):
        *loaded, _labels = next(batches)
        for view, images in zip(views, loaded, strict=True):
            view.copy_(images)
        step()


def probe_pytorch(workload: Workload, meter: Meter) -> None:
    """Train a linear classifier on a compiled encoder, with torchvision's augmentations in a DataLoader."""
    spec, device = workload.probe, workload.device
    crop = [transforms.RandomResizedCrop(spec.data.image_size), transforms.RandomHorizontalFlip()]
    transform = transforms.Compose([*crop, transforms.ToTensor(), transforms.Normalize(IMAGENET_MEAN, IMAGENET_STD)])
    batches = load_batches(workload, transform, spec.batch_size)
    compiles = can_compile_kernels(device)
    network = step_peers.backbone(workload.untrained.encoder).to(device, memory_format=torch.channels_last).eval()
    encoder = torch.compile(network, disable=not compiles)
    classifier = nn.Linear(step_peers.FEATURES[workload.untrained.encoder], CLASSES, device=device)
    optimizer = torch.optim.SGD(classifier.parameters(), 0.1, momentum=0.9, nesterov=True)
    for _ in meter.steps("PyTorch, compiled" if compiles else "PyTorch", spec.batch_size):
        images, labels = next(batches)
        with torch.no_grad(), autocast_networks(spec.precision, device):
            features = encoder(images.contiguous(memory_format=torch.channels_last))
        optimizer.zero_grad()
        F.cross_entropy(classifier(features.float()), labels).backward()
        optimizer.step()


def draw_views(workload: Workload, layout: torch.memory_format) -> tuple[Tensor, ...]:
    spec = workload.pretraining
    views = draw_noise_views([spec.data.image_size] * 2, spec.global_batch_size, 0, workload.device, torch.float32)
    return tuple(view.clone(memory_format=layout) for view in views)


def load_batches(workload: Workload, transform: Callable[..., object], batch_size: int) -> Iterator[list[Tensor]]:
    """Yield each view of a batch and its labels, on the device."""
    dataset = ImageFolder(workload.images, transform)
    chunk_size = min(batch_size, IMAGES_PER_CHUNK)
    loader = DataLoader(
        dataset,
        chunk_size,
        sampler=RandomSampler(dataset, num_samples=2**30),
        num_workers=workload.cores,
        pin_memory=workload.device.type == "cuda",
        multiprocessing_context="fork",  # the workers would otherwise each import torch, which takes seconds
    )
    for chunks in batched(loader, batch_size // chunk_size, strict=True):
        parts = [[*views, labels] if isinstance(views, list) else [views, labels] for views, labels in chunks]
        columns = zip(*parts, strict=True)
        yield [torch.cat([part.to(workload.device, non_blocking=True) for part in column]) for column in columns]


@dataclass(frozen=True)
class Program:
    """A function that trains on a workload. `task` is "step" (without a loader), "run" or "probe"."""

    task: str
    train: Callable[[Workload, Meter], None]
    compiles: bool = True  # if not, it does nothing before its turn


PROGRAMS = (
    Program("step", step_harness),
    Program("step", step_pytorch),
    Program("step", step_lightly, compiles=False),
    Program("run", partial(run_harness, "run")),
    Program("run", run_lightly, compiles=False),
    Program("probe", partial(run_harness, "probe")),
    Program("probe", probe_pytorch),
)
