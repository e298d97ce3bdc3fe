"""Check that batch norm computes separate statistics for the views in a batch, compiled or not, on one or two ranks."""

from __future__ import annotations

import copy
from typing import Any

import pytest
import torch
import torch.distributed as dist
from torch import Tensor, nn

from harness.methods.base import Method
from harness.models import norm
from harness.models.heads import MLP
from harness.models.norm import find_batch_norms, set_process_group, set_views_per_batch, update_running_stats
from harness.models.resnet import BasicBlock
from tests.support.ranks import run_on_two_ranks

VIEWS = 2
WAYS = ("eager", "compiled")
Found = dict[str, list[Tensor]]


class Net(nn.Module):
    """A residual block with an in-place ReLU, and a head whose last norm has no offset."""

    def __init__(self) -> None:
        super().__init__()
        self.block = BasicBlock(3, 8, 2, "batch")
        self.head = MLP(8, (6, 5), output_norm=True)

    def forward(self, x: Tensor) -> Tensor:
        """Map images of shape (B, 3, H, W) to outputs of shape (B, 5)."""
        y: Tensor = self.head(self.block(x).mean((2, 3)))
        return y


@pytest.fixture(scope="module")
def net() -> Net:
    """Return the network, with random scales and offsets in its batch norms."""
    torch.manual_seed(0)
    made = Net().double()
    for layer in find_batch_norms(made):
        nn.init.uniform_(layer.weight, 0.5, 1.5)
        if layer.bias is not None:
            nn.init.uniform_(layer.bias, -1, 1)
    return made


@pytest.fixture(scope="module")
def views() -> list[Tensor]:
    """Return two views with different means and scales, so that a test fails if statistics are computed over both."""
    generator = torch.Generator().manual_seed(1)
    return [(i + 1) * torch.randn(8, 3, 6, 6, generator=generator, dtype=torch.float64) + i for i in range(VIEWS)]


def passed(net: Net, views: list[Tensor], group: dist.ProcessGroup | None = None, *, way: str, together: bool) -> Found:
    """Return outputs, gradients and running statistics after the forward and backward pass of an update."""
    made = copy.deepcopy(net)
    method = Method()
    set_views_per_batch(made, method.views_in_batch, VIEWS if together else 1)
    set_process_group(made, group)
    if way == "compiled":  # traced by torch.compile, but executed without generated kernels
        for part in (made.block, made.head):
            part.compile(fullgraph=True, dynamic=False, backend="eager")
    leaves = [view.clone().requires_grad_() for view in views]
    method.joins_views = together
    outputs = method.run_network(made, *leaves)
    sum(output.sin().sum() for output in outputs).backward()  # type: ignore[union-attr]  # sum() gives a tensor
    update_running_stats([made])
    buffers = [buffer for name, buffer in made.named_buffers() if "running" in name]
    gradients = [parameter.grad for parameter in made.parameters() if parameter.grad is not None]
    inputs = [leaf.grad for leaf in leaves if leaf.grad is not None]
    assert len(inputs) == VIEWS
    return {
        "outputs": [output.detach() for output in outputs],
        "inputs": inputs,
        "gradients": gradients,
        "running": buffers,
    }


def assert_same(found: list[Tensor], expected: list[Tensor]) -> None:
    for one, other in zip(found, expected, strict=True):
        torch.testing.assert_close(one, other, rtol=1e-10, atol=1e-10)


@pytest.mark.parametrize("way", WAYS)
def test_both_views_in_one_batch_equal_separate_batches(net: Net, views: list[Tensor], way: str) -> None:
    """Check that two views in one batch give the same results as in separate batches."""
    found, expected = (passed(net, views, way=one, together=both) for one, both in ((way, True), ("eager", False)))
    for name, tensors in expected.items():
        assert_same(found[name], tensors)


def _work(rank: int, net: Net, views: list[Tensor]) -> dict[str, Any]:
    calls = dict.fromkeys(("_all_gather", "_all_reduce"), 0)
    for name in calls:
        _count(name, calls)
    result: dict[str, Any] = {}
    for way in WAYS:
        mine = [view.chunk(2)[rank] for view in views]
        result[way] = passed(net, mine, dist.group.WORLD, way=way, together=True)
        for gradient in result[way]["gradients"]:
            dist.all_reduce(gradient)
        if way == "eager":
            result["calls"] = dict(calls)
    return result


def _count(name: str, calls: dict[str, int]) -> None:
    """Count the calls of a collective operation."""
    collective = getattr(norm, name)

    def counted(*args: object) -> Tensor:
        if not torch.compiler.is_compiling():
            calls[name] += 1
        return collective(*args)

    setattr(norm, name, counted)


@pytest.fixture(scope="module")
def shared(net: Net, views: list[Tensor]) -> list[dict[str, Found]]:
    """Return the results of two gloo processes, each with half of the images of both views."""
    return run_on_two_ranks(_work, net, views)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_two_processes_equal_one(net: Net, views: list[Tensor], shared: list[dict[str, Found]], way: str) -> None:
    """Check that two processes that share batch statistics get the results of one process with all images."""
    whole = passed(net, views, way="eager", together=False)
    for rank, result in enumerate(shared):
        for name in ("outputs", "inputs"):
            assert_same(result[way][name], [tensor.chunk(2)[rank] for tensor in whole[name]])
        for name in ("gradients", "running"):
            assert_same(result[way][name], whole[name])


def test_each_layer_needs_one_collective_per_direction(net: Net, shared: list[dict[str, Found]]) -> None:
    """Check that each layer communicates only once in the forward pass and once in the backward pass, to save time."""
    layers = len(find_batch_norms(net))
    assert [result["calls"] for result in shared] == [{"_all_gather": layers, "_all_reduce": layers}] * 2
