"""Check the comparison between compiled and uncompiled updates."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
import torch
from torch import Tensor

from harness.execution import compile_check
from harness.execution.compile_check import CompileCheck, compare_compiled_updates
from harness.models.heads import MLP
from harness.models.norm import find_batch_norms
from harness.training import compilation
from harness.training.compile_trial import ROUNDING_TOLERANCES, TENSOR_TOLERANCE
from harness.training.precision import autocast_networks, parameter_dtype
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

CPU = torch.device("cpu")


def checked(
    backend: Any, precision: Any = "float64", fault: Callable[[TrainingState], object] = lambda _: None
) -> tuple[CompileCheck, TrainingState]:
    """Compare compiled and plain updates of a new BYOL network; return the result and the training state.

    `fault` is applied to the state after each compiled update.
    """
    spec = pretrain_spec(BYOL, precision=precision)
    state = initial_state(spec)
    first, second = (view.to(parameter_dtype(precision)) for view in noise_views(8))

    def make(made: TrainingState, number: int) -> Tensor:
        made.step = number
        loss = train_step(made, [(first, second)])[0]
        if made.method.joins_views:
            fault(made)
        return loss

    return compare_compiled_updates(state, make, backend), state


@pytest.mark.slow
def test_both_variants_agree() -> None:
    """Check that compiled and plain updates agree, and that comparing them does not change the training state."""
    found, state = checked("eager")
    assert found.agrees("float64")
    assert found.gradient_difference > 0, "the variants must have computed differently"
    fresh = initial_state(pretrain_spec(BYOL, precision="float64"))
    assert (state.step, state.method.joins_views) == (0, False)
    assert all(torch.equal(p, q) for p, q in zip(state.trained_parameters(), fresh.trained_parameters(), strict=True))


@pytest.mark.slow
def test_a_compiler_with_wrong_results_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a compiler whose results are off by 1 % is detected at the first update."""
    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (MLP,))  # compiling all blocks would take 15 s

    def backend(graph: torch.fx.GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        def run(*args: Tensor) -> Any:
            return tuple(out * 1.01 if out.is_floating_point() and out.ndim == 2 else out for out in graph(*args))

        return run

    assert not checked(backend)[0].agrees("float64")


def views_together(state: TrainingState, _backend: object) -> None:
    """Let the networks process both views in one batch, as compiled networks do, but compile nothing."""
    state.join_views()


def lose_statistics(state: TrainingState) -> None:
    """Reset the running statistics, as if the update had not changed them."""
    for layer in (layer for network in state.networks for layer in find_batch_norms(network)):
        layer.running_mean.zero_()
        layer.running_var.fill_(1)


def move_target_twice(state: TrainingState) -> None:
    """Move the target network a second time, as a faulty update would."""
    state.method.target.follow(state.method.online, BYOL["tau_base"])


@pytest.mark.slow
def test_wrong_statistics_and_target_weights_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that wrong running statistics and target weights are found, even with bfloat16's tolerance.

    Updates that process both views together take the place of compiled updates, because no fault is due to a compiler.
    """
    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", views_together)
    found, _ = checked("eager", "bfloat16", lambda state: (lose_statistics(state), move_target_twice(state)))
    tolerance = ROUNDING_TOLERANCES["bfloat16"]
    assert not replace(found, tensor_difference=0.0).agrees("bfloat16")
    assert [name for name, off in found.differences.items() if off > tolerance and name != "worst tensor"] == [
        "running statistics",
        "target network",
    ]


def test_a_gradient_of_the_wrong_length_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that a gradient that is a fifth too short is found, although rounding may turn it by more than that."""
    monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    monkeypatch.setattr(compile_check, "compile_networks", views_together)
    found, _ = checked("eager", "float32", lambda state: [one.grad.mul_(0.8) for one in state.trained_parameters()])
    assert found.gradient_difference < ROUNDING_TOLERANCES["bfloat16"]
    assert not replace(found, tensor_difference=0.0).agrees("bfloat16")


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("damped", [True, False])
def test_rounding_is_accepted_in_a_resnet50(damped: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the paper's network passes in bfloat16 if only its rounding differs, thanks to smaller residuals.

    Compiled kernels do not round their intermediate results. An update in float32 takes their place here.
    """
    monkeypatch.setattr(compile_check, "compile_networks", views_together)
    if not damped:
        monkeypatch.setattr(compile_check, "damp_residuals", lambda _: None)
        monkeypatch.setattr(compile_check, "TRIAL_UPDATES", 1)
    spec = pretrain_spec(BYOL, update=16, statistics=16)
    spec = replace(spec, model=replace(spec.model, encoder="resnet50", projector=(4096, 256), predictor=(4096, 256)))

    def make(state: Any, number: int) -> Tensor:
        state.method.autocast = partial(autocast_networks, "float32" if state.method.joins_views else "bfloat16", CPU)
        state.step = state.total // 2
        views = torch.randn(2, 16, 3, 64, 64, generator=torch.Generator().manual_seed(number))
        return train_step(state, [views.unbind()])[0]

    found = compare_compiled_updates(initial_state(spec), make)
    print(found.differences)
    assert replace(found, tensor_difference=0.0).agrees("bfloat16") == damped  # a run compares tensors in float32


@pytest.mark.soak
def test_single_tensors_of_a_resnet50_agree_in_float32(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the tolerance for single tensors accepts the rounding of the norms that compiled networks use."""
    monkeypatch.setattr(compile_check, "compile_networks", views_together)
    spec = pretrain_spec(BYOL, precision="float32")
    spec = replace(spec, model=replace(spec.model, encoder="resnet50", projector=(4096, 256), predictor=(4096, 256)))
    views = torch.randn(2, 8, 3, 64, 64, generator=torch.Generator().manual_seed(0))

    def make(state: TrainingState, _number: int) -> Tensor:
        with patch("torch.compiler.is_compiling", return_value=state.method.joins_views):
            return train_step(state, [views.unbind()])[0]

    found = compare_compiled_updates(initial_state(spec), make, updates=1)
    print(found.differences)
    assert 0 < found.tensor_difference < TENSOR_TOLERANCE
