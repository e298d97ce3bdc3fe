"""Create the optimizer of a run from its entry in `specs.optimizers.OPTIMIZERS`."""

import re
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from pkgutil import resolve_name
from typing import Any

from torch import nn
from torch.optim import Optimizer as TorchOptimizer

from harness.core.errors import CustomCodeError
from harness.methods.base import ParameterGroup
from harness.methods.byol import MovingAverage
from harness.specs.optimizers import USUAL_EXCLUSIONS, OptimizerSpec

# how timm and transformers name learned tokens and position embeddings, such as `cls_token` and `pos_embed`
_TOKEN_OR_POSITION = re.compile(r"(_tokens?|pos_embed\w*|position_embeddings?(\.weight)?|position_bias_table)$")


def build_optimizer(spec: OptimizerSpec, module: nn.Module) -> TorchOptimizer:
    """Return the optimizer that a spec describes.

    The optimizer is created with a learning rate of 0, because the training step sets the learning rates in each step:
    the scheduled learning rate times the `multiplier` of the parameter group. Parts of `module` that are named
    `projector` or `predictor` have the spec's multiplier of that name. A method's `parameter_groups` apply on top.
    Parameters with the multiplier 0 are frozen.

    Frozen parameters are in the groups too, because a method may unfreeze them. Without a gradient, they do not change.
    """
    own_groups = _find_own_groups(module)
    averaged = {weight for part in module.modules() if isinstance(part, MovingAverage) for weight in part.parameters()}
    by_rate: dict[tuple[float, bool], list[nn.Parameter]] = {}
    for name, parameter in module.named_parameters():
        own = own_groups.get(parameter, ParameterGroup())
        multiplier = _find_head_multiplier(spec, name) * own.multiplier
        if multiplier == 0:
            parameter.requires_grad_(False)
        if parameter not in averaged:
            by_rate.setdefault((multiplier, own.constant_rate), []).append(parameter)
    algorithm = spec.algorithm
    undecayed = {parameter for parameter, own in own_groups.items() if not own.decays}
    if algorithm.undecayed != "nothing":
        undecayed |= find_undecayed(spec, module)
    groups = []
    for (multiplier, is_constant), parameters in by_rate.items():
        for group in _split_by_decay(parameters, multiplier, undecayed):
            if is_constant:
                group["constant_rate"] = True
            group["weight_decay"] = spec.weight_decay if group["adapt"] else 0.0
            groups.append(group)
    torch_class: Callable[..., TorchOptimizer] = resolve_name(algorithm.torch_class)
    return torch_class(groups, lr=0.0, weight_decay=spec.weight_decay, **algorithm.arguments(spec))


def _find_head_multiplier(spec: OptimizerSpec, parameter_name: str) -> float:
    """Return the spec's multiplier for a parameter of a projector or a predictor, and 1 for any other."""
    for part in parameter_name.split("."):
        if part == "projector":
            return spec.projector_lr_multiplier
        if part == "predictor":
            return spec.predictor_lr_multiplier
    return 1.0


def _find_own_groups(module: nn.Module) -> dict[nn.Parameter, ParameterGroup]:
    """Return the group of each parameter that a method has put into one; a later group replaces an earlier one."""
    found: dict[nn.Parameter, ParameterGroup] = {}
    for part, group in getattr(module, "parameter_groups", {}).items():
        members = [parameter for name, parameter in module.named_parameters() if f"{name}.".startswith(f"{part}.")]
        if not members:
            parts = ", ".join(dict.fromkeys(name.partition(".")[0] for name, _ in module.named_parameters()))
            raise CustomCodeError(
                f"{type(module).__name__}: parameter_groups: {part!r} matches no parameters; it has {parts}"
            )
        found |= dict.fromkeys(members, group)
    return found


def find_undecayed(spec: OptimizerSpec, module: nn.Module) -> set[nn.Parameter]:
    """Return the parameters that `no_decay` excludes from weight decay; raise ConfigError if a pattern matches none.

    Biases and norm parameters are those with fewer than two dimensions. If they were selected by their names, some
    batch norms would be missed.
    """
    named = dict(module.named_parameters())
    names: set[str] = set()
    for pattern in spec.no_decay:
        if pattern == USUAL_EXCLUSIONS:
            names |= {name for name, parameter in named.items() if parameter.ndim <= 1}
            if spec.algorithm.undecayed == "biases, norms and tokens":
                names |= _find_tokens_and_positions(module)
            continue
        matched = {name for name in named if fnmatchcase(name, pattern)}
        if not matched:
            problem = f"optimizer.no_decay: {pattern!r} matches no parameter"
            raise CustomCodeError(problem, f"the pattern must match full names such as {next(iter(named))!r}")
        names |= matched
    return {named[name] for name in names}


def _find_tokens_and_positions(module: nn.Module) -> set[str]:
    """Return the names of tokens and position embeddings, and of what networks list in `no_weight_decay()`."""
    # an entry of such a list names a parameter or a layer, relative to its network, and may be a pattern
    listed = []
    for prefix, network in module.named_modules():
        list_entries = getattr(network, "no_weight_decay", list)
        for entry in list_entries():
            path = f"{prefix}.{entry}".lstrip(".")
            listed += [path, f"{path}.*"]
    names = set()
    for name, _ in module.named_parameters():
        if _TOKEN_OR_POSITION.search(name) or any(fnmatchcase(name, pattern) for pattern in listed):
            names.add(name)
    return names


def _split_by_decay(
    parameters: Sequence[nn.Parameter], multiplier: float, undecayed: set[nn.Parameter]
) -> list[dict[str, Any]]:
    """Return one parameter group with weight decay and the scaling of LARS, and one with those in `undecayed`.

    `multiplier` is stored in the groups, for the code that sets their learning rates.
    """
    return [
        {"params": [p for p in parameters if p not in undecayed], "adapt": True, "multiplier": multiplier},
        {"params": [p for p in parameters if p in undecayed], "adapt": False, "multiplier": multiplier},
    ]
