"""Check gradients that are averaged over two processes."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest
import torch
import torch.distributed as dist
from torch import nn

from harness.training.distributed import average_gradients
from harness.training.step import train_step
from tests.support.ranks import pretend_rank0, run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

UNREACHED = "0.weight"


def network() -> nn.Sequential:
    """Return a network in which one layer is unused, and another is frozen."""
    torch.manual_seed(0)
    made = nn.Sequential(nn.Linear(4, 4), nn.Conv2d(3, 8, 3), nn.Conv2d(8, 8, 3), nn.Conv2d(8, 8, 1)).double()
    made[3].requires_grad_(False)
    return made.to(memory_format=torch.channels_last)


def loss(net: nn.Sequential, rank: int, seed: int) -> torch.Tensor:
    """Return the loss of images that only this rank has; each layer is used twice."""
    x = torch.randn(2, 3, 8, 8, generator=torch.Generator().manual_seed(10 * seed + rank), dtype=torch.float64)
    return sum(net[3](net[2](net[1](view))).sin().sum() for view in (x, 2 * x))  # type: ignore[return-value]


def _work(rank: int) -> dict[str, Any]:
    net = network()
    for seed in range(2):
        loss(net, rank, seed).backward()
    average_gradients(net.parameters(), dist.group.WORLD)
    gradients = {name: parameter.grad for name, parameter in net.named_parameters()}
    strides = all(p.grad is None or p.grad.stride() == p.stride() for p in net.parameters())
    return {"gradients": gradients, "strides": strides}


@pytest.fixture(scope="module")
def found() -> list[dict[str, Any]]:
    """Return the gradients of both ranks, and whether they have the memory layout of their parameters."""
    return run_on_two_ranks(_work)


def test_gradients_are_the_mean_over_ranks(found: list[dict[str, Any]]) -> None:
    """Check that gradients are summed over passes and averaged over ranks; unused parameters have no gradient."""
    expected: dict[str, Any] = {}
    for rank in range(2):
        net = network()
        (loss(net, rank, 0) + loss(net, rank, 1)).backward()
        for name, parameter in net.named_parameters():
            if parameter.grad is not None:
                expected[name] = expected.get(name, 0) + parameter.grad / 2
    assert UNREACHED not in expected
    for one in found:
        assert {name for name, gradient in one["gradients"].items() if gradient is not None} == expected.keys()
        for name, gradient in expected.items():
            torch.testing.assert_close(one["gradients"][name], gradient, rtol=1e-12, atol=1e-12)


def test_gradients_keep_the_memory_layout(found: list[dict[str, Any]]) -> None:
    assert all(one["strides"] for one in found)


def test_an_update_of_several_passes_sends_its_gradients_once() -> None:
    with pretend_rank0(2), patch.object(dist, "all_reduce") as all_reduce:
        state = initial_state(pretrain_spec(BYOL, update=16, statistics=4))
        train_step(state, [noise_views(4)] * 2)
    gradients, _running_statistics = (call.args[0] for call in all_reduce.call_args_list)
    assert len(gradients) == sum(parameter.numel() for parameter in state.trained_parameters())
