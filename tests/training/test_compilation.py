"""Check that compiled networks compute the same, and that their comparison finds planted faults, but no rounding."""

import copy
import math
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.depth.network import DepthNetwork
from harness.evaluation.segmentation.network import FCN
from harness.methods.supervised import Supervised
from harness.models.heads import MLP, Classifier
from harness.models.norm import find_batch_norms
from harness.models.resnet import ResNet
from harness.specs.pretraining import PretrainSpec
from harness.training import compilation
from harness.training.compilation import Differences, compare_training, compile_blocks, compile_networks, find_faults
from harness.training.distributed import Ranks
from harness.training.precision import autocast_networks, parameter_dtype
from harness.training.pretraining import Pretraining
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.compilers import negate_outputs, use_compiler
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.small_pretrainings import BYOL, SUPERVISED, initial_state, noise_views, pretrain_spec
from tests.support.tiers import soak_except


@pytest.mark.slow
@pytest.mark.parametrize("make", soak_except([Classifier, FCN, lambda encoder, _: DepthNetwork(encoder, (16, 8))], FCN))
def test_a_compiled_network_gets_the_same_gradients(make: Callable[[ResNet, int], nn.Module]) -> None:
    torch.manual_seed(0)
    network = make(ResNet("resnet_tiny"), 3).train()
    before = copy.deepcopy(network)
    view = torch.randn(4, 3, 32, 32)
    compile_blocks(network, "eager")
    for one in (network, before):
        one(view).square().mean().backward()
    for learned, plain in zip(network.parameters(), before.parameters(), strict=True):
        torch.testing.assert_close(learned.grad, plain.grad, rtol=1e-3, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("objective", soak_except([BYOL, SUPERVISED], SUPERVISED), ids=["byol", "supervised"])
def test_nothing_is_compiled_after_the_first_update(objective: dict[str, Any], digits: Dataset) -> None:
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


CPU = torch.device("cpu")
Fault = Callable[[TrainingState], object]


@pytest.fixture(autouse=True)
def _one_update(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compilation, "COMPARED_UPDATES", 1)


@pytest.fixture
def _only_joined_views(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the compiled variant join its views, by which tests recognise it, but compile no block."""
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())


def compare_byol(precision: Any, before: Fault = id, after: Fault = id, residual_scale: float = 1.0) -> Differences:
    """Compare the updates of a small BYOL; the faults are applied before and after each compiled update."""
    spec = pretrain_spec(BYOL, precision=precision)
    state = initial_state(replace(spec, model=replace(spec.model, residual_scale=residual_scale)))
    views = tuple(view.to(parameter_dtype(precision)) for view in noise_views(8))

    def update(state: TrainingState, _number: int) -> Tensor:
        if state.method.joins_views:
            before(state)
        loss, _ = train_step(state, [views])
        if state.method.joins_views:
            after(state)
        return loss

    return compare_training(state, update, precision)


@pytest.mark.slow
def test_results_that_are_off_by_one_percent_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (MLP,))  # compiling all blocks would take 15 s

    def backend(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        def run(*args: Tensor) -> Any:
            return tuple(out * 1.01 if out.is_floating_point() and out.ndim == 2 else out for out in graph(*args))

        return run

    with use_compiler(backend):
        assert find_faults(compare_byol("float64"), "float64")


@pytest.mark.slow
@pytest.mark.usefixtures("_only_joined_views")
def test_lost_statistics_and_a_wrong_target_are_found_in_bfloat16() -> None:
    def spoil(state: TrainingState) -> None:
        for layer in find_batch_norms(state.method):
            layer.running_mean.zero_()
            layer.running_var.fill_(1)
        state.method.target.follow(state.method.online, BYOL["tau_base"])

    differences = compare_byol("bfloat16", after=spoil)
    assert list(find_faults(differences, "bfloat16")) == ["running statistics", "target network"]


@pytest.mark.usefixtures("_only_joined_views")
def test_a_short_gradient_is_found_although_rounding_may_turn_it_further() -> None:
    differences = compare_byol("float32", after=lambda state: [p.grad.mul_(0.8) for p in state.trained_parameters()])
    assert list(find_faults(differences, "bfloat16")) == ["worst tensor", "length of the gradient"]


@pytest.mark.slow
@pytest.mark.usefixtures("_only_joined_views")
@pytest.mark.parametrize(("sign", "residual_scale"), [(1, 1), (-1, 1), (-1, 0)], ids=["well", "negated", "from zero"])
def test_negated_gradients_of_norms_are_found_in_bfloat16(sign: int, residual_scale: int) -> None:
    def spoil(state: TrainingState) -> None:
        for name, parameter in state.method.online.encoder.named_parameters():
            if ".bn1." in name:  # it gets no gradient while the last norm of its block has a scale of 0
                parameter.register_hook(lambda gradient: sign * gradient)

    differences = compare_byol("bfloat16", before=spoil, residual_scale=residual_scale)
    assert differences["worst tensor"] == pytest.approx(1 - sign, abs=0.01)
    assert list(find_faults(differences, "bfloat16")) == (["worst tensor"] if sign == -1 else [])


@pytest.mark.slow
@pytest.mark.usefixtures("_only_joined_views")
@pytest.mark.parametrize("factor", [1.0, 2.0**10, math.nan], ids=["well", "too large", "no number"])
def test_float16_is_compared_at_a_loss_scale_that_fits(factor: float, monkeypatch: pytest.MonkeyPatch) -> None:
    scales = []

    def spoil(state: TrainingState) -> None:
        scales.append(state.loss_scaler.get_scale())
        if state.method.autocast is not nullcontext:  # the comparison in float32 does not see the fault
            state.method.encoder.conv1.weight.register_hook(lambda gradient: factor * gradient)

    monkeypatch.setattr("harness.training.precision.INITIAL_SCALE", 2.0**18)
    monkeypatch.setattr(compilation, "MIN_SCALE", 2.0**10)
    differences = compare_byol("float16", before=spoil)
    assert scales[-1] < scales[0] == 2.0**18
    assert bool(find_faults(differences, "float16")) == (factor != 1), differences


def resnet50_spec(**how: Any) -> PretrainSpec:
    spec = pretrain_spec(BYOL, **how)
    return replace(spec, model=replace(spec.model, encoder="resnet50", projector=(4096, 256), predictor=(4096, 256)))


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("_only_joined_views")
@pytest.mark.parametrize("damped", [True, False])
def test_rounding_is_accepted_in_a_resnet50_with_damped_residuals(
    damped: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if damped:
        monkeypatch.setattr(compilation, "COMPARED_UPDATES", 4)
    else:
        monkeypatch.setattr(compilation, "damp_residuals", lambda _: None)

    def update(state: TrainingState, number: int) -> Tensor:
        # compiled kernels do not round their intermediate results, so an update in float32 takes their place
        state.method.autocast = partial(autocast_networks, "float32" if state.method.joins_views else "bfloat16", CPU)
        state.step = state.total // 2
        views = torch.randn(2, 16, 3, 64, 64, generator=torch.Generator().manual_seed(number))
        return train_step(state, [views.unbind()])[0]

    differences = compare_training(initial_state(resnet50_spec(update=16, statistics=16)), update, "float32")
    print(differences)
    del differences["worst tensor"]  # the check compares it with both variants in float32
    assert bool(find_faults(differences, "bfloat16")) != damped


@pytest.mark.soak
@pytest.mark.usefixtures("_only_joined_views")
def test_single_tensors_of_a_resnet50_agree_in_float32() -> None:
    views = torch.randn(2, 8, 3, 64, 64, generator=torch.Generator().manual_seed(0))

    def update(state: TrainingState, _number: int) -> Tensor:
        with patch("torch.compiler.is_compiling", return_value=state.method.joins_views):
            return train_step(state, [views.unbind()])[0]

    differences = compare_training(initial_state(resnet50_spec(precision="float32")), update, "float32")
    print(differences)
    assert 0 < differences["worst tensor"] < compilation.TENSOR_TOLERANCE


def _compare_on_this_rank(_rank: int, backend: Callable[..., Any]) -> Differences:
    """Compare steps of BYOL with negatives, whose batch norms and negatives span both ranks."""
    state = initial_state(pretrain_spec({**BYOL, "beta": 1.0, "temperature": 0.1}, update=16, statistics=16))
    assert state.ranks.plan.microbatch == 8

    def update(state: TrainingState, number: int) -> Tensor:
        state.step = state.total // 2 + number
        loss, _ = train_step(state, [noise_views(8, seed=2 * number + torch.distributed.get_rank())])
        return loss

    with use_compiler(backend), patch.object(compilation, "COMPARED_UPDATES", 1):
        return find_faults(compare_training(state, update, "float32"), "float32")


def _trace_forward_and_backward(graph: torch.fx.GraphModule, inputs: list[Tensor]) -> Callable[..., Any]:
    return torch._dynamo.lookup_backend("aot_eager")(graph, inputs)


@pytest.mark.slow
@pytest.mark.parametrize(
    "backend", soak_except([_trace_forward_and_backward, negate_outputs], _trace_forward_and_backward)
)
def test_compiled_steps_on_two_ranks_equal_eager_steps(backend: Callable[..., Any]) -> None:
    """The compile check of a command has no process group, so it cannot compare the collectives."""
    for faults in run_on_two_ranks(_compare_on_this_rank, backend):
        assert bool(faults) == (backend is negate_outputs), faults
