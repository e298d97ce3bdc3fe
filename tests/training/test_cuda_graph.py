"""Check that steps which replay a CUDA graph equal ordinary steps bit for bit."""

from collections.abc import Iterator
from unittest.mock import patch

import pytest
import torch
from torch import Tensor

from harness.specs.pretraining import PretrainSpec
from harness.training import cuda_graph
from harness.training.compilation import compile_networks
from harness.training.cuda_graph import WARM_UP_STEPS, CudaGraph
from harness.training.step import train_step
from tests.support.gpu import GPU
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    initial_state,
    mechanism_spec,
    noise_views,
    pretrain_spec,
    supervised_spec,
)
from tests.support.tiers import soak_except

pytestmark = [pytest.mark.gpu, pytest.mark.slow]
STEPS = WARM_UP_STEPS + 3
SPECS = {
    "byol": pretrain_spec(BYOL, precision="bfloat16"),
    "simclr": pretrain_spec(SIMCLR, precision="bfloat16"),
    "supervised": supervised_spec(precision="bfloat16"),
    "float16": pretrain_spec(BYOL, precision="float16"),
    "two micro-batches": pretrain_spec(BYOL, update=16),
    **{name: mechanism_spec(name) for name in MECHANISMS if name != "least squares"},
}


@pytest.fixture(autouse=True)
def _repeatable_convolutions() -> Iterator[None]:
    with torch.backends.cudnn.flags(enabled=True, benchmark=False, deterministic=True, allow_tf32=False):
        yield


def train(spec: PretrainSpec, graph: CudaGraph | None, compiles: bool = False) -> tuple[list[Tensor], int]:
    """Return the results of all steps with the final state, and in how many steps the method's own code has run."""
    state = initial_state(spec, GPU)
    state.cuda_graph = graph
    if compiles:
        compile_networks(state)
    parts = state.ranks.plan.groups_per_rank
    results = []
    with patch.object(state.method, "loss", wraps=state.method.loss) as loss:
        for step in range(STEPS):
            first, second = (view.to(GPU).split(8) for view in noise_views(8 * parts, seed=step))
            microbatches = list(zip(first, second, strict=True))
            if state.method.uses_labels:
                microbatches = [(view, torch.arange(8, device=GPU).roll(step)) for view, _ in microbatches]
            mean_loss, outputs = train_step(state, microbatches)
            results += [mean_loss, *outputs.values()]
    return [*results, *state.method.state_dict().values()], loss.call_count // parts


def check_replays(spec: PretrainSpec, compiles: bool) -> None:
    expected, _ = train(spec, None, compiles)
    results, steps_in_python = train(spec, CudaGraph(), compiles)
    assert steps_in_python == WARM_UP_STEPS + 1
    torch.testing.assert_close(results, expected, rtol=0, atol=0)


@pytest.mark.parametrize("name", soak_except(SPECS, "byol", "simclr", "supervised", "float16", "two micro-batches"))
def test_replayed_steps_equal_ordinary_steps(name: str) -> None:
    check_replays(SPECS[name], compiles=False)


@pytest.mark.soak
def test_replayed_steps_of_compiled_networks_equal_ordinary_steps() -> None:
    check_replays(SPECS["byol"], compiles=True)


def test_a_run_that_fills_the_gpu_keeps_no_graph(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cuda_graph, "MOST_MEMORY_SHARE", 0.0)
    _, steps_in_python = train(SPECS["byol"], CudaGraph())
    assert steps_in_python == STEPS


def test_a_refused_graph_leaves_no_memory_of_its_warm_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cuda_graph, "MOST_MEMORY_SHARE", 0.0)
    activation_bytes = 2**28

    def passes(_microbatches: object) -> tuple[Tensor, dict[str, Tensor]]:
        torch.empty(activation_bytes, dtype=torch.uint8, device=GPU)
        return torch.zeros((), device=GPU), {}

    graph = CudaGraph()
    reserved = []
    for _ in range(STEPS):
        graph.run(passes, [])
        reserved.append(torch.cuda.memory_reserved())
    assert max(reserved) < reserved[0] + activation_bytes / 2
