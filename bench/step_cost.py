"""Estimate the speed of steps on a GPU without using one: `python bench/step_cost.py` prints kernels and images/s.

The harness's own training step is executed on tensors that have shapes but no data. Torch's compiler translates the
compiled blocks for a simulated GPU, so that kernels are counted as the compiler would fuse them. Each operator that is
not compiled counts as one kernel. The time of a kernel is either the time for its memory traffic or the time for its
operations, whichever is longer, at speeds that a GPU reaches in practice.
"""

import argparse
import contextlib
import copy
import json
import math
import types
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any, Literal
from unittest import mock

import torch
import torch._inductor.lowering  # this import registers how the compiler translates operators
import torch.distributed as dist
from torch import Tensor, nn
from torch._dynamo.backends.common import aot_autograd
from torch._dynamo.device_interface import CudaInterface
from torch._functorch.partitioners import min_cut_rematerialization_partition
from torch._guards import TracingContext, tracing
from torch._inductor import ir
from torch._inductor.debug import DebugContext
from torch._inductor.decomposition import select_decomp_table
from torch._inductor.graph import GraphLowering
from torch._inductor.runtime.hints import DeviceProperties
from torch._inductor.scheduler import ExternKernelSchedulerNode, NopKernelSchedulerNode
from torch._inductor.virtualized import V
from torch._subclasses.fake_tensor import FakeTensorMode
from torch.fx import GraphModule, Node
from torch.fx.passes.fake_tensor_prop import FakeTensorProp
from torch.testing._internal.distributed.fake_pg import FakeStore
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map
from torch.utils.flop_counter import flop_registry

from harness.config.expansion.expand import expand_table
from harness.planning.cost import host_update_s, read_network_costs
from harness.planning.machines import Machine, find_machine
from harness.specs.pretraining import PretrainSpec
from harness.training.compilation import compile_networks
from harness.training.distributed import Ranks
from harness.training.optimizers import build_optimizer
from harness.training.pretraining import build_pretraining_state
from harness.training.state import TrainingState
from harness.training.step import train_step

CUDA = torch.device("cuda", 0)
CONVOLUTIONS = (torch.ops.aten.convolution, torch.ops.aten.convolution_backward)
# Torch's kernels for lists of tensors have limits (ATen/native/cuda/MultiTensorApply.cuh).
# The limits are: elements in a block, blocks in a launch, and tensors in a launch for 1, 2, 3, 4 and 5 lists.
CHUNK, BLOCKS, TENSORS = 65536, 320, (110, 64, 48, 36, 30)
PRODUCTS = (torch.ops.aten.mm, torch.ops.aten.addmm, torch.ops.aten.bmm)


GPUS = {name: find_machine(name, "bench/step_cost.py") for name in ("h200", "h100", "a100", "l40s", "a10", "l4")}
# ASSUMED: memory accesses reach 0.9 and matrix products 0.8 of the speed on the data sheet.
# The convolutions of a ResNet reach 0.6 of the speed of matrix products.
# The shortest kernel takes 2 us, and launching a kernel takes 4 us.
OF_MEMORY, OF_PRODUCTS, OF_CONVOLUTIONS, SHORTEST, LAUNCH = 0.9, 0.8, 0.6, 2e-6, 4e-6


@dataclass(frozen=True)
class Kernel:
    """The memory traffic in bytes and the operations of a kernel.

    `kind` is set for convolutions and matrix products.
    """

    bytes: float
    flops: float = 0.0
    kind: Literal["", "convolution", "matrices", "float32"] = ""

    def seconds(self, gpu: Machine) -> float:
        """Return the time for the kernel's memory traffic or for its operations, whichever is longer."""
        share = {"convolution": OF_CONVOLUTIONS, "float32": 1 / 15}.get(self.kind, 1.0)
        moving, computing = self.bytes / gpu.memory_tb_s / OF_MEMORY, self.flops / gpu.peak_tflops["bf16"] / OF_PRODUCTS
        return max(moving / 1e12, computing / share / 1e12, SHORTEST)


def size(value: Any) -> int:
    """Return the total size in bytes of all tensors in a nested value."""
    return sum(each.numel() * each.element_size() for each in tree_leaves(value) if isinstance(each, Tensor))


def product(operator: Any, args: Any, out: Any) -> list[Kernel]:
    """Return the library kernels that compute a matrix product, a convolution, or a convolution's gradients."""
    flops = float(flop_registry[operator](*args, out_val=out))
    if tree_leaves(args)[0].dtype == torch.float32:
        return [Kernel(size((args, out)), flops, "float32")]
    if operator not in CONVOLUTIONS:
        return [Kernel(size((args, out)), flops, "matrices")]
    gradients = 1 if operator is CONVOLUTIONS[0] else sum(args[-1][:2])
    moved = size((args, out)) if gradients == 1 else size(args[0]) + size((args, out)) / gradients
    return [Kernel(moved, flops / gradients, "convolution")] * gradients


def for_lists(name: str, args: Any, out: Any) -> list[Kernel]:
    """Return the kernels of a `_foreach` operator, which processes lists of tensors.

    Torch processes many tensors in one kernel if corresponding tensors in all lists have the same type, shape and
    strides; otherwise, each tensor needs a separate kernel (ATen/native/ForeachUtils.h).
    """
    lists = [each for each in (*args, out) if isinstance(each, list | tuple) and isinstance(each[0], Tensor)]
    written = size(args[0]) if out is None else 0
    if "norm" in name:  # a norm takes three kernels: to clear memory, to write partial sums, and to add them up
        return [*for_lists("", args, None), Kernel(0.0), Kernel(0.0)]
    if len({tensor.dtype for each in lists for tensor in each}) > 1 or any(
        tensor.shape != first.shape or tensor.stride() != first.stride()
        for each in lists
        for first, tensor in zip(lists[0], each, strict=True)
    ):
        return [Kernel(size(one) + written / len(lists[0])) for one in zip(*lists, strict=True)]
    launches = blocks = tensors = 0
    for tensor in lists[0]:
        tensors += 1
        left = -(-tensor.numel() // CHUNK)
        while blocks + left >= BLOCKS:
            launches, left, blocks, tensors = launches + 1, left - (BLOCKS - blocks), 0, 1
        blocks += left
        if tensors == TENSORS[len(lists) - 1]:
            launches, blocks, tensors = launches + 1, 0, 0
    launches += blocks > 0
    return [Kernel((size(lists) + written) / launches)] * launches


@contextlib.contextmanager
def pretended_gpu() -> Iterator[None]:
    """Within this context, report the properties of an H200 when the compiler asks for the properties of the GPU."""
    facts: dict[str, Any] = {
        "major": 9,
        "multi_processor_count": 132,
        "max_threads_per_multi_processor": 2048,
        "warp_size": 32,
    }
    facts |= {"regs_per_multiprocessor": 65536, "max_threads_per_block": 1024}
    properties = types.SimpleNamespace(
        name="NVIDIA H200", minor=0, total_memory=141 << 30, gcnArchName="", L2_cache_size=60 << 20, **facts,
        shared_memory_per_block=49152, shared_memory_per_block_optin=232448, shared_memory_per_multiprocessor=233472,
    )  # fmt: skip
    hints = DeviceProperties(type="cuda", index=0, cc=90, **facts)
    answers: dict[str, Any] = {
        "torch.cuda.get_device_properties": lambda *_: properties,
        "torch.cuda.get_device_capability": lambda *_: (9, 0),
        "torch.cuda.is_available": lambda: True,
        "torch.cuda.device_count": lambda: 1,
        "torch.cuda.current_device": lambda: 0,
        "torch._inductor.scheduler.has_triton": lambda *_: True,
        "torch._subclasses.fake_tensor.init_gpu_context": lambda *_: None,
    }
    # the result of a cuDNN convolution has the same memory layout as its weights
    answers["torch._C._conv_determine_backend_memory_format"] = lambda *_: torch.channels_last
    with contextlib.ExitStack() as held:
        for name, answer in answers.items():
            held.enter_context(mock.patch(name, answer))
        held.enter_context(mock.patch.object(DeviceProperties, "create", classmethod(lambda *_: hints)))
        held.enter_context(mock.patch.object(CudaInterface, "is_available", staticmethod(lambda: True)))
        held.enter_context(mock.patch.object(CudaInterface, "get_compute_capability", staticmethod(lambda *_: 90)))
        held.enter_context(
            mock.patch.object(CudaInterface.Worker, "get_device_properties", staticmethod(lambda *_: properties))
        )
        yield


def lowered(graph: GraphModule, inputs: Sequence[Any], *, backward: bool) -> list[Kernel]:
    """Return the kernels into which torch's compiler would translate a graph, without compiling them."""
    mode = FakeTensorMode(allow_non_fake_inputs=True)

    def there(value: Any) -> Any:
        if isinstance(value, Tensor):
            return torch.empty_strided(value.shape, value.stride(), dtype=value.dtype, device=CUDA)
        return CUDA if isinstance(value, torch.device) else value

    with pretended_gpu():
        with mode:
            moved = [there(value) for value in inputs]
        for node in graph.graph.nodes:
            node.args = tree_map(lambda value: CUDA if isinstance(value, torch.device) else value, node.args)
            node.kwargs = {
                name: CUDA if isinstance(value, torch.device) else value for name, value in node.kwargs.items()
            }
            node.meta = {name: value for name, value in node.meta.items() if name not in ("val", "tensor_meta")}
        FakeTensorProp(graph, mode=mode).propagate_dont_convert_inputs(*moved)
        found: list[Kernel] = []
        for node in graph.graph.nodes:
            operator = getattr(node.target, "_overloadpacket", None)
            if operator in CONVOLUTIONS + PRODUCTS:
                args = tree_map(lambda value: value.meta["val"] if isinstance(value, Node) else value, node.args)
                found += product(operator, args, node.meta["val"])
        with tracing(TracingContext(mode)), V.set_fake_mode(mode):
            lowering = GraphLowering(graph, example_inputs=moved, is_inference=False, is_backward=backward)
            with V.set_graph_handler(lowering), V.set_debug_handler(DebugContext()):
                lowering.run(*moved)
                lowering._update_scheduler()
                for node in lowering.scheduler.nodes:
                    if _is_kernel(node):
                        found.append(Kernel(node.get_read_write_buffers_sizes()))
    return found


def _is_kernel(node: Any) -> bool:
    """Return whether a node of the compiler's graph is a kernel, but no matrix product or convolution.

    Matrix products and convolutions are counted separately. Graph nodes that only wait, or that select one of an
    operator's outputs, are not kernels.
    """
    if not isinstance(node, ExternKernelSchedulerNode):
        return not isinstance(node, NopKernelSchedulerNode)
    name = f"{getattr(node.node, 'op_overload', '')} {getattr(node.node, 'python_kernel_name', '')}"
    return not (isinstance(node.node, ir.MultiOutput | ir._WaitKernel) or "convolution" in name or "mm" in name)


class Reckoning(TorchDispatchMode):
    """Counts the GPU kernels of a `with` block: all kernels of compiled graphs, and one for each other operator."""

    def __init__(self) -> None:
        super().__init__()
        self.kernels: list[Kernel] = []
        self.collectives, self._inside = 0, False

    @classmethod
    def is_infra_mode(cls) -> bool:
        """Return True; otherwise torch.compile would compile nothing inside this mode."""
        return True

    def __torch_dispatch__(self, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        out = function(*args, **(kwargs or {}))
        if function.namespace in ("c10d", "_c10d_functional"):
            self.collectives += "wait" not in function.__name__
        elif not self._inside and "_foreach" in function.__name__:
            self.kernels += for_lists(function.__name__, args, out)
        elif not self._inside and not function.is_view and size(out):
            operator = function._overloadpacket
            known = operator in CONVOLUTIONS + PRODUCTS
            self.kernels += product(operator, args, out) if known else [Kernel(size((args, out)))]
        return out

    def backend(self) -> Callable[..., Any]:
        """Return the backend for torch.compile that counts kernels instead of compiling them."""

        def compiler(backward: bool) -> Callable[[GraphModule, Sequence[Any]], Callable[..., Any]]:
            def compile_graph(graph: GraphModule, inputs: Sequence[Any]) -> Callable[..., Any]:
                with contextlib.ExitStack() as held:
                    held.enter_context(torch.utils._python_dispatch._disable_current_modes())
                    cost = lowered(copy.deepcopy(graph), inputs, backward=backward)

                def run(*arguments: Any) -> Any:
                    self.kernels += cost
                    self._inside = True
                    try:
                        return graph(*arguments)
                    finally:
                        self._inside = False

                return run

            return compile_graph

        compile_step = aot_autograd(
            fw_compiler=compiler(backward=False),
            bw_compiler=compiler(backward=True),
            inference_compiler=compiler(backward=False),
            partition_fn=min_cut_rematerialization_partition,
            decompositions=select_decomp_table(),
            # let kernels update the running statistics of batch norm in place, as torch's own compiler does
            keep_inference_input_mutations=True,
        )

        def compile_fakes(graph: GraphModule, inputs: list[Any]) -> Any:
            mode = TracingContext.get().fake_mode  # torch 2.10 refuses inputs from another FakeTensorMode
            assert mode is not None
            return compile_step(graph, [mode.from_tensor(one) for one in inputs])

        return compile_fakes


def fake_state(spec: PretrainSpec, mode: FakeTensorMode) -> TrainingState:
    """Return the state of a pretraining run whose tensors have shapes but no data."""
    ranks = Ranks.join(spec.schedule.batch_size, spec.schedule.bn_batch_size)
    state = build_pretraining_state(spec, images=1 << 20, classes=1000, ranks=ranks)
    for network in state.networks:
        leave_shapes(network, mode)
    state.optimizer = build_optimizer(spec.optimizer, state.method)
    return state


def leave_shapes(network: nn.Module, mode: FakeTensorMode) -> None:
    """Replace a network's parameters and buffers by tensors that have shapes but no data."""
    for module in network.modules():
        for name, own in module._parameters.items():
            if own is not None:
                module._parameters[name] = nn.Parameter(mode.from_tensor(own.detach()), own.requires_grad)
        for name, buffer in module._buffers.items():
            module._buffers[name] = None if buffer is None else mode.from_tensor(buffer)


def reckon(spec: PretrainSpec, *, compiled: bool = True) -> tuple[list[Kernel], int]:
    """Return the kernels of one process in a step, and how often the processes exchange data during the step."""
    mode = FakeTensorMode(allow_non_fake_inputs=True)
    state = fake_state(spec, mode)
    reckoning = Reckoning()
    if compiled:
        compile_networks(state, reckoning.backend())
    shape = (state.ranks.plan.microbatch, 3, spec.data.image_size, spec.data.image_size)
    with mode, mock.patch("harness.training.lars.is_accelerator", return_value=True):
        views = [torch.empty(shape).contiguous(memory_format=torch.channels_last) for _ in range(2)]
        groups = [(views[0], views[1])] * state.ranks.plan.groups_per_rank
        train_step(state, groups)
        reckoning.kernels, reckoning.collectives = [], 0
        with reckoning:
            train_step(state, groups)
    return reckoning.kernels, reckoning.collectives


# ASSUMED for a cluster:
NODE = 8  # GPUs in a node
NEAR = 20e-6  # seconds of a small exchange of data within a node
FARTHER = 5e-6  # seconds that each doubling of the number of nodes adds
WITHIN = 200e9  # bytes a second that a GPU exchanges with those of its node
BEYOND = 40e9  # and with those of other nodes
AT_ONCE = 512  # images in one pass on a GPU of 80 GB; larger batches take several passes
# MEASURED (docs/benchmarks.md):
CROPPED = 660  # images a second that a core decodes, with two crops of each
IMAGE = 113e3  # bytes of an image file


def count_gradient_bytes(spec: PretrainSpec) -> int:
    """Return the size of the float32 gradients of the encoder and of its heads, which the GPUs exchange in a step."""
    parameters = fake_state(spec, FakeTensorMode()).method.parameters()
    return 4 * sum(parameter.numel() for parameter in parameters if parameter.requires_grad)


def scaling(
    kernels: list[Kernel], messages: int, gradients: int, images: int, gpu: Machine, update: int, host_s: float
) -> Iterator[dict[str, Any]]:
    """Estimate the time of a step on 1 to 64 GPUs, given the kernels that process `images` images on one GPU."""
    for gpus in (1, 2, 4, 8, 16, 32, 64):
        passes = max(1, update // gpus // AT_ONCE)
        own = update // gpus // passes
        nodes = max(1, gpus // NODE)
        each = [replace(one, bytes=one.bytes * own / images, flops=one.flops * own / images) for one in kernels]
        computing = max(sum(one.seconds(gpu) for one in each), len(each) * LAUNCH)
        # if a batch takes several passes, each pass computes its own batch statistics
        shared = gpus > 1 and passes == 1
        statistics = messages * (NEAR + FARTHER * math.log2(nodes)) if shared else 0.0
        bandwidth = WITHIN if nodes == 1 else BEYOND
        exchange = 2 * gradients / bandwidth if gpus > 1 else 0.0
        seconds = max(passes * host_s, passes * computing + statistics + exchange)
        speed = update / seconds
        yield {
            "GPUs": gpus,
            "images per GPU": f"{passes} x {own}" if passes > 1 else own,
            "computing, ms": round(1e3 * passes * computing, 1),
            "statistics, ms": round(1e3 * statistics, 1),
            "gradients, ms": round(1e3 * exchange, 1),
            "host, ms": round(1e3 * passes * host_s, 1),
            "images/s": round(speed),
            "per GPU": round(speed / gpus),
            "cores per GPU": round(speed / gpus / CROPPED, 1),
            "storage, GB/s": round(speed * IMAGE / 1e9, 1),
        }


def main() -> None:
    options = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    options.add_argument("--images", type=int, default=256, help="number of images per GPU; each image has two views")
    options.add_argument("--gpus", type=int, default=1, help="number of GPUs that share batch statistics")
    options.add_argument("--precision", default="bfloat16")
    options.add_argument("--eager", action="store_true", help="do not compile the networks")
    options.add_argument("--json", action="store_true", help="print one line of JSON")
    options.add_argument("--scaling", choices=list(GPUS), help="print the speed at batch size 4096 on 1 to 64 GPUs")
    options.add_argument("--table", default="5b")
    options.add_argument("--cell", default="byol")
    options.add_argument("--profile", default="imagenet")
    chosen = options.parse_args()
    if chosen.gpus > 1:
        import_module("torch.distributed._tools.fake_collectives")  # lets torch 2.10 exchange fake tensors
        dist.init_process_group("fake", rank=0, world_size=chosen.gpus, store=FakeStore())
    spec = expand_table(chosen.table, chosen.profile, 1, chosen.cell).cell_seeds[0].encoder
    assert isinstance(spec, PretrainSpec)
    batch = chosen.images * chosen.gpus
    schedule = replace(spec.schedule, batch_size=batch, bn_batch_size=batch)
    kernels, collectives = reckon(
        replace(spec, schedule=schedule, precision=chosen.precision), compiled=not chosen.eager
    )
    if chosen.scaling:
        rows = list(
            scaling(
                kernels,
                collectives,
                count_gradient_bytes(spec),
                chosen.images,
                GPUS[chosen.scaling],
                4096,
                host_update_s(spec, read_network_costs().encoders[f"{spec.model.encoder}_x1"].depth),
            )
        )
        for line in (rows[0].keys(), ["---"] * len(rows[0]), *(row.values() for row in rows)):
            print("|", " | ".join(map(str, line)), "|")
        return
    flops = sum(one.flops for one in kernels)
    counts: dict[str, Any] = {
        "kernels": len(kernels),
        "gigabytes": round(sum(one.bytes for one in kernels) / 1e9, 1),
        "teraflop": round(flops / 1e12, 2),
        "collectives": collectives,
        "launch_ms": round(1e3 * len(kernels) * LAUNCH, 1),
    }
    for name, gpu in GPUS.items():
        seconds = max(sum(one.seconds(gpu) for one in kernels), len(kernels) * LAUNCH)
        counts[name] = {
            "ms": round(1e3 * seconds, 1),
            "images_per_s": round(chosen.images / seconds),
            "of_peak": round(flops / seconds / gpu.peak_tflops["bf16"] / 1e12, 3),
        }
    print(json.dumps(counts) if chosen.json else "\n".join(f"{name:13} {value}" for name, value in counts.items()))


if __name__ == "__main__":
    main()
