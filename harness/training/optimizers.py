"""Create the optimizer of a run: LARS, SGD or Adam."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from torch import nn
from torch.optim import SGD, Adam
from torch.optim import Optimizer as TorchOptimizer

from harness.specs.pretraining import OptimizerSpec
from harness.training.lars import LARS


def build_optimizer(spec: OptimizerSpec, module: nn.Module) -> TorchOptimizer:
    """Return the optimizer that a spec describes: LARS, SGD with Nesterov momentum, or Adam.

    For LARS and SGD, weight decay does not apply to biases and norm parameters. Adam uses torch's L2 weight decay for
    every parameter. The optimizer is created with a learning rate of 0, because the training step sets the learning
    rates in each update: the scheduled learning rate times the `multiplier` of the parameter group. Parts of `module`
    that are named `projector` or `predictor` have the spec's multiplier of that name. Parameters with the multiplier 0
    are never trained: they get no gradient and are in no parameter group.
    """
    multipliers = {"projector": spec.projector_multiplier, "predictor": spec.predictor_multiplier}
    by_multiplier: dict[float, list[nn.Parameter]] = {}
    for name, parameter in module.named_parameters():
        multiplier = next((multipliers[part] for part in name.split(".") if part in multipliers), 1.0)
        if multiplier == 0:
            parameter.requires_grad_(False)
        if parameter.requires_grad:
            by_multiplier.setdefault(multiplier, []).append(parameter)
    groups = [group for factor, parameters in by_multiplier.items() for group in parameter_groups(parameters, factor)]
    if spec.name == "sgd":
        decayed = [{**group, "weight_decay": spec.weight_decay if group["adapt"] else 0.0} for group in groups]
        return SGD(decayed, lr=0.0, momentum=spec.momentum, nesterov=True)
    if spec.name == "adam":
        return Adam(groups, lr=0.0, betas=(spec.momentum, 0.999), eps=1e-8, weight_decay=spec.weight_decay)
    assert spec.trust is not None, "LARS has a trust coefficient"
    return LARS(groups, lr=0.0, weight_decay=spec.weight_decay, momentum=spec.momentum, trust=spec.trust)


def parameter_groups(parameters: Sequence[nn.Parameter], multiplier: float = 1.0) -> list[dict[str, Any]]:
    """Return one parameter group for weights, and one for biases and norm parameters, which LARS treats differently.

    A parameter is a weight if it has two or more dimensions. If parameters were selected by their names, some batch
    norms would be missed. `multiplier` is stored in the groups, for the code that sets their learning rates.
    """
    return [
        {"params": [p for p in parameters if p.ndim > 1], "adapt": True, "multiplier": multiplier},
        {"params": [p for p in parameters if p.ndim <= 1], "adapt": False, "multiplier": multiplier},
    ]
