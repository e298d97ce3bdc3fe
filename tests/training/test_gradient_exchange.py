"""Check gradients that are averaged in buckets during the backward pass, on two processes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import torch
import torch.distributed as dist
from torch import Tensor, nn

from harness.training import gradient_exchange
from harness.training.distributed import Ranks
from harness.training.gradient_exchange import average_gradients
from harness.training.step import train_step
from tests.support.ranks import pretend_rank0, run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

UNREACHED = "0.weight"


def network() -> nn.Sequential:
    """Return a network whose gradients are exchanged in three buckets; one layer is unused, and another is frozen."""
    torch.manual_seed(0)
    made = nn.Sequential(nn.Linear(4, 4), nn.Conv2d(3, 8, 3), nn.Conv2d(8, 8, 3), nn.Conv2d(8, 8, 1)).double()
    made[3].requires_grad_(False)
    return made.to(memory_format=torch.channels_last)


def loss(net: nn.Sequential, rank: int, seed: int) -> torch.Tensor:
    """Return the loss of images that only this rank has; each layer is used twice."""
    x = torch.randn(2, 3, 8, 8, generator=torch.Generator().manual_seed(10 * seed + rank), dtype=torch.float64)
    return sum(net[3](net[2](net[1](view))).sin().sum() for view in (x, 2 * x))  # type: ignore[return-value]


def _work(rank: int) -> dict[str, Any]:
    gradient_exchange.BUCKET_BYTES = 2048
    order: list[str] = []
    all_reduce = dist.all_reduce

    def noted(*args: Any, **kwargs: Any) -> Any:
        order.append("sent")
        return all_reduce(*args, **kwargs)

    dist.all_reduce = noted
    net = network()
    net[1].weight.register_post_accumulate_grad_hook(lambda _weight: order.append("last gradient"))
    loss(net, rank, 0).backward()  # this pass only accumulates gradients; the next one averages them over the ranks
    order.clear()
    with average_gradients(list(net.parameters()), 2):
        loss(net, rank, 1).backward()
    gradients = {name: parameter.grad for name, parameter in net.named_parameters()}
    strides = all(p.grad is None or p.grad.stride() == p.stride() for p in net.parameters())
    net.zero_grad()
    loss(net, rank, 0).backward()  # by now, all hooks must have been removed
    return {"gradients": gradients, "order": order, "strides": strides}


@pytest.fixture(scope="module")
def found() -> list[dict[str, Any]]:
    """Return the gradients of both ranks, and the order in which they were exchanged."""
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


def test_the_exchange_overlaps_with_the_backward_pass(found: list[dict[str, Any]]) -> None:
    """Check that the exchange overlaps with the backward pass and keeps the gradients' memory layout."""
    for one in found:
        assert one["order"][0] == "sent"
        assert one["order"].count("sent") > 1
        assert one["strides"]


@pytest.mark.parametrize("statistics", [8, 4], ids=["one group", "two groups"])
def test_groups_do_not_communicate_at_the_same_time(statistics: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that no other process group is used during the exchange of gradients: this could block NCCL for ever."""
    used: list[bool] = []  # for each all-reduce: whether another process group was exchanging gradients at that time
    under_way: list[dist.ProcessGroup] = []
    all_reduce = dist.all_reduce

    def watched(tensor: Tensor, group: Any = None, async_op: bool = False) -> Any:
        group = group or dist.group.WORLD
        used.append(any(other is not group for other in under_way))
        all_reduce(tensor, group=group)
        if async_op:
            under_way.append(group)
        return SimpleNamespace(wait=under_way.pop)

    monkeypatch.setattr(dist, "all_reduce", watched)
    monkeypatch.setattr(gradient_exchange, "BUCKET_BYTES", 2048)
    spec = pretrain_spec(BYOL, update=8, statistics=statistics)
    with pretend_rank0(4):
        ranks = Ranks.join(8, statistics)
        views = noise_views(ranks.plan.microbatch)
        train_step(initial_state(spec, ranks.device), [views])
    assert len(used) > 10
    assert not any(used)
    assert not under_way
