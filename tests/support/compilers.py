"""Mock the GPU compiler: backends of torch.compile that generate no kernels, some of them faulty."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

import torch
from torch import Tensor
from torch.fx import GraphModule


def use_compiler(backend: Callable[..., Any]) -> AbstractContextManager[None]:
    """Return a context in which torch.compile passes every graph to `backend`."""
    torch.compiler.reset()
    return torch.compiler.set_stance("default", force_backend=backend)


def compile_correctly(graph: GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
    return graph.forward


def negate_outputs(graph: GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
    return lambda *inputs: tuple(-output for output in graph.forward(*inputs))


def refuse_to_compile(_graph: GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
    raise NotImplementedError("no such kernel")
