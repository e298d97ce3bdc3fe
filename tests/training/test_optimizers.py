"""Check the optimizers against their formulas, with multipliers, exclusions from weight decay, and clipping."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch.optim import Optimizer as TorchOptimizer

from harness.core.errors import ConfigError
from harness.methods import ParameterGroup
from harness.models.heads import MLP
from harness.models.resnet import ResNet
from harness.planning.cost import read_network_costs
from harness.specs.meanings import list_settings
from harness.specs.optimizers import OPTIMIZERS, OptimizerSpec, peak_learning_rate
from harness.specs.pretraining import PretrainSpec
from harness.study.study import Study
from harness.training import compilation
from harness.training.optimizers import build_optimizer
from harness.training.state import TrainingState
from harness.training.step import train_step
from tests.support.gpu import GPU, forbid_host_waits
from tests.support.messages import raises_naming
from tests.support.runs.small_pretrainings import BYOL, initial_state, noise_views, pretrain_spec

RATE = 0.3


def lars(**changes: Any) -> OptimizerSpec:
    """Return the settings of LARS with a noticeable weight decay."""
    return OptimizerSpec(
        **{"name": "lars", "base_lr": 1.0, "weight_decay": 0.1, "momentum": 0.9, "trust_coefficient": 1e-3, **changes}
    )


def adam(**changes: Any) -> OptimizerSpec:
    """Return the settings of Adam."""
    return lars(**{"name": "adam", "trust_coefficient": None, **changes})


def sgd(**changes: Any) -> OptimizerSpec:
    """Return the settings of SGD."""
    return lars(**{"name": "sgd", "trust_coefficient": None, **changes})


def networks() -> tuple[nn.Module, nn.Module, nn.Module]:
    """Return encoder, projector and predictor, identical at each call."""
    torch.manual_seed(0)
    return ResNet("resnet_tiny"), MLP(64, (16, 8)), MLP(8, (16, 8))


def optimizer_for(spec: OptimizerSpec, *parts: nn.Module | None) -> TorchOptimizer:
    """Return the optimizer for a module with an encoder, a projector and a predictor."""
    return build_optimizer(spec, nn.ModuleDict(dict(zip(("encoder", "projector", "predictor"), parts, strict=True))))


def gradients(modules: tuple[nn.Module, ...], updates: int = 3) -> Iterator[None]:
    """Give every trainable parameter a random gradient, once per update."""
    generator = torch.Generator().manual_seed(1)
    for _ in range(updates):
        for module in modules:
            for p in module.parameters():
                # frozen parameters use random numbers too, so that all others always get the same gradients
                gradient = torch.randn(p.shape, generator=generator)
                p.grad = gradient if p.requires_grad else None
        yield


def train(optimizer: TorchOptimizer, modules: tuple[nn.Module, ...]) -> list[list[torch.Tensor]]:
    """Make three updates and return the parameters of each module."""
    for _ in gradients(modules):
        for group in optimizer.param_groups:
            group["lr"] = RATE * group["multiplier"]
        optimizer.step()
    trained = []
    for module in modules:
        parameters = [p.detach() for p in module.parameters()]
        trained.append(parameters)
    return trained


@pytest.mark.parametrize("name", OPTIMIZERS)
def test_every_optimizer_stores_as_many_moments_as_it_declares(name: str) -> None:
    layer = nn.Linear(3, 2, bias=False)
    optimizer = build_optimizer(lars(name=name).canonical(), layer)
    train(optimizer, (layer,))
    stored = [value for value in optimizer.state[layer.weight].values() if torch.is_tensor(value) and value.ndim]
    assert len(stored) == OPTIMIZERS[name].moments


@pytest.mark.parametrize("name", OPTIMIZERS)
@pytest.mark.parametrize("setting", ["momentum", "weight_decay", "trust_coefficient", "clip_lr", "no_decay"])
def test_a_setting_changes_the_steps_exactly_if_it_changes_the_run_key(name: str, setting: str) -> None:
    other = {"momentum": 0.5, "weight_decay": 0.5, "trust_coefficient": 0.5, "clip_lr": True, "no_decay": ()}
    specs = [lars(name=name), lars(name=name, **{setting: other[setting]})]
    weights = []
    for spec in specs:
        torch.manual_seed(0)
        layer = nn.Linear(3, 2)
        (trained,) = train(build_optimizer(spec, layer), (layer,))
        weights.append(nn.utils.parameters_to_vector(trained))
    assert torch.equal(*weights) == (specs[0].canonical() == specs[1].canonical())


@pytest.mark.parametrize("name", OPTIMIZERS)
def test_every_optimizer_is_described_in_the_settings(name: str) -> None:
    assert f"`{name}`" in list_settings(OptimizerSpec)["name"], "describe it in the docstring of OptimizerSpec"


def test_the_memory_estimate_counts_both_moments_of_adam() -> None:
    costs = read_network_costs()
    needed = {}
    for name in ("sgd", "adam", "adamw"):
        spec = replace(pretrain_spec(BYOL), optimizer=lars(name=name).canonical())
        needed[name] = spec.gpu_bytes(costs, {}, workers=1)
    assert needed["sgd"] < needed["adam"] == needed["adamw"]


@pytest.mark.parametrize("name", OPTIMIZERS)
def test_a_multiplier_of_0_freezes_a_part(name: str) -> None:
    """Check that a multiplier of 0 (Table 21) freezes the predictor, without gradients or optimizer state."""
    parts = networks()
    before = [p.detach().clone() for p in parts[2].parameters()]
    optimizer = optimizer_for(lars(name=name, predictor_lr_multiplier=0.0).canonical(), *parts)
    train(optimizer, parts)
    assert all(torch.equal(a, b) for a, b in zip(parts[2].parameters(), before, strict=True))
    parts[2](torch.randn(4, 8, requires_grad=True)).sum().backward()
    assert all(p.grad is None and p not in optimizer.state for p in parts[2].parameters())


@pytest.mark.parametrize("name", OPTIMIZERS)
def test_no_optimizer_decays_a_group_that_is_excluded(name: str) -> None:
    module = nn.ModuleDict({"kept": nn.Linear(3, 2, bias=False), "decayed": nn.Linear(3, 2, bias=False)})
    module.parameter_groups = {"kept": ParameterGroup(decays=False)}
    before = [weight.detach().clone() for weight in module.parameters()]
    optimizer = build_optimizer(lars(name=name).canonical(), module)
    for group in optimizer.param_groups:
        group["lr"] = RATE
    for weight in module.parameters():
        weight.grad = torch.zeros_like(weight)
    optimizer.step()
    assert list(map(torch.equal, module.parameters(), before, strict=True)) == [True, False]


def test_sgd_without_momentum_follows_the_gradient() -> None:
    layer = nn.Linear(3, 2)
    expected = layer.weight.detach().clone()
    for _ in gradients((layer,)):
        expected -= RATE * layer.weight.grad
    ((weight, _),) = train(build_optimizer(sgd(momentum=0.0, weight_decay=0.0), layer), (layer,))
    torch.testing.assert_close(weight, expected)


def test_adam_equals_its_paper() -> None:
    """Check two updates against Kingma and Ba's Algorithm 1 with weight decay in the gradient."""
    head = nn.Linear(3, 2)
    parts = (head, nn.Identity(), nn.Identity())
    optimizer = optimizer_for(adam(), *parts)
    expected = []
    for p in head.parameters():
        w = p.detach().double().clone()
        m = 0.0
        v = 0.0
        expected.append((w, m, v))
    for t, _ in enumerate(gradients(parts, 2), start=1):
        for k, p in enumerate(head.parameters()):
            w, m, v = expected[k]
            g = p.grad.double() + 0.1 * w
            m = 0.9 * m + 0.1 * g
            v = 0.999 * v + 0.001 * g**2
            w = w - RATE * (m / (1 - 0.9**t)) / ((v / (1 - 0.999**t)) ** 0.5 + 1e-8)
            expected[k] = (w, m, v)
        for group in optimizer.param_groups:
            group["lr"] = RATE * group["multiplier"]
        optimizer.step()
    for (w, _, _), p in zip(expected, head.parameters(), strict=True):
        torch.testing.assert_close(p.detach().double(), w, rtol=1e-5, atol=1e-6)


@pytest.mark.parametrize("nesterov", [True, False])
def test_sgd_equals_its_formula(nesterov: bool) -> None:
    """Check m = 0.9 m + g, the step rate (g + 0.9 m) or else rate m, and that only weights are decayed."""
    parts = networks()
    optimizer = optimizer_for(replace(sgd(), nesterov=nesterov), *parts)
    every = [p for module in parts for p in module.parameters()]
    expected = [(p.detach().double().clone(), torch.zeros_like(p, dtype=torch.float64)) for p in every]
    for _ in gradients(parts):
        for k, p in enumerate(every):
            w, m = expected[k]
            g = p.grad.double() + (0.1 * w if p.ndim > 1 else 0)
            m = 0.9 * m + g
            expected[k] = (w - RATE * (g + 0.9 * m if nesterov else m), m)
        for group in optimizer.param_groups:
            group["lr"] = RATE * group["multiplier"]
        optimizer.step()
    for (w, _), p in zip(expected, every, strict=True):
        torch.testing.assert_close(p.detach().double(), w, rtol=1e-5, atol=1e-5)


ADAMW: dict[str, Any] = {"name": "adamw", "base_lr": 1e-3, "weight_decay": 0.1, "trust_coefficient": None}
BIASES = {"norm.weight", "norm.bias", "mix.bias"}
TOKENS = {"cls_token", "pos_embed", "position_embeddings", "table.weight"}


class Transformer(nn.Module):
    """A network with the kinds of parameters that the transformers of timm and Hugging Face have."""

    def __init__(self) -> None:
        super().__init__()
        self.cls_token, self.pos_embed, self.position_embeddings = (nn.Parameter(torch.ones(1, 2, 3)) for _ in range(3))
        self.norm = nn.LayerNorm(3)
        self.mix = nn.Linear(3, 3)
        self.table = nn.Embedding(2, 3)

    def no_weight_decay(self) -> set[str]:
        return {"table", "absent"}


def spec_with(precision: str | None = None, **changes: Any) -> PretrainSpec:
    spec = pretrain_spec(BYOL, precision=precision)
    return replace(spec, optimizer=replace(spec.optimizer, **changes))


def flat_gradient(state: TrainingState) -> Tensor:
    return torch.cat([weight.grad.cpu().flatten() for weight in state.trained_parameters()])


def test_adamw_equals_its_paper() -> None:
    """Check three updates against Loshchilov and Hutter's Algorithm 2, in which the decay bypasses the moments."""
    torch.manual_seed(0)
    layer = nn.Linear(3, 2).double()
    rate = peak_learning_rate(0.3, 1024, "adamw")
    optimizer = build_optimizer(spec_with(**ADAMW).optimizer, layer)
    expected = {p: (p.detach().clone(), 0.0, 0.0) for p in layer.parameters()}
    for t in (1, 2, 3):
        for p, (w, m, v) in expected.items():
            p.grad = torch.randn_like(p)
            first = 0.9 * m + 0.1 * p.grad
            second = 0.999 * v + 0.001 * p.grad**2
            step = first / (1 - 0.9**t) / ((second / (1 - 0.999**t)).sqrt() + 1e-8)
            expected[p] = (w - 0.3 * (step + 0.1 * w * (p is layer.weight)), first, second)
        for group in optimizer.param_groups:
            group["lr"] = rate
        optimizer.step()
    for p, (w, _, _) in expected.items():
        torch.testing.assert_close(p.detach(), w, rtol=0, atol=1e-12)


@pytest.mark.parametrize(
    ("changes", "kept"),
    [
        (ADAMW, BIASES | TOKENS),
        (ADAMW | {"no_decay": ("usual", "*.mix.*")}, BIASES | TOKENS | {"mix.weight"}),
        (ADAMW | {"no_decay": ()}, set()),
        (ADAMW | {"name": "sgd"}, BIASES),
        ({"weight_decay": 0.1, "no_decay": ("*.cls_token",)}, {"cls_token"}),
    ],
)
def test_excluded_parameters_do_not_decay(changes: dict[str, Any], kept: set[str]) -> None:
    """Check which parameters keep their values in an update whose gradient is 0."""
    network = Transformer()
    optimizer = build_optimizer(spec_with(**changes).optimizer, nn.ModuleDict({"encoder": network}))
    for parameter in network.parameters():
        nn.init.ones_(parameter)
        parameter.grad = torch.zeros_like(parameter)
    for group in optimizer.param_groups:
        group["lr"] = 1.0
    optimizer.step()
    assert {name for name, parameter in network.named_parameters() if bool((parameter == 1).all())} == kept


def test_settings_without_an_effect_are_refused() -> None:
    """Check that a setting that could not have its intended effect is not silently accepted."""
    with raises_naming(ConfigError, "optimizer.no_decay", "mix"):
        build_optimizer(spec_with(no_decay=("mix",)).optimizer, Transformer())
    with pytest.raises(ConfigError, match="no_decay"):
        Study(method="byol", set={"optimizer.name": "adam", "optimizer.base_lr": 0.001, "optimizer.no_decay": []})


@pytest.mark.parametrize("precision", ["float32", "float16"])
def test_the_gradient_of_the_whole_update_is_clipped(precision: str) -> None:
    gradients = {}
    for limit in (None, 1e-2, 1e4):
        state = initial_state(spec_with(precision, **ADAMW, clip_norm=limit))
        train_step(state, [noise_views(8, 0), noise_views(8, 1)])
        gradients[limit] = flat_gradient(state)
    torch.testing.assert_close(gradients[1e-2], gradients[None] * 1e-2 / gradients[None].norm(), rtol=1e-4, atol=0)
    assert torch.equal(gradients[1e4], gradients[None])


@pytest.mark.slow
@pytest.mark.gpu
def test_clipped_adamw_does_not_wait_in_float32() -> None:
    state = initial_state(spec_with("float32", **ADAMW, clip_norm=0.1), GPU)
    views = tuple(view.to(GPU) for view in noise_views(8))
    train_step(state, [views])
    with forbid_host_waits():
        train_step(state, [views])


@pytest.mark.slow
@pytest.mark.gpu
def test_clipped_adamw_skips_an_overflow() -> None:
    state = initial_state(spec_with("float16", **ADAMW, clip_norm=0.1), GPU)
    views = tuple(view.to(GPU) for view in noise_views(8))
    train_step(state, [views])
    assert float(flat_gradient(state).norm()) == pytest.approx(0.1, rel=1e-3)
    before = [weight.detach().cpu().clone() for weight in state.trained_parameters()]
    train_step(state, [tuple(1e6 * view for view in views)])
    assert all(torch.equal(a.cpu(), b) for a, b in zip(state.trained_parameters(), before, strict=True))


def test_plans_count_the_second_moment() -> None:
    """Check the memory that a plan adds for AdamW against the tensors that the optimizer really holds."""
    costs = read_network_costs()
    spec = spec_with(**ADAMW)
    state = initial_state(spec)
    train_step(state, [noise_views(8)])
    held = sum(moments["exp_avg_sq"].nbytes for moments in state.optimizer.state.values())
    # plans leave out the biases and norm parameters of the heads
    assert spec.gpu_bytes(costs, {}, 1) - spec_with().gpu_bytes(costs, {}, 1) == pytest.approx(held, rel=0.01)


@pytest.mark.slow
def test_the_comparison_of_compiled_updates_does_not_magnify_rounding(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that gradients that agree give targets that agree, although AdamW's first step is the gradient's sign."""
    spec = pretrain_spec(BYOL)
    state = initial_state(
        replace(spec, optimizer=replace(spec.optimizer, name="adamw", base_lr=0.1, trust_coefficient=None))
    )
    monkeypatch.setattr(compilation, "compile_networks", TrainingState.join_views)

    def update(one: TrainingState, _number: int) -> torch.Tensor:
        rounding = 1e-3 * one.method.joins_views
        views = [view + rounding * noise for view, noise in zip(noise_views(8), noise_views(8, 1), strict=True)]
        one.step = one.total // 2
        return train_step(one, [tuple(views)])[0]

    differences = compilation.compare_training(state, update, "float32")
    assert 0 < differences["target network"] < 2 * differences["gradient"]


def test_the_order_of_exclusions_is_not_in_the_key() -> None:
    """Check that the same exclusions give one run, however they are listed."""
    spec = pretrain_spec(BYOL)
    lists = (("usual", "*.projector.*"), ("*.projector.*", "usual", "usual"))
    one, other = (replace(spec, optimizer=replace(spec.optimizer, no_decay=names)).canonical() for names in lists)
    assert one == other != spec
