"""Check single updates: gradient, order of operations, and which parts change."""

import copy
import math
from dataclasses import replace
from typing import Any

import pytest
import torch
from torch import Tensor

from harness.training.invariants import LOSS_RANGE_TOLERANCE, check_state
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.runs.small_pretrainings import (
    BYOL,
    MECHANISMS,
    SIMCLR,
    initial_state,
    mechanism_spec,
    noise_views,
    online_parameters,
    pretrain_spec,
)

pytestmark = pytest.mark.usefixtures("float64")


def start(objective: dict[str, Any], batch_size: int = 8, statistics: int = 8) -> TrainingState:
    """Return the initial state of a pretraining."""
    return initial_state(pretrain_spec(objective, update=batch_size, statistics=statistics))


def groups(images: int, statistics: int, seed: int = 0) -> list[tuple[Tensor, Tensor]]:
    """Return the views of one update, divided into groups that share batch-norm statistics."""
    first, second = noise_views(images, seed)
    return list(zip(first.split(statistics), second.split(statistics), strict=True))


@pytest.mark.parametrize("objective", [BYOL, SIMCLR])
def test_an_update_uses_the_mean_gradient_of_its_groups(objective: dict[str, Any]) -> None:
    """Check that an update uses the mean gradient of its groups of images, which have separate batch statistics."""
    state = start(objective, batch_size=12, statistics=4)
    batch = groups(12, 4)
    expected = [torch.zeros_like(parameter) for parameter in state.trained_parameters()]
    losses = []
    for view1, view2 in batch:
        alone = copy.deepcopy(state)
        loss, _ = alone.method.loss(view1, view2)
        gradients = torch.autograd.grad(loss, alone.trained_parameters())
        expected = [total + gradient / 3 for total, gradient in zip(expected, gradients, strict=True)]
        losses.append(float(loss.detach()))
    loss, outputs = train_step(state, batch)
    for parameter, gradient in zip(state.trained_parameters(), expected, strict=True):
        torch.testing.assert_close(parameter.grad, gradient, rtol=1e-10, atol=1e-12)
    assert float(loss) == pytest.approx(sum(losses) / 3, rel=1e-12)
    assert len(outputs["projections"]) == 12, "the diagnostics must cover the whole update"


def test_groups_do_not_share_statistics() -> None:
    whole = start(SIMCLR, 8, 8)
    halves = start(SIMCLR, 8, 4)
    one, _ = train_step(whole, groups(8, 8))
    other, _ = train_step(halves, groups(8, 4))
    assert abs(float(one) - float(other)) > 0.01


def test_the_target_moves_once_per_update() -> None:
    state = start(BYOL, batch_size=8, statistics=2)
    for step in range(3):
        train_step(state, groups(8, 2, seed=step))
    assert state.step == state.method.metrics()["ema_updates"] == 3


@pytest.mark.slow
@pytest.mark.parametrize("predictor", [True, False])
@pytest.mark.parametrize("beta", [0.0, 1.0])
@pytest.mark.parametrize("target", ["ema", "constant", "stop_gradient", "online"])
def test_every_variant_trains(predictor: bool, target: str, beta: float) -> None:
    """Check that all variants in Tables 5a, 5b and 19 change the online network, but never a constant target."""
    objective = {
        "predictor": predictor,
        "target": target,
        "tau_base": 0.9 if target == "ema" else None,
        "beta": beta,
        "temperature": 0.1 if beta else None,
    }
    state = start(objective)
    before = [parameter.clone() for parameter in state.trained_parameters()]
    frozen = {name: weight.clone() for name, weight in state.method.named_parameters() if name.startswith("target.")}
    for step in range(2):
        loss, _ = train_step(state, groups(8, 8, seed=step))
        assert math.isfinite(float(loss))
    assert all(not torch.equal(a, b) for a, b in zip(before, state.trained_parameters(), strict=True) if b.ndim > 1)
    assert state.method.metrics()["ema_updates"] == (2 if target == "ema" else 0)
    assert bool(frozen) == (target in ("ema", "constant"))
    if target == "constant":
        assert all(torch.equal(weight, state.method.get_parameter(name)) for name, weight in frozen.items())


@pytest.mark.slow
@pytest.mark.parametrize("name", MECHANISMS)
def test_every_mechanism_trains(name: str) -> None:
    """Check for the variants in Tables 14 to 22 and RAFT that losses are in range and only trainable weights change."""
    spec = mechanism_spec(name)
    state = initial_state(spec)
    assert {id(parameter) for group in state.optimizer.param_groups for parameter in group["params"]} == {
        id(parameter) for parameter in online_parameters(state)
    }
    before = [parameter.clone() for parameter in online_parameters(state)]
    losses = []
    for step in range(3):
        loss, _ = train_step(state, groups(8, 8, seed=step))
        check_state(state, spec)
        low, high = state.method.loss_range()
        assert low - LOSS_RANGE_TOLERANCE <= float(loss) <= high + LOSS_RANGE_TOLERANCE
        losses.append(float(loss))
    assert all(math.isfinite(loss) for loss in losses)
    for old, parameter in zip(before, online_parameters(state), strict=True):
        if parameter.ndim > 1:
            assert torch.equal(old, parameter) != parameter.requires_grad
    assert any(not parameter.requires_grad for parameter in online_parameters(state)) == (name == "frozen predictor")


def test_learning_rate_multipliers_affect_only_their_head() -> None:
    """Check that lambda (Tables 21 and 22) scales only the predictor's learning rate, and mu only the projector's."""
    moves = {}
    for name in ("plain", "multipliers"):
        spec = mechanism_spec("multipliers")
        if name == "plain":
            optimizer = replace(spec.optimizer, predictor_lr_multiplier=1.0, projector_lr_multiplier=1.0)
            spec = replace(spec, optimizer=optimizer)
        state = initial_state(spec)
        assert state.method.predictor is not None
        parts = (state.method.online.encoder, state.method.online.projector, state.method.predictor)
        before = []
        for part in parts:
            olds = [parameter.clone() for parameter in part.parameters()]
            before.append(olds)
        train_step(state, groups(8, 8))
        moves[name] = []
        for olds, part in zip(before, parts, strict=True):
            moves[name].append([new - old for old, new in zip(olds, part.parameters(), strict=True)])
    for factor, plain, scaled in zip((1.0, 2.0, 10.0), moves["plain"], moves["multipliers"], strict=True):
        for a, b in zip(plain, scaled, strict=True):
            torch.testing.assert_close(b, factor * a, rtol=1e-9, atol=1e-12)


def test_running_statistics_move_once_per_update() -> None:
    state = start(BYOL, batch_size=12, statistics=4)
    norm = state.method.online.encoder.bn1
    norm.running_mean.fill_(1e6)
    train_step(state, groups(12, 4))
    torch.testing.assert_close(norm.running_mean, torch.full_like(norm.running_mean, 0.9e6), rtol=1e-5, atol=0)
