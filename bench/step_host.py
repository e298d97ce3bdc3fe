"""Measure the milliseconds that the host needs for a step, however fast the GPU is: part of `make bench-step`.

The harness's own step runs as one of eight processes that share batch statistics. Its blocks are compiled as for a
GPU, but every compiled graph returns stored results at once, and no collective sends anything. The networks have all
their layers but only a few channels, so that the operators outside the graphs have almost nothing to compute.

What remains is Python, the compiler's guards, autograd, and the dispatch of operators. On a GPU, the host also has to
launch the kernels and collectives inside the graphs. On a CPU, operators for lists handle each tensor separately.
"""

import argparse
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from functorch.compile import make_boxed_func, min_cut_rematerialization_partition
from torch import Tensor
from torch._dynamo.backends.common import aot_autograd
from torch.fx import GraphModule
from torch.testing._internal.distributed.fake_pg import FakeStore

from bench.step import build_spec
from bench.timing import measure_in_turns, prepare_turn
from harness.core.devices import device_name
from harness.models.norm import update_running_stats
from harness.models.resnet import ENCODERS
from harness.training.compilation import compile_networks
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import initial_state

RANKS, IMAGES_PER_RANK, IMAGE_SIZE, HEADS = 8, 2, 64, (16, 8)
CHANNELS = 8  # with 2 or 4, oneDNN's strided 1x1 convolution writes beyond its memory on a CPU with only AVX2


def make_graph_free(graph: GraphModule, _inputs: Any) -> Callable[..., Any]:
    """Return a function that executes a graph once to learn the shapes of its results, and from then on costs nothing.

    The results are zeros, because collectives that send nothing leave arbitrary numbers, some of which slow a CPU down.
    """
    results: list[Any] = []

    def replay(*inputs: Any) -> list[Any]:
        if not results:
            results.extend(torch.zeros_like(each) if isinstance(each, Tensor) else each for each in graph(*inputs))
        # autograd attaches its history to a result, so every call needs tensors of its own
        return [each.detach() if isinstance(each, Tensor) else each for each in results]

    return make_boxed_func(replay)


def measure_host(encoder: str, device: torch.device, turns: int, least_s: float) -> dict[str, float]:
    """Return the host's milliseconds for a whole step of BYOL, and for the parts after the backward pass."""
    spec = build_spec(encoder, IMAGE_SIZE, HEADS, RANKS * IMAGES_PER_RANK, "float32")
    with mock.patch.dict(ENCODERS, {encoder: replace(ENCODERS[encoder], channels=CHANNELS)}):
        state = initial_state(spec, device, images=1 << 20)
    torch.compiler.reset()  # otherwise, each call would first check the guards of the previous encoder's blocks
    backend = aot_autograd(
        fw_compiler=make_graph_free,
        partition_fn=min_cut_rematerialization_partition,
        keep_inference_input_mutations=True,
    )
    compile_networks(state, backend)
    view = torch.zeros(IMAGES_PER_RANK, 3, IMAGE_SIZE, IMAGE_SIZE, device=device)
    view = view.contiguous(memory_format=torch.channels_last)
    steps = {
        "whole update": lambda: train_step(state, [(view, view)]),
        "optimizer": state.optimizer.step,
        "running statistics": lambda: update_running_stats(state.batch_norms),
        "target network": lambda: state.method.after_update(state.step, state.total),
    }
    with mock.patch("harness.training.lars.is_accelerator", return_value=True):
        return measure_in_turns({name: prepare_turn(step, device, least_s) for name, step in steps.items()}, turns)


def main() -> None:
    options = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    options.add_argument("--device", default="cuda:0" if torch.cuda.is_available() else "cpu")
    options.add_argument("--encoder", nargs="+", choices=list(ENCODERS), default=["resnet18", "resnet50"])
    options.add_argument("--turns", type=int, default=7)
    options.add_argument("--seconds", type=float, default=0.3, help="shortest duration of each measurement")
    options.add_argument("--json", type=Path)
    chosen = options.parse_args()
    device = torch.device(chosen.device)
    torch.set_num_threads(1)
    dist.init_process_group("fake", rank=0, world_size=RANKS, store=FakeStore())
    host_ms = {}
    for encoder in chosen.encoder:
        host_ms[encoder] = measure_host(encoder, device, chosen.turns, chosen.seconds)
        print(f"{encoder}, the host alone, with statistics shared by {RANKS} processes")
        for name, took in host_ms[encoder].items():
            print(f"    {name:32}{took:8.1f} ms", flush=True)
    if chosen.json:
        found = {"device": device_name(device), "torch": torch.__version__, "host_ms": host_ms}
        chosen.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
