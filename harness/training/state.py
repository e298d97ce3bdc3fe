"""Create, save and restore everything that a training has to keep from one update to the next."""

from __future__ import annotations

import copy
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

import torch
from torch import Tensor, nn

from harness.methods.own_method import OwnMethod
from harness.models import norm
from harness.models.heads import MLP, Classifier, EncoderWithProjector, Target, build_classifier, build_predictor
from harness.specs.pretraining import PretrainSpec
from harness.training.distributed import Ranks
from harness.training.optimizers import build_optimizer
from harness.training.precision import parameter_dtype


class Learner(Protocol):
    """The parts of a training's state that an optimizer needs for an update."""

    optimizer: torch.optim.Optimizer
    updates: int

    @property
    def networks(self) -> list[nn.Module]:
        """All networks that contain batch norm."""

    def parameters(self) -> list[nn.Parameter]:
        """Return the parameters that are trained."""


@dataclass
class State:
    """The state of a self-supervised pretraining; `ema_updates` counts the updates of the target network."""

    online: EncoderWithProjector
    predictor: MLP | None
    target: Target
    optimizer: torch.optim.Optimizer
    updates: int = 0
    ema_updates: int = 0
    history: list[dict[str, float]] = field(default_factory=list)  # the last metrics, by which a collapse is recognised
    tail: dict[str, Tensor | float] = field(default_factory=dict)  # sums of metrics over the last epochs
    views_together: bool = False  # whether both views pass through a network in a single batch
    method: OwnMethod | None = None  # the loss of a user's own method, which replaces the built-in losses

    @property
    def dtype(self) -> torch.dtype:
        """The dtype of the parameters and losses."""
        return next(self.online.parameters()).dtype

    @property
    def trained(self) -> list[nn.Module]:
        return [self.online] if self.predictor is None else [self.online, self.predictor]

    @property
    def networks(self) -> list[nn.Module]:
        """All networks that contain batch norm, including the target network if it has its own weights."""
        return self.trained if self.target.network is None else [*self.trained, self.target.network]

    def parameters(self) -> list[nn.Parameter]:
        return [parameter for module in self.trained for parameter in module.parameters()]

    def join_views(self) -> None:
        """From now on, pass both views through each network in a single batch, each with its own statistics."""
        self.views_together = True
        for network in self.networks:
            norm.set_views_per_batch(network, 2)

    def state_dict(self) -> dict[str, Any]:
        return {
            "networks": [module.state_dict() for module in self.networks],
            "optimizer": self.optimizer.state_dict(),
            "updates": self.updates,
            "ema_updates": self.ema_updates,
            "history": self.history,
            "tail": {name: float(total) for name, total in self.tail.items()},
            "rng": torch.get_rng_state(),
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        for module, saved in zip(self.networks, state["networks"], strict=True):
            module.load_state_dict(saved)
        self.optimizer.load_state_dict(state["optimizer"])
        self.updates = state["updates"]
        self.ema_updates = state["ema_updates"]
        self.history = list(state["history"])
        self.tail = dict(state["tail"])
        torch.set_rng_state(state["rng"])


@dataclass
class SupervisedState:
    """The state of a supervised pretraining."""

    network: Classifier
    optimizer: torch.optim.Optimizer
    updates: int = 0
    history: list[dict[str, float]] = field(default_factory=list)  # the last metrics

    @property
    def networks(self) -> list[nn.Module]:
        return [self.network]

    def parameters(self) -> list[nn.Parameter]:
        return list(self.network.parameters())

    def state_dict(self) -> dict[str, Any]:
        return {
            "network": self.network.state_dict(),
            "optimizer": self.optimizer.state_dict(),
            "updates": self.updates,
            "history": self.history,
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self.network.load_state_dict(state["network"])
        self.optimizer.load_state_dict(state["optimizer"])
        self.updates = state["updates"]
        self.history = list(state["history"])


S = TypeVar("S", bound=State | SupervisedState)


def copied(state: S) -> S:
    """Return a copy of a state whose networks are not compiled.

    Process groups cannot be copied, so the copy uses the process groups of the original.
    """
    groups = {id(layer.group): layer.group for network in state.networks for layer in norm.find_batch_norms(network)}
    return copy.deepcopy(state, dict(groups))


def build_state(spec: PretrainSpec, device: torch.device, ranks: Ranks) -> State:
    """Create the initial state of a pretraining, which depends only on the seed and is equal in every process.

    The target network starts as a copy of the online network.
    """
    torch.manual_seed(spec.seed)
    dtype = parameter_dtype(spec.precision)
    online = EncoderWithProjector(spec.model).to(device, dtype)
    head = build_predictor(spec.model)
    head = None if head is None else head.to(device, dtype)
    assert spec.objective.target is not None, "supervised training uses build_supervised"
    target = Target(online, spec.objective.target)
    optimizer = build_optimizer(spec.optimizer, online.encoder, online.projector, head)
    state = State(online, head, target, optimizer)
    for module in state.networks:
        module.train()
        norm.set_process_group(module, ranks.group)
    if ranks.group is not None:  # each layer then sends the statistics of both views in one message
        state.join_views()
    return state


def build_supervised(spec: PretrainSpec, classes: int, device: torch.device, ranks: Ranks) -> SupervisedState:
    """Create the initial state of a supervised pretraining, which depends only on the seed."""
    torch.manual_seed(spec.seed)
    network = build_classifier(spec.model, classes).to(device, parameter_dtype(spec.precision)).train()
    norm.set_process_group(network, ranks.group)
    return SupervisedState(network, build_optimizer(spec.optimizer, network.encoder, network.classifier, None))
