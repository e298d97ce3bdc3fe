"""Compare the speed of a pretraining step with other implementations: `make bench-step`.

The benchmark needs only torch and torchvision, and leaves out measurements for which other packages are missing. The
benchmark measures the harness's step (compiled on a GPU), the step from lightly's documentation if lightly is
installed, and BYOL written with torch's own layers and DistributedDataParallel. All implementations train equal
networks on the same tensors. Measurements alternate, so that other load on the machine affects all implementations
equally, and each result is the median of several measurements.

On a CPU, the CPU time of a single core is measured, which hardly depends on other processes. The other implementations
run in separate processes on a CPU, because the harness makes the C library keep freed memory for the whole process.
"""

from __future__ import annotations

import argparse
import itertools
import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from resource import RUSAGE_SELF, getrusage
from typing import TYPE_CHECKING, Any

import torch
import torch.distributed as dist
from torch import Tensor

from bench.step_feed import COLOURS, with_feed
from bench.step_peers import OTHERS, TAU
from bench.timing import Step, Turn, busy_ms, measure_in_turns, prepare_turn
from harness.core.devices import can_compile_kernels, device_name
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import draw_view_params
from harness.models import norm
from harness.models.pass_cost import count_multiply_adds
from harness.specs.base import Precision
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import compile_networks
from harness.training.distributed import average_gradients
from harness.training.precision import prepare_device
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import BYOL, VIEW, initial_state, pretrain_spec

if TYPE_CHECKING:
    from harness.planning.machines import Machine

# for each encoder: the image size, and the hidden and output widths of projector and predictor
NETWORK_SIZES = {
    "resnet50": (224, 4096, 256),
    "resnet18": (64, 4096, 256),
    "resnet_tiny": (16, 256, 16),
}
# The bytes that a compiled step in bfloat16 reads and writes in GPU memory: for each pixel of an image, and once for
# the weights. These numbers follow from the counts of bench/step_cost.py for two batch sizes.
MOVED = {"resnet50": (21.4e3, 2e9), "resnet18": (5.15e3, 2e9), "resnet_tiny": (2e3, 0.05e9)}
# for each pixel, a step in float32 accesses 1.8 times as many bytes as in bfloat16, as bench/step_cost.py counts
FLOAT32 = 1.8
PHASES = ("gradient exchange", "optimizer", "target network", "running statistics")


def build_spec(encoder: str, size: int, heads: tuple[int, int], batch: int, precision: Precision) -> PretrainSpec:
    """Return the settings of BYOL's recipe with the given networks, image size, batch size and precision."""
    spec = pretrain_spec(BYOL, update=batch, statistics=batch, precision=precision)
    model = replace(spec.model, encoder=encoder, projector=heads, predictor=heads)
    return replace(spec, model=model, data=replace(spec.data, image_size=size))


def build_own_steps(
    spec: PretrainSpec, views: tuple[Tensor, Tensor], device: torch.device, *, compiled: bool
) -> dict[str, Step]:
    """Return functions that run the harness's whole step, and parts of it.

    The exchange of gradients is measured in a single process: the gradients are packed and unpacked, but there are no
    gradients of other processes to add.
    """
    state = initial_state(spec, device, images=1 << 20)
    if compiled:
        compile_networks(state)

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


def build_augmentation_steps(spec: PretrainSpec, device: torch.device) -> dict[str, Step]:
    """Return two functions: one copies the crops of a step to the device, and the other augments them there."""
    batch, size = spec.schedule.batch_size, spec.data.image_size
    index = torch.arange(batch).numpy()
    sides = {"height": size, "width": size}
    blurred = replace(VIEW, blur_prob=1.0)  # every image is blurred, as in the paper's first view
    drawn = [
        draw_view_params(blurred, seed=0, epoch=0 * index, index=index, view_number=number, **sides)
        for number in (0, 1)
    ]
    crops = torch.randint(256, (batch, 2, size, size, 3), dtype=torch.uint8)
    held = crops if device.type == "cpu" else crops.pin_memory()
    there = crops.to(device)

    def augmented() -> None:
        for view, draws in zip(there.unbind(1), drawn, strict=True):
            augment.make_views(view, draws, *COLOURS, torch.get_num_threads())

    return {"copy": lambda: held.to(device, non_blocking=True), "augmentation": augmented}


def take_turns(name: str, spec: PretrainSpec, least_s: float, asked: Connection) -> None:
    """In a separate process, measure one of the other implementations whenever the main process requests it.

    The first message to the main process says whether the packages of this implementation are installed.
    """
    torch.set_num_threads(1)
    device = torch.device("cpu")
    with single_process_group(device):
        step = OTHERS[name](spec, draw_noise_views(spec, device), device)
        turn = step and prepare_turn(step, device, least_s)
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
def single_process_group(device: torch.device) -> Iterator[None]:
    """Create a process group that has only this process, because DistributedDataParallel requires one."""
    with tempfile.TemporaryDirectory() as folder:
        dist.init_process_group(
            "gloo" if device.type == "cpu" else "nccl", init_method=f"file://{folder}/meet", rank=0, world_size=1
        )
        yield
        dist.destroy_process_group()


def draw_noise_views(spec: PretrainSpec, device: torch.device) -> tuple[Tensor, Tensor]:
    """Return two views whose pixels are random noise."""
    shape = (spec.schedule.batch_size, 3, *2 * [spec.data.image_size])
    first, second = (torch.randn(shape, device=device).contiguous(memory_format=torch.channels_last) for _ in range(2))
    return first, second


def predict_limits(spec: PretrainSpec, device: torch.device) -> dict[str, float | None]:
    """Return the memory that a step needs, and the images/s that the device allows; None if unknown."""
    try:
        from harness.planning.cost import read_network_costs  # noqa: PLC0415
        from harness.planning.machines import find_machine, find_machine_name  # noqa: PLC0415  # imports PyYAML
    except ModuleNotFoundError as error:
        print(f"bench/step.py: predictions are left out: {error}", file=sys.stderr)
        return {"memory_gb": None, "roofline_images_per_s": None}
    name = find_machine_name(device_name(device))
    return {
        "memory_gb": None if device.type == "cpu" else spec.gpu_bytes(read_network_costs(), {}, 1) / 1e9,
        "roofline_images_per_s": None if name is None else roofline_speed(spec, find_machine(name, "bench/step.py")),
    }


def roofline_speed(spec: PretrainSpec, machine: Machine) -> float | None:
    """Return the images/s that a device's peak speed and memory bandwidth allow; None if its peak speed is unknown.

    Each view passes forward and backward through the online network, and forward through the target network. A backward
    pass takes twice as many operations as a forward pass.
    """
    peak = machine.peak_tflops.get("bf16" if spec.precision == "bfloat16" else spec.precision)  # type: ignore[call-overload]
    if peak is None:
        return None
    size = spec.data.image_size
    network = initial_state(spec).method.online
    operations = 2 * 2 * 4 * count_multiply_adds(network, (1, 3, size, size))
    a_pixel, an_update = MOVED[spec.model.encoder]
    a_pixel *= 1 if spec.precision == "bfloat16" else FLOAT32
    moved = a_pixel * size**2 + an_update / spec.schedule.batch_size
    return 1e12 / max(operations / peak, moved / machine.memory_tb_s)


def measure_network(
    encoder: str, size: int | None, batch: int, precision: Precision, device: torch.device, chosen: argparse.Namespace
) -> dict[str, Any]:
    """Measure a step of one network in every implementation, and the parts of the harness's own step."""
    usual, hidden, outputs = NETWORK_SIZES[encoder]
    size = size or usual
    spec = build_spec(encoder, size, (hidden, outputs), batch, precision)
    views = draw_noise_views(spec, device)
    compiled = can_compile_kernels(device)
    on_cpu = device.type == "cpu"
    has_peers, least_s = encoder != "resnet_tiny" and not chosen.alone, chosen.seconds
    prepare_device(precision, device)
    own = build_own_steps(spec, views, device, compiled=compiled)
    whole = prepare_turn(own["whole"], device, least_s)
    if not on_cpu:  # measure the memory first, before the other implementations use any
        torch.cuda.reset_peak_memory_stats(device)
        whole()
    # on a CPU, this is the memory of the whole process, which Linux reports in KiB
    peak = 1024 * getrusage(RUSAGE_SELF).ru_maxrss if on_cpu else torch.cuda.max_memory_allocated(device)
    ways: dict[str, Step | None] = {}
    if compiled and not chosen.alone:
        ways["harness, not compiled"] = build_own_steps(spec, views, device, compiled=False)["whole"]
    if has_peers and not on_cpu:
        ways |= {name: make(spec, views, device) for name, make in OTHERS.items()}
    parts = {name: own[name] for name in ("loss", "gradients", *PHASES)} | build_augmentation_steps(spec, device)
    with start_peer_processes(spec, least_s) if has_peers and on_cpu else nullcontext({}) as others:
        there = {name: prepare_turn(step, device, least_s) for name, step in ways.items() if step is not None}
        there = {"harness": whole} | there | others
        phases_of = {name: prepare_turn(step, device, least_s / 4) for name, step in parts.items()}
        found = measure_in_turns(there | phases_of, chosen.turns)
    speeds = {name: 1e3 * batch / found[name] for name in there}
    phases = {
        "copy": found["copy"],
        "augmentation": found["augmentation"],
        "forward": found["loss"],
        "backward": found["gradients"] - found["loss"],
        **{name: found[name] for name in PHASES},
    }
    return {
        "network": f"{encoder}, {size} px, {batch} images, {precision}",
        "images_per_s": speeds,
        "phase_ms": phases,
        "utilisation": None if on_cpu else busy_ms(own["whole"], device) / found["harness"],
        "memory_gb": peak / 1e9,
        "predicted": predict_limits(spec, device),
        "with_feed": with_feed(spec, device, compiled) if chosen.feed else None,
    }


def format_results(found: dict[str, Any]) -> Iterator[str]:
    """Yield the lines of the printed results."""
    yield found["network"]
    best, predictions = found["images_per_s"]["harness"], found["predicted"]
    for name, speed in found["images_per_s"].items():
        yield f"  {name:24}{speed:10.1f} images/s   {best / speed:5.2f}"
    for name, took in found["phase_ms"].items():
        yield f"    {name:32}{took:8.1f} ms"
    if predictions["roofline_images_per_s"]:
        yield f"    {'share of the roofline':32}{100 * best / predictions['roofline_images_per_s']:8.1f} %"
    if found["utilisation"]:
        yield f"    {'time in which kernels run':32}{100 * found['utilisation']:8.1f} %"
    yield f"    {'memory':32}{found['memory_gb']:8.1f} GB"
    if predictions["memory_gb"]:
        yield f"    {'memory, predicted':32}{predictions['memory_gb']:8.1f} GB"
    if found["with_feed"]:
        yield f"    {'images/s with JPEGs from a file':32}{found['with_feed']['images_per_s']:8.1f}"
        yield f"    {'waiting for JPEGs':32}{found['with_feed']['stalled_ms']:8.1f} ms"


def main() -> None:
    options = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    options.add_argument("--device", default="cuda:0" if torch.cuda.is_available() else "cpu")
    options.add_argument("--encoder", nargs="+", choices=list(NETWORK_SIZES), help="the default depends on the device")
    options.add_argument("--batch", type=int, nargs="+", help="batch size; default: 64 on a CPU, 256 on a GPU")
    options.add_argument("--size", type=int, help="image size in pixels; the default depends on the encoder")
    options.add_argument("--precision", nargs="+", help="default: float32 on a CPU, bfloat16 on a GPU")
    options.add_argument("--alone", action="store_true", help="measure only the harness")
    options.add_argument("--feed", action="store_true", help="also measure training steps with JPEGs from a file")
    options.add_argument("--turns", type=int, default=7)
    options.add_argument("--seconds", type=float, default=1.0, help="shortest duration of each measurement")
    options.add_argument("--json", type=Path)
    chosen = options.parse_args()
    device = torch.device(chosen.device)
    on_cpu = device.type == "cpu"
    if on_cpu:
        torch.set_num_threads(1)
    facts = {"device": device_name(device), "torch": torch.__version__, "threads": torch.get_num_threads()}
    results = []
    with single_process_group(device):
        for encoder, batch, precision in itertools.product(
            chosen.encoder or (["resnet_tiny", "resnet18"] if on_cpu else ["resnet50", "resnet18"]),
            chosen.batch or [64 if on_cpu else 256],
            chosen.precision or ["float32" if on_cpu else "bfloat16"],
        ):
            try:
                results.append(measure_network(encoder, chosen.size, batch, precision, device, chosen))
            except torch.OutOfMemoryError:
                print(f"{encoder}, {batch} images, {precision}: the GPU has too little memory", flush=True)
                continue
            print("\n".join(format_results(results[-1])), flush=True)
            if chosen.json:  # write the file after each result, in case the next measurement takes too long
                chosen.json.write_text(json.dumps({**facts, "results": results}, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
