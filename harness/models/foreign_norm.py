"""Replace the batch norms of torch and timm by ours, so that a foreign network is trained like our own, and back.

torch's batch norm knows nothing of views or of other processes, and changes its running statistics in every forward
pass. The replacement keeps the names of all tensors, so a trained network can be loaded into the original one.
A network that leaves the harness gets torch's batch norms, because other code finds them by their class.
"""

from __future__ import annotations

from torch import Tensor, nn
from torch.nn.modules.batchnorm import _BatchNorm

from harness.models.norm import BATCH_STATISTICS, BatchNorm
from harness.specs.costs import check_trainable

_PLAIN_FORWARDS = (_BatchNorm.forward, nn.SyncBatchNorm.forward)
# timm's batch norms that go on with `drop` and `act`; they are known by name, because importing timm takes seconds
_TIMM_FORWARDS = ("BatchNormAct2d.forward", "SyncBatchNormAct.forward")


class AdoptedBatchNorm(BatchNorm):
    """Our batch norm with the tensors and the epsilon of a foreign one, followed by the activation that it may have.

    The momentum is ours, because it belongs to the protocol of a training and not to the network.
    """

    def __init__(self, foreign: _BatchNorm) -> None:
        super().__init__(foreign.num_features, eps=foreign.eps)
        assert foreign.running_mean is not None
        self.num_features = foreign.num_features
        for name, buffer in foreign.named_buffers(recurse=False):
            self.register_buffer(name, buffer)
        for name in BATCH_STATISTICS:
            setattr(self, name, foreign.running_mean.new_zeros(1, self.num_features))
        self.bias = foreign.bias
        if foreign.affine:
            self.weight = foreign.weight
        else:
            del self.weight
            self.register_buffer("weight", foreign.running_mean.new_ones(self.num_features), persistent=False)
        has_activation = type(foreign).forward not in _PLAIN_FORWARDS
        self.drop = foreign.get_submodule("drop") if has_activation else nn.Identity()
        self.act = foreign.get_submodule("act") if has_activation else nn.Identity()
        self.train(foreign.training)

    def forward(self, x: Tensor) -> Tensor:
        """Normalise an input of the shape (B, C, ...), and apply the activation."""
        y: Tensor = self.act(self.drop(super().forward(x)))
        return y


def adopt_batch_norms(network: nn.Module, called: str = "the encoder") -> None:
    """Replace every foreign batch norm inside `network`; raise ConfigError if one computes what ours cannot."""
    check_trainable(called, find_training_obstacle(network))
    adopted: dict[nn.Module, AdoptedBatchNorm] = {}  # a layer that is used in two places must remain one layer
    for name, layer in list(network.named_modules(remove_duplicate=False)):
        if not isinstance(layer, _BatchNorm):
            continue
        if layer not in adopted:
            adopted[layer] = AdoptedBatchNorm(layer)
        parent, _, attribute = name.rpartition(".")
        setattr(network.get_submodule(parent), attribute, adopted[layer])


def find_training_obstacle(network: nn.Module) -> str:
    """Return which batch norm of a network cannot be replaced, and why; empty if all can."""
    for name, layer in network.named_modules():
        if isinstance(layer, _BatchNorm) and (problem := _find_obstacle(layer)):
            return f"its batch norm {name!r} {problem}"
    return ""


def _find_obstacle(layer: _BatchNorm) -> str | None:
    """Return why our batch norm cannot stand in for a layer; None if it can."""
    forward = type(layer).forward
    is_from_timm = forward.__module__.startswith("timm.") and forward.__qualname__ in _TIMM_FORWARDS
    if forward not in _PLAIN_FORWARDS and not is_from_timm:
        return "has a forward method of its own"
    return "keeps no running statistics" if layer.running_mean is None else None


def use_torch_batch_norms(network: nn.Module) -> None:
    """Replace our batch norms inside `network`, which has adopted none, by those of torch with the same tensors.

    Ours take inputs of any shape. One that follows a 2D convolution becomes a BatchNorm2d, any other a BatchNorm1d.
    """
    for parent in list(network.modules()):
        follows_convolution = False
        for name, layer in list(parent.named_children()):
            if isinstance(layer, nn.Conv2d | nn.Linear):
                follows_convolution = isinstance(layer, nn.Conv2d)
            elif isinstance(layer, BatchNorm):
                kind = nn.BatchNorm2d if follows_convolution else nn.BatchNorm1d
                replacement = kind(len(layer.weight), layer.eps, layer.momentum)
                for tensor in ("weight", "bias", "running_mean", "running_var"):
                    setattr(replacement, tensor, getattr(layer, tensor))
                setattr(parent, name, replacement.train(layer.training))
