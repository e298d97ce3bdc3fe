"""Check the four kinds of target: which parameters are copied or updated, and where gradients flow."""

import copy
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest
import torch
from torch import Tensor, nn
from torch.optim.swa_utils import AveragedModel, get_ema_multi_avg_fn

from harness.methods.ablations import Ablation
from harness.methods.byol import TargetNetwork
from harness.methods.catalogue import build_method
from harness.models.heads import EncoderWithProjector, build_resnet
from harness.models.norm import update_running_stats
from harness.specs.run_key import run_key
from tests.support.runs.small_pretrainings import BYOL, SIMCLR, noise_views, pretrain_spec


@pytest.fixture
def online() -> EncoderWithProjector:
    """Return a small online network, identical in every test."""
    torch.manual_seed(0)
    model = pretrain_spec(BYOL).model
    return EncoderWithProjector(model, build_resnet(model))


def with_target(target: str, **changes: Any) -> Ablation:
    """Return BYOL with the given kind of target, and with the same initial weights in every test."""
    torch.manual_seed(0)
    spec = pretrain_spec({**BYOL, "target": target, "tau_base": 0.9 if target == "ema" else None, **changes})
    return Ablation(spec, build_resnet(spec.model))


def compared_tensors(method: Ablation) -> tuple[Tensor, ...]:
    """Return the predictions p1, p2 and the target projections t1, t2 that the method's loss gets."""
    with mock.patch.object(method, "compare") as compare:
        method.loss(*noise_views(4))
    return compare.call_args.args


@torch.no_grad()
def change_weights(network: nn.Module) -> None:
    """Change all parameters, as an optimizer's update would."""
    for p in network.parameters():
        p.add_(torch.randn_like(p))


def test_a_target_starts_as_a_separate_copy(online: EncoderWithProjector) -> None:
    target = TargetNetwork(online)
    view, _ = noise_views(4)
    assert torch.equal(target(view), online(view)[1])
    pointers = {t.data_ptr() for t in online.state_dict().values()}
    assert pointers.isdisjoint(t.data_ptr() for t in target.state_dict().values())


@pytest.mark.parametrize("target", ["ema", "constant", "stop_gradient"])
def test_no_gradient_reaches_the_target(target: str) -> None:
    method = with_target(target)
    assert [tensor.requires_grad for tensor in compared_tensors(method)] == [True, True, False, False]
    assert not any(p.requires_grad for name, p in method.named_parameters() if name.startswith("target."))


def test_online_target_keeps_its_gradient() -> None:
    p1, p2, t1, t2 = compared_tensors(with_target("online", predictor=False))
    assert t1 is p1
    assert t2 is p2
    assert t1.requires_grad


def test_stop_gradient_equals_a_hard_copy() -> None:
    """Check that copying the online network to the target after every update (tau = 0) equals a stop-gradient."""
    hard = with_target("ema")
    stopped = with_target("stop_gradient")
    change_weights(hard.online)
    stopped.online.load_state_dict(hard.online.state_dict())
    hard.target.follow(hard.online, 0.0)
    assert all(map(torch.equal, compared_tensors(hard), compared_tensors(stopped), strict=True))


def test_ema_moves_parameters_by_its_formula(online: EncoderWithProjector) -> None:
    """Check that the target's parameters xi become tau xi + (1 - tau) theta, where theta are the online parameters."""
    target = TargetNetwork(online)
    change_weights(online)
    xi, theta = (copy.deepcopy(list(network.parameters())) for network in (target, online))
    target.follow(online, 0.9)
    for now, was, then in zip(target.parameters(), xi, theta, strict=True):
        torch.testing.assert_close(now, 0.9 * was + 0.1 * then)
    assert all(map(torch.equal, online.parameters(), theta, strict=True))
    before = copy.deepcopy(list(target.parameters()))
    target.follow(online, 1.0)
    assert all(map(torch.equal, target.parameters(), before, strict=True))


def test_the_target_has_its_own_running_statistics(online: EncoderWithProjector) -> None:
    target = TargetNetwork(online)
    view, _ = noise_views(4)
    for network in (online, target):
        network(view)
        update_running_stats([network])
    assert all(map(torch.equal, target.buffers(), online.buffers(), strict=True))
    online(2 * view)
    update_running_stats([online])
    before = copy.deepcopy(list(target.buffers()))
    target.follow(online, 0.5)
    assert all(map(torch.equal, target.buffers(), before, strict=True))


@pytest.mark.parametrize("is_called_in_eval_mode", [False, True])
def test_an_average_that_measures_no_statistics_follows_those_of_the_online_network(
    is_called_in_eval_mode: bool, online: EncoderWithProjector
) -> None:
    """Compare with torch's own EMA, which is told to average buffers too."""
    target = TargetNetwork(online)
    expected = AveragedModel(online, multi_avg_fn=get_ema_multi_avg_fn(0.75), use_buffers=True)
    expected.update_parameters(online)  # the first call only copies
    for view in noise_views(4):
        online(view)
        if is_called_in_eval_mode:
            target.eval()(view)
        update_running_stats([online, target])
        target.follow(online, 0.75)
        expected.update_parameters(online)
    assert target.network.encoder.bn1.running_mean.any()
    torch.testing.assert_close(target.network.state_dict(), expected.module.state_dict())


def test_constant_target_never_moves() -> None:
    """Check that a constant target network (tau = 1 in Table 5a) keeps its initial weights."""
    method = with_target("constant")
    before = copy.deepcopy(method.target.state_dict())
    change_weights(method.online)
    method.after_update(0, 10)
    torch.testing.assert_close(method.target.state_dict(), before, rtol=0, atol=0)


def test_tau_can_be_constant() -> None:
    """Check that tau stays constant in the RAFT paper's schedule."""
    method = with_target("ema", tau_base=0.996, tau_schedule="constant")
    for step in (0, 50, 99):
        method.after_update(step, 100)
        assert method.metrics()["tau"] == 0.996


@pytest.mark.parametrize("objective", [BYOL, {**SIMCLR, "target": "ema", "tau_base": 0.9}], ids=["byol", "simclr"])
def test_a_target_can_start_with_weights_of_its_own(objective: dict[str, Any]) -> None:
    """Check that, as in the released code, the target gets other random weights, and nothing else changes."""
    spec = pretrain_spec(objective)
    weights = []
    for start in ("copy", "random"):
        torch.manual_seed(0)
        method = build_method(replace(spec, model=replace(spec.model, target_start=start)), classes=10)
        weights.append(dict(method.named_parameters()))
    copied, drawn = weights
    changed = {name for name in copied if not torch.equal(copied[name], drawn[name])}
    assert changed == {name for name in copied if name.startswith("target.") and copied[name].dim() > 1}
    assert not any(drawn[name].requires_grad for name in changed)


def test_the_start_of_a_missing_target_is_not_in_the_key() -> None:
    """Check that SimCLR is not trained again for a setting that cannot affect it."""
    for objective, same in ((SIMCLR, True), (BYOL, False)):
        spec = pretrain_spec(objective)
        assert (run_key(replace(spec, model=replace(spec.model, target_start="random"))) == run_key(spec)) == same
