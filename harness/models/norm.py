"""Normalisation layers: group norm, and batch norm whose statistics several processes can share.

The running statistics of batch norm change once per update, when `commit` is called. In networks without batch norm,
`commit` and the functions whose names begin with `set_` do nothing.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Literal

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.batch_statistics import normalise

Norm = Literal["batch", "group"]
SEEN = ("seen_means", "seen_variances", "seen_count")


class BatchNorm(nn.Module):
    """y = weight * (x - E[x]) / sqrt(Var[x] + eps) + bias, with statistics over every dimension but the second.

    `momentum` is the weight of a new value in the running statistics, as in torch. haiku's decay rate is 1 minus
    `momentum`. In training, the statistics are computed over the batch or, if `group` is set, over the batches of all
    processes in the group. If a batch contains several `views`, one after the other, each view has its own statistics.
    The forward pass does not change the running statistics. `commit` updates the running statistics once per update,
    with the mean of all batch statistics since its last call.
    """

    bias: nn.Parameter | None
    running_mean: Tensor
    running_var: Tensor
    seen_means: Tensor
    seen_variances: Tensor
    seen_count: Tensor

    def __init__(self, features: int, momentum: float = 0.1, eps: float = 1e-5) -> None:
        super().__init__()
        self.momentum = momentum
        self.eps = eps
        self.weight = nn.Parameter(torch.ones(features))
        self.bias = nn.Parameter(torch.zeros(features))
        self.register_buffer("running_mean", torch.zeros(features))
        self.register_buffer("running_var", torch.ones(features))
        self.group: dist.ProcessGroup | None = None
        self.views = 1
        # For each view, the tensors in SEEN hold the sum of the batch means and the sum of the batch variances since
        # the last call of `commit`, and the number of batches. The variances are biased, as in haiku, while torch uses
        # unbiased variances. The state_dict does not contain the tensors in SEEN. The number of batches is a tensor
        # too, because torch would otherwise compile the code again for each new number.
        for name in SEEN:
            self.register_buffer(name, torch.zeros(1, features), persistent=False)

    def forward(self, x: Tensor) -> Tensor:
        """Normalise an input of the shape (B, C) or (B, C, H, W)."""
        if not self.training:
            mean, variance = self.running_mean, self.running_var
            return F.batch_norm(x, mean, variance, self.weight, self.bias, False, 0.0, self.eps)
        if self.group is None and not torch.compiler.is_compiling():
            if self.views == 1:  # the backward pass of `chunk` would copy the gradient, even for a single part
                return self._one_view(x, 0)
            return torch.cat([self._one_view(part, view) for view, part in enumerate(x.chunk(self.views))])
        y, mean, variance = normalise(x, self.weight, self.bias, self.eps, self.views, self.group)
        with torch.no_grad():
            self.seen_means += mean
            self.seen_variances += variance
            # `isfinite(mean)` serves as a 1 that torch.compile can add in the kernel that already reads the mean
            self.seen_count += torch.isfinite(mean)
        return y

    def _one_view(self, x: Tensor, view: int) -> Tensor:
        """Normalise one view with a single kernel of torch, which reads and writes the data only once."""
        mean, variance = self.running_mean.new_zeros(2, x.shape[1]).unbind()
        # with a momentum of 1, the kernel returns the statistics of this batch
        y = F.batch_norm(x, mean, variance, self.weight, self.bias, True, 1.0, self.eps)
        count = x.numel() // x.shape[1]
        self.seen_means[view] += mean
        # convert the unbiased variance to the biased variance
        self.seen_variances[view].add_(variance, alpha=(count - 1) / count)
        self.seen_count[view] += 1
        return y

    def extra_repr(self) -> str:
        """Return the text that print(module) shows."""
        return f"{self.weight.numel()}, momentum={self.momentum}, eps={self.eps}"


class StandardisedConv2d(nn.Conv2d):
    """A convolution with the weights w_hat = (w - E[w]) / sqrt(Var[w] + eps), computed for each output channel.

    The formula is the weight standardisation of Qiao et al. (2019, arXiv 1903.10520). The gradient of w takes the
    standardisation into account.
    """

    eps = 1e-5

    def forward(self, x: Tensor) -> Tensor:
        """Apply the convolution with standardised weights."""
        variance, mean = torch.var_mean(self.weight, (1, 2, 3), correction=0, keepdim=True)
        return self._conv_forward(x, (self.weight - mean) * torch.rsqrt(variance + self.eps), self.bias)


def normalisation(features: int, norm: Norm, *, offset: bool = True) -> BatchNorm | nn.GroupNorm:
    """Return a layer that normalises `features` channels; without `offset`, the layer has a scale but no bias.

    Group norm has 16 groups (arXiv 2010.10241), or fewer if a group would have less than four features. In projector
    and predictor, a group of a single feature would always be normalised to zero, because each image has only one value
    per feature.
    """
    groups = math.gcd(16, max(1, features // 4), features)
    layer = BatchNorm(features) if norm == "batch" else nn.GroupNorm(groups, features)
    if not offset:
        layer.register_parameter("bias", None)
    return layer


def norms(module: nn.Module) -> list[BatchNorm]:
    """Return every BatchNorm in `module`, in order; `module` can be a BatchNorm itself."""
    return [m for m in module.modules() if isinstance(m, BatchNorm)]


@torch.no_grad()
def commit(modules: Sequence[nn.Module], across: dist.ProcessGroup | None = None) -> None:
    """Update the running statistics of every BatchNorm with the mean of its batch statistics since the last call.

    Call this function once per update. To average over processes that do not share statistics, pass a process group
    that contains all processes as `across`.
    """
    layers = [layer for module in modules for layer in norms(module) if layer.training]
    if not layers:
        return
    (momentum,) = {layer.momentum for layer in layers}
    sums = [torch.cat([getattr(layer, name) for layer in layers], dim=1).sum(0) for name in SEEN]
    # the statistics of all layers are concatenated, so that a few GPU kernels are enough for any number of layers
    seen = torch.stack(sums)
    if across is not None:
        dist.all_reduce(seen, group=across)
    features = [layer.seen_means.shape[1] for layer in layers]
    means, variances = ((total / seen[2].clamp_min(1)).split(features) for total in (seen[0], seen[1]))
    weights = (momentum * seen[2].clamp_max(1)).split(features)  # a weight of 0 leaves unused layers unchanged
    running = [layer.running_mean for layer in layers] + [layer.running_var for layer in layers]
    torch._foreach_lerp_(running, [*means, *variances], [*weights, *weights])
    torch._foreach_zero_([getattr(layer, name) for layer in layers for name in SEEN])


def set_momentum(module: nn.Module, momentum: float) -> None:
    """Set the weight of new values in the running statistics of every BatchNorm in `module`."""
    for m in norms(module):
        m.momentum = momentum


def set_views(module: nn.Module, views: int) -> None:
    """Tell every BatchNorm in `module` that a batch contains `views` views, one after the other."""
    for layer in norms(module):
        layer.views = views
        for name in SEEN:
            setattr(layer, name, getattr(layer, name).new_zeros(views, layer.weight.numel()))


def set_group(module: nn.Module, group: dist.ProcessGroup | None) -> None:
    """Let the processes in `group` share the batch statistics of every BatchNorm in `module`; None ends the sharing."""
    for m in norms(module):
        m.group = group
