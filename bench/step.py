"""Compare the speed of a pretraining step on one CPU core with other implementations: `make bench-step`.

The benchmark measures the harness's step, the step from lightly's documentation if lightly is installed, and BYOL
written with torch's own layers and DistributedDataParallel. All implementations train equal networks. Measurements
alternate and count CPU time, so that other load on the machine matters little, and each result is a median.

The other implementations run in separate processes, because the harness makes the C library keep freed memory for the
whole process. `make bench-gpu` measures a GPU.
"""

import argparse
import itertools
import json
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from resource import RUSAGE_SELF, getrusage
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

from bench.step_peers import OTHERS, TAU
from bench.timing import Step, Turn, measure_in_turns, prepare_turn
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import draw_view_params
from harness.models import norm
from harness.specs.base import Precision
from harness.specs.datasets import IMAGENET_MEAN, IMAGENET_STD
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import CPU, average_gradients
from harness.training.precision import prepare_device
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import BYOL, VIEW, initial_state, pretrain_spec

# for each encoder: the image size, and the hidden and output widths of projector and predictor
NETWORK_SIZES = {
    "resnet50": (224, 4096, 256),
    "resnet18": (64, 4096, 256),
    "resnet_tiny": (16, 256, 16),
}
PHASES = ("gradient exchange", "optimizer", "target network", "running statistics")


def build_spec(encoder: str, size: int, heads: tuple[int, int], batch: int, precision: Precision) -> PretrainSpec:
    """Return the settings of BYOL's recipe with the given networks, image size, batch size and precision."""
    spec = pretrain_spec(BYOL, update=batch, statistics=batch, precision=precision)
    model = replace(spec.model, encoder=encoder, projector=heads, predictor=heads)
    return replace(spec, model=model, data=replace(spec.data, image_size=size))


def build_own_steps(spec: PretrainSpec, views: tuple[Tensor, Tensor]) -> dict[str, Step]:
    """Return functions that run the harness's whole step, and parts of it.

    The exchange of gradients is measured in a single process: the gradients are packed and unpacked, but there are no
    gradients of other processes to add.
    """
    state = initial_state(spec, CPU, images=1 << 20)

    def loss() -> Tensor:
        return state.method.loss(*views)[0]

    def gradients() -> None:
        state.optimizer.zero_grad(set_to_none=True)
        loss().backward()

    return {
        "whole": lambda: train_step(state, [views]),
        "loss": loss,
        "gradients": gradients,
        "gradient exchange": lambda: average_gradients(state.method.parameters(), dist.group.WORLD),
        "optimizer": state.optimizer.step,
        "target network": lambda: state.method.target.follow(state.method.online, TAU),
        "running statistics": lambda: norm.update_running_stats(state.batch_norms),
    }


def build_augmentation_step(spec: PretrainSpec) -> Step:
    """Return a function that augments the crops of a step."""
    batch, size = spec.schedule.batch_size, spec.data.image_size
    index = torch.arange(batch).numpy()
    sides = {"height": size, "width": size}
    blurred = replace(VIEW, blur_prob=1.0)  # every image is blurred, as in the paper's first view
    drawn = [
        draw_view_params(blurred, seed=0, epoch=0 * index, index=index, view_number=number, **sides)
        for number in (0, 1)
    ]
    crops = torch.randint(256, (batch, 2, size, size, 3), dtype=torch.uint8)

    def augmented() -> None:
        for view, draws in zip(crops.unbind(1), drawn, strict=True):
            augment.make_views(view, draws, IMAGENET_MEAN, IMAGENET_STD, torch.get_num_threads())

    return augmented


def take_turns(name: str, spec: PretrainSpec, least_s: float, asked: Connection) -> None:
    """In a separate process, measure one of the other implementations whenever the main process requests it.

    The first message to the main process says whether the packages of this implementation are installed.
    """
    torch.set_num_threads(1)
    with single_process_group():
        step = OTHERS[name](spec, draw_noise_views(spec), CPU)
        turn = step and prepare_turn(step, least_s)
        asked.send(turn is not None)
        while turn and asked.recv():
            asked.send(turn())


@contextmanager
def start_peer_processes(spec: PretrainSpec, least_s: float) -> Iterator[dict[str, Turn]]:
    """Start a process for each of the other implementations, and yield functions that measure them."""
    context = get_context("spawn")
    found = dict[str, Connection]()
    started = []
    for name in OTHERS:
        here, there = context.Pipe()
        started.append(context.Process(target=take_turns, args=(name, spec, least_s, there), daemon=True))
        started[-1].start()
        if here.recv():
            found[name] = here

    def turn(asked: Connection) -> float:
        asked.send(True)
        took: float = asked.recv()
        return took

    yield {name: partial(turn, asked) for name, asked in found.items()}
    for asked in found.values():
        asked.send(False)
    for process in started:
        process.join()


@contextmanager
def single_process_group() -> Iterator[None]:
    """Create a process group that has only this process, because DistributedDataParallel requires one."""
    with tempfile.TemporaryDirectory() as folder:
        dist.init_process_group("gloo", init_method=f"file://{folder}/meet", rank=0, world_size=1)
        yield
        dist.destroy_process_group()


def draw_noise_views(spec: PretrainSpec) -> tuple[Tensor, Tensor]:
    """Return two views whose pixels are random noise."""
    shape = (spec.schedule.batch_size, 3, *2 * [spec.data.image_size])
    first, second = (torch.randn(shape).contiguous(memory_format=torch.channels_last) for _ in range(2))
    return first, second


def measure_network(encoder: str, batch: int, precision: Precision, chosen: argparse.Namespace) -> dict[str, Any]:
    """Measure a step of one network in every implementation, and the parts of the harness's own step."""
    usual, hidden, outputs = NETWORK_SIZES[encoder]
    size = chosen.size or usual
    spec = build_spec(encoder, size, (hidden, outputs), batch, precision)
    has_peers = encoder != "resnet_tiny" and not chosen.alone
    prepare_device(precision, CPU)
    own = build_own_steps(spec, draw_noise_views(spec))
    whole = prepare_turn(own.pop("whole"), chosen.seconds)
    peak = 1024 * getrusage(RUSAGE_SELF).ru_maxrss  # of the whole process; Linux reports KiB
    parts = own | {"augmentation": build_augmentation_step(spec)}
    with start_peer_processes(spec, chosen.seconds) if has_peers else nullcontext({}) as others:
        programs = {"harness": whole} | others
        phases_of = {name: prepare_turn(step, chosen.seconds / 4) for name, step in parts.items()}
        found = measure_in_turns(programs | phases_of, chosen.turns)
    phases = {
        "augmentation": found["augmentation"],
        "forward": found["loss"],
        "backward": found["gradients"] - found["loss"],
        **{name: found[name] for name in PHASES},
    }
    return {
        "network": f"{encoder}, {size} px, {batch} images, {precision}",
        "images_per_s": {name: 1e3 * batch / found[name] for name in programs},
        "phase_ms": phases,
        "memory_gb": peak / 1e9,
    }


def format_results(found: dict[str, Any]) -> Iterator[str]:
    """Yield the lines of the printed results."""
    yield found["network"]
    best = found["images_per_s"]["harness"]
    for name, speed in found["images_per_s"].items():
        yield f"  {name:24}{speed:10.1f} images/s   {best / speed:5.2f}"
    for name, took in found["phase_ms"].items():
        yield f"    {name:32}{took:8.1f} ms"
    yield f"    {'memory':32}{found['memory_gb']:8.1f} GB"


def main() -> None:
    options = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    options.add_argument("--encoder", nargs="+", choices=list(NETWORK_SIZES), default=["resnet_tiny", "resnet18"])
    options.add_argument("--batch", type=int, nargs="+", default=[64], help="batch size")
    options.add_argument("--size", type=int, help="image size in pixels; the default depends on the encoder")
    options.add_argument("--precision", nargs="+", default=["float32"])
    options.add_argument("--alone", action="store_true", help="measure only the harness")
    options.add_argument("--turns", type=int, default=7)
    options.add_argument("--seconds", type=float, default=1.0, help="shortest duration of each measurement")
    options.add_argument("--json", type=Path)
    chosen = options.parse_args()
    torch.set_num_threads(1)
    results = []
    with single_process_group():
        for encoder, batch, precision in itertools.product(chosen.encoder, chosen.batch, chosen.precision):
            results.append(measure_network(encoder, batch, precision, chosen))
            print("\n".join(format_results(results[-1])), flush=True)
            if chosen.json:  # write the file after each result, in case the next measurement takes too long
                content = {"torch": torch.__version__, "results": results}
                chosen.json.write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
