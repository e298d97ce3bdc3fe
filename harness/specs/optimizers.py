"""Declare the pretraining optimizers and their settings. To add an optimizer, add an entry to `OPTIMIZERS`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Literal, Self

from harness.specs.bounds import NonNegative, Positive, ShareBelowOne

USUAL_EXCLUSIONS = "usual"  # a keyword in `optimizer.no_decay`; all other entries are patterns


@dataclass(frozen=True, kw_only=True)
class Algorithm:
    """How to build an optimizer, and the properties that configs and estimates depend on.

    No field has a default, because a wrong value would silently change the training.

    Attributes:
        torch_class: the import path of the class. It is a string, because `plan` and `report` do not import torch.
        arguments: returns the arguments of the class, besides the parameter groups, `lr` and `weight_decay`.
        scales_with_batch: whether the peak learning rate is base_lr * batch_size / 256, instead of base_lr.
        family: a recipe's learning rate stays valid if its optimizer is replaced by another of the same family.
        has_trust: whether the settings `trust_coefficient` and `clip_lr` apply.
        undecayed: what `no_decay: [usual]` excludes from weight decay. With `nothing`, `no_decay` does not apply.
        moments: how many numbers the optimizer stores for each weight.

    """

    torch_class: str
    arguments: Callable[[OptimizerSpec], dict[str, Any]]
    scales_with_batch: bool
    family: str
    has_trust: bool
    undecayed: Literal["nothing", "biases and norms", "biases, norms and tokens"]
    moments: int


OPTIMIZERS = {
    "lars": Algorithm(
        torch_class="harness.training.lars.LARS",
        arguments=lambda spec: {"momentum": spec.momentum, "trust": spec.trust_coefficient, "clip_lr": spec.clip_lr},
        scales_with_batch=True,
        family="lars",
        has_trust=True,
        undecayed="biases and norms",
        moments=1,
    ),
    "sgd": Algorithm(
        torch_class="torch.optim.SGD",
        arguments=lambda spec: {"momentum": spec.momentum, "nesterov": spec.nesterov and spec.momentum > 0},
        scales_with_batch=True,
        family="sgd",
        has_trust=False,
        undecayed="biases and norms",
        moments=1,
    ),
    "adam": Algorithm(
        torch_class="torch.optim.Adam",
        arguments=lambda spec: {"betas": (spec.momentum, 0.999), "eps": 1e-8},
        scales_with_batch=False,  # Adam's steps do not depend on the gradient's size
        family="adam",
        has_trust=False,
        undecayed="nothing",
        moments=2,
    ),
    "adamw": Algorithm(
        torch_class="torch.optim.AdamW",
        arguments=lambda spec: {"betas": (spec.momentum, 0.999), "eps": 1e-8},
        scales_with_batch=False,
        family="adam",
        has_trust=False,
        undecayed="biases, norms and tokens",
        moments=2,
    ),
}

if TYPE_CHECKING:  # mypy cannot compute a Literal
    OptimizerName = str
else:
    OptimizerName = Literal[tuple(OPTIMIZERS)]


@dataclass(frozen=True, kw_only=True)
class OptimizerSpec:
    """The pretraining optimizer.

    Attributes:
        name: the algorithm. For `lars` and `sgd`, the learning rate is base_lr * batch_size
            / 256 times the schedule's factor. For `adam` and `adamw`, it is base_lr times the schedule's factor.
        momentum: the optimizer's momentum. For `adam` and `adamw`, this is beta_1, and beta_2 is 0.999.
        nesterov: whether `sgd` uses Nesterov momentum, as BYOL's paper does, or plain momentum, as torch's default.
        trust_coefficient: the trust coefficient of LARS; None for other optimizers.
        clip_lr: whether LARS is clipped (LARC), as in solo-learn and Apex. The learning rate of a layer is then
            trust_coefficient * |w| / (|g| + weight_decay * |w|), but at most the scheduled learning rate.
        predictor_lr_multiplier: the predictor's learning rate multiplier (lambda in the paper).
        projector_lr_multiplier: the projector's learning rate multiplier (mu in the paper).
        base_lr: the peak learning rate, reached after the warm-up. For `lars` and `sgd`, it refers to batch size 256.
        weight_decay: the weight decay coefficient: an L2 penalty, or decoupled weight decay for `adamw`.
        clip_norm: the maximum global gradient norm; None disables gradient clipping.
        no_decay: the parameters excluded from weight decay and LARS adaptation: name patterns such as `*.prototypes.*`,
            and the keyword `usual` for biases and norm parameters. With `adamw`, `usual` also covers tokens, position
            embeddings and the network's `no_weight_decay()`. `adam` decays all parameters.

    """

    name: OptimizerName
    base_lr: NonNegative
    weight_decay: NonNegative
    momentum: ShareBelowOne
    trust_coefficient: Positive | None
    nesterov: bool = True
    clip_lr: bool = False
    predictor_lr_multiplier: NonNegative = 1.0
    projector_lr_multiplier: NonNegative = 1.0
    clip_norm: Positive | None = None
    no_decay: tuple[str, ...] = (USUAL_EXCLUSIONS,)

    @property
    def algorithm(self) -> Algorithm:
        return OPTIMIZERS[self.name]

    def canonical(self) -> Self:
        """Reset the settings that this algorithm does not have."""
        optimizer = replace(self, no_decay=tuple(sorted(set(self.no_decay))))
        if not self.algorithm.has_trust:
            optimizer = replace(optimizer, trust_coefficient=None, clip_lr=False)
        if self.name != "sgd" or not self.momentum:
            optimizer = replace(optimizer, nesterov=True)
        if self.algorithm.undecayed == "nothing":
            optimizer = replace(optimizer, no_decay=(USUAL_EXCLUSIONS,))
        return optimizer


def peak_learning_rate(base: float, batch: int, optimizer: OptimizerName = "lars") -> float:
    """Return base * batch / 256, or `base` if the optimizer's learning rate does not scale with the batch size."""
    return base * batch / 256 if OPTIMIZERS[optimizer].scales_with_batch else base


def find_algorithm(name: object) -> Algorithm | None:
    """Look up a value of `optimizer.name` that has not been validated yet."""
    return OPTIMIZERS.get(str(name))
