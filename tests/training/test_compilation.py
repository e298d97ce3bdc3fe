"""Check that compiled networks compute the same, and are compiled only once."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.methods.supervised import Supervised
from harness.models.heads import Classifier
from harness.models.pixel_networks import FCN, DepthNetwork
from harness.models.resnet import ResNet
from harness.training.compilation import compile_blocks, compile_networks
from harness.training.distributed import Ranks
from harness.training.pretraining import Pretraining
from tests.support.runs.small_pretrainings import BYOL, SUPERVISED, pretrain_spec


@pytest.mark.variants
@pytest.mark.parametrize("make", [Classifier, FCN, lambda encoder, _: DepthNetwork(encoder, (16, 8))])
def test_a_compiled_network_gets_the_same_gradients(make: Callable[[ResNet, int], nn.Module]) -> None:
    torch.manual_seed(0)
    network = make(ResNet("resnet_tiny"), 3).train()
    before, view = copy.deepcopy(network), torch.randn(4, 3, 32, 32)
    compile_blocks(network, "eager")
    for one in (network, before):
        one(view).square().mean().backward()
    for learned, plain in zip(network.parameters(), before.parameters(), strict=True):
        torch.testing.assert_close(learned.grad, plain.grad, rtol=1e-3, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("objective", [BYOL, SUPERVISED], ids=["byol", "supervised"])
def test_nothing_is_compiled_after_the_first_update(objective: dict[str, Any], digits: Dataset) -> None:
    """Check that only the first update compiles the network, and that a smaller last batch needs no new compilation."""
    graphs: list[torch.fx.GraphModule] = []

    def backend(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        graphs.append(graph)
        return graph.forward

    task = Pretraining(pretrain_spec(objective, update=8, statistics=4), digits, Ranks.join(8, 4))
    compile_networks(task.state, backend)
    batches = task.feed(0)
    task.update(0, next(batches))
    first = len(graphs)
    assert first > 0
    for step in range(1, 4):
        task.update(step, next(batches))
    assert len(graphs) == first
    if isinstance(method := task.state.method, Supervised):
        views = torch.randn(8, 3, 16, 16)
        with torch.no_grad():
            logits = method.network.eval()(views)
            scored = len(graphs)
            torch.testing.assert_close(method.network(views[:3]), logits[:3])  # the last batch can be smaller
        method.train()
        task.update(4, next(batches))
        assert len(graphs) == scored > first
    task.close()
