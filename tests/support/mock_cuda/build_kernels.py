"""Build the GPU kernels of BYOL's colour augmentation and training step with the real Inductor, Triton and ptxas.

Run this module on mock GPUs, with the name of a JSON file in which it lists the graphs that it has built. It is one
of 64 processes of Table 5b on ImageNet, but its ResNet-50 ends after the first block. No kernel is executed.
"""

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import torch
import torch.distributed as dist
from functorch.compile import make_boxed_func
from torch import Tensor
from torch._inductor.compile_fx import compile_fx, compile_fx_inner
from torch._inductor.runtime.triton_heuristics import CachingAutotuner
from torch.fx import GraphModule
from torch.testing._internal.distributed.fake_pg import FakeStore

from harness.config.expansion.expand import expand_table
from harness.data.augmentation.augment import make_views
from harness.data.augmentation.random_params import draw_view_params
from harness.models.resnet import ENCODERS
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import compile_networks
from harness.training.precision import prepare_device
from harness.training.step import train_step
from tests.support.compilers import use_compiler
from tests.support.gpu import GPU
from tests.support.runs.small_pretrainings import initial_state

PROCESSES = 64


class KernelBuilder:
    """A backend of torch.compile that builds the kernels of each graph, and leaves its results uninitialised."""

    def __init__(self) -> None:
        self.graphs: list[dict[str, Any]] = []

    def compile(self, graph: GraphModule, inputs: list[Tensor]) -> Any:
        return compile_fx(graph, inputs, inner_compile=self._build_graph)

    def _build_graph(self, graph: GraphModule, inputs: list[Tensor], **options: Any) -> Callable[..., Any]:
        outputs = [None if node is None else node.meta["val"] for node in graph.graph.output_node().args[0]]
        capabilities = []

        def build_kernel(tuner: CachingAutotuner, *_arguments: Any, **_options: Any) -> None:
            kernel = tuner._precompile_config(tuner.configs[0]).kernel  # the others differ only in their block sizes
            assert kernel.asm["cubin"]
            capabilities.append(kernel.metadata.target.arch)

        with patch.object(CachingAutotuner, "precompile", build_kernel):  # which would also load the kernel on the GPU
            compile_fx_inner(graph, inputs, **options)
        kind = "backward" if options.get("is_backward") else "inference" if options.get("is_inference") else "forward"
        mixes_orders = torch._inductor.config.triton.mix_order_reduction  # a backward pass has another thread
        self.graphs.append({"kind": kind, "capabilities": capabilities, "mixes_orders": mixes_orders})
        return make_boxed_func(lambda *_inputs: [allocate_like(output) for output in outputs])


def allocate_like(fake: Tensor | None) -> Tensor | None:
    if fake is None:
        return None
    return torch.empty_strided(fake.shape, fake.stride(), dtype=fake.dtype, device=fake.device)


def augment_batch(spec: PretrainSpec) -> tuple[Tensor, ...]:
    """Return the views of this process's share of a batch."""
    index = np.arange(spec.global_batch_size // PROCESSES)
    epoch = np.zeros_like(index)
    views = []
    for number, (view, size) in enumerate(spec.sized_views()):
        params = draw_view_params(view, seed=0, epoch=epoch, index=index, view_number=number, height=size, width=size)
        crops = torch.zeros(len(index), size, size, 3, dtype=torch.uint8, device=GPU)
        views.append(make_views(crops, params, mean=(0.5, 0.5, 0.5), std=(0.25, 0.25, 0.25)))
    return tuple(views)


def main() -> None:
    torch._inductor.config.compile_threads = 1  # other processes would lack the patches
    torch._inductor.config.use_static_cuda_launcher = False
    torch._inductor.config.fx_graph_cache = False
    torch._functorch.config.enable_autograd_cache = False
    dist.init_process_group("fake", rank=0, world_size=PROCESSES, store=FakeStore())
    spec = expand_table("5b", "imagenet", 1, "byol").cell_seeds[0].encoder
    prepare_device(spec.precision, GPU)
    ENCODERS["resnet50"] = replace(ENCODERS["resnet50"], depths=(1,))  # each further shape of a block takes as long
    state = initial_state(spec, GPU, spec.images)
    compile_networks(state)

    augmentation = KernelBuilder()
    step = KernelBuilder()
    with patch("triton.backends.nvidia.driver.CudaUtils"):  # it needs a real driver, and only loads kernels
        with use_compiler(augmentation.compile):
            views = augment_batch(spec)
        with use_compiler(step.compile):
            train_step(state, [views])
    Path(sys.argv[1]).write_text(json.dumps({"augmentation": augmentation.graphs, "step": step.graphs}))


if __name__ == "__main__":
    main()
