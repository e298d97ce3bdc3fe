"""Create the optimizer of a run: LARS, SGD or Adam."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from torch.optim import SGD, Adam
from torch.optim import Optimizer as TorchOptimizer

from harness.training.lars import LARS

if TYPE_CHECKING:
    from torch import nn

    from harness.specs.pretraining import OptimizerSpec


def build_optimizer(
    spec: OptimizerSpec, encoder: nn.Module, projector: nn.Module, predictor: nn.Module | None
) -> TorchOptimizer:
    """Return the optimizer that a spec describes: LARS, SGD with Nesterov momentum, or Adam.

    For LARS and SGD, weight decay does not apply to biases and norm parameters. Adam uses torch's L2 weight decay for
    every parameter. The optimizer is created with a learning rate of 0, because the training step sets the learning
    rates in each update: the scheduled learning rate times the `multiplier` of the parameter group. If a module has the
    multiplier 0, its parameters are never trained: they get no gradient and are in no parameter group.
    """
    parts = [(encoder, 1.0), (projector, spec.projector_multiplier)]
    if predictor is not None:
        parts.append((predictor, spec.predictor_multiplier))
    groups = []
    for multiplier in dict.fromkeys(multiplier for _, multiplier in parts):
        modules = [module for module, own in parts if own == multiplier]
        if multiplier == 0:
            for module in modules:
                module.requires_grad_(False)
        else:
            groups += parameter_groups(*modules, multiplier=multiplier)
    if spec.name == "sgd":
        decayed = [{**group, "weight_decay": spec.weight_decay if group["adapt"] else 0.0} for group in groups]
        return SGD(decayed, lr=0.0, momentum=spec.momentum, nesterov=True)
    if spec.name == "adam":
        return Adam(groups, lr=0.0, betas=(spec.momentum, 0.999), eps=1e-8, weight_decay=spec.weight_decay)
    assert spec.trust is not None, "LARS has a trust coefficient"
    return LARS(groups, lr=0.0, weight_decay=spec.weight_decay, momentum=spec.momentum, trust=spec.trust)


def parameter_groups(*modules: nn.Module, multiplier: float = 1.0) -> list[dict[str, Any]]:
    """Return one parameter group for weights, and one for biases and norm parameters, which LARS treats differently.

    A parameter is a weight if it has two or more dimensions. If parameters were selected by their names, some batch
    norms would be missed. `multiplier` is stored in the groups, for the code that sets their learning rates.
    """
    parameters = [p for module in modules for p in module.parameters() if p.requires_grad]
    return [
        {"params": [p for p in parameters if p.ndim > 1], "adapt": True, "multiplier": multiplier},
        {"params": [p for p in parameters if p.ndim <= 1], "adapt": False, "multiplier": multiplier},
    ]
