"""Normalisation layers: group norm, and batch norm with statistics for each view, which is also a SyncBatchNorm.

The running statistics of batch norm change once per update, when `update_running_stats` is called. In networks without
batch norm, `update_running_stats` and the functions whose names begin with `set_` do nothing.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Literal, TypeVar

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch.nn import functional as F

from harness.models.view_statistics import (
    normalise_views,
)

Norm = Literal["batch", "group"]
N = TypeVar("N", bound=nn.Module)
BATCH_STATISTICS = ("seen_means", "seen_variances", "seen_count")


class ViewsInBatch:
    """The number of views in the batch that is passing through a network, which all its batch norms read."""

    def __init__(self) -> None:
        self.count = 1

    @contextmanager
    def set_to(self, count: int) -> Iterator[None]:
        """Return a context in which a batch consists of `count` views, one after the other."""
        before, self.count = self.count, count
        try:
            yield
        finally:
            self.count = before


class BatchNorm(nn.Module):
    """y = weight * (x - E[x]) / sqrt(Var[x] + eps) + bias, with statistics over every dimension but the second.

    `momentum` is the weight of a new value in the running statistics, as in torch. haiku's decay rate is 1 minus
    `momentum`. In training, the statistics are computed over the batch or, if `group` is set, over the batches of all
    processes in the group. If a batch contains several `views`, one after the other, each view has its own statistics.
    The forward pass does not change the running statistics. `update_running_stats` updates the running statistics once
    per update, with the mean of all batch statistics since its last call.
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
        self.views = ViewsInBatch()
        # For each view, the tensors in SEEN hold the sum of the batch means and the sum of the batch variances since
        # the last call of `update_running_stats`, and the number of batches. The variances are biased, as in haiku,
        # while torch uses unbiased variances. The state_dict does not contain the tensors in SEEN. The number of
        # batches is a tensor too, because torch would otherwise compile the code again for each new number.
        for name in BATCH_STATISTICS:
            self.register_buffer(name, torch.zeros(1, features), persistent=False)

    def forward(self, x: Tensor) -> Tensor:
        """Normalise an input of the shape (B, C) or (B, C, H, W)."""
        if not self.training:
            mean, variance = self.running_mean, self.running_var
            return F.batch_norm(x, mean, variance, self.weight, self.bias, False, 0.0, self.eps)
        views = self.views.count
        if self.group is None and not torch.compiler.is_compiling():
            if views == 1:  # the backward pass of `chunk` would copy the gradient, even for a single part
                return self._one_view(x, 0)
            rows = len(self.seen_count)
            return torch.cat([self._one_view(part, view % rows) for view, part in enumerate(x.chunk(views))])
        y, mean, variance = normalise_views(x, self.weight, self.bias, self.eps, views, self.group)
        with torch.no_grad():
            # `isfinite(mean)` serves as a 1 that torch.compile can add in the kernel that already reads the mean
            counted, rows = torch.isfinite(mean), len(self.seen_count)
            if views != rows:  # the running statistics need only the sum over all rows
                sums = (each.sum(0, keepdim=True) for each in (mean, variance, counted))
                mean, variance, counted = (F.pad(total, (0, 0, 0, rows - 1)) for total in sums)
            self.seen_means += mean
            self.seen_variances += variance
            self.seen_count += counted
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


def standardise_weight(weight: Tensor) -> Tensor:
    """Return (w - E[w]) / sqrt(Var[w] + 1e-4) for each output channel, as in Richemond et al. (arXiv 2010.10241)."""
    variance, mean = torch.var_mean(weight, tuple(range(1, weight.ndim)), correction=0, keepdim=True)
    return (weight - mean) * torch.rsqrt(variance + 1e-4)


class StandardisedLinear(nn.Linear):
    """A linear layer with weight standardisation."""

    def forward(self, x: Tensor) -> Tensor:
        """Apply the layer with standardised weights."""
        return F.linear(x, standardise_weight(self.weight), self.bias)


class StandardisedConv2d(nn.Conv2d):
    """A convolution with weight standardisation (Qiao et al. 2019, arXiv 1903.10520)."""

    _is_fixed = False

    def forward(self, x: Tensor) -> Tensor:
        """Apply the convolution with standardised weights."""
        return self._conv_forward(x, self._standardised_weight(), self.bias)

    @torch.no_grad()
    def fix_weights(self) -> None:
        """Replace the weights by the standardised ones, in a layer that is no longer trained."""
        self.weight.copy_(self._standardised_weight())
        self._is_fixed = True

    def _standardised_weight(self) -> Tensor:
        return self.weight if self._is_fixed else standardise_weight(self.weight)


def build_norm(features: int, norm: Norm, *, offset: bool = True) -> BatchNorm | nn.GroupNorm:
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


def find_batch_norms(module: nn.Module) -> list[BatchNorm]:
    """Return every BatchNorm in `module`, in order; `module` can be a BatchNorm itself."""
    return [m for m in module.modules() if isinstance(m, BatchNorm)]


def copy_network(network: N) -> N:
    """Return a deep copy whose batch norms use the original's groups of processes, which cannot be copied."""
    return copy.deepcopy(network, {id(layer.group): layer.group for layer in find_batch_norms(network)})


@torch.no_grad()
def update_running_stats(modules: Sequence[nn.Module], across: dist.ProcessGroup | None = None) -> None:
    """Update the running statistics of every BatchNorm with the mean of its batch statistics since the last call.

    Call this function once per update. To average over processes that do not share statistics, pass a process group
    that contains all processes as `across`. To save the search through a network, pass its layers as `modules`.
    """
    found = ([module] if isinstance(module, BatchNorm) else find_batch_norms(module) for module in modules)
    layers = [layer for part in found for layer in part if layer.training]
    if not layers:
        return
    (momentum,) = {layer.momentum for layer in layers}
    seen = [[getattr(layer, name) for layer in layers] for name in BATCH_STATISTICS]
    sums = [torch.cat(tensors, dim=1).sum(0) for tensors in seen]
    # the statistics of all layers are concatenated, so that a few GPU kernels are enough for any number of layers
    totals = torch.stack(sums)
    if across is not None:
        dist.all_reduce(totals, group=across)
    features = [means.shape[1] for means in seen[0]]
    means, variances = ((total / totals[2].clamp_min(1)).split(features) for total in (totals[0], totals[1]))
    weights = (momentum * totals[2].clamp_max(1)).split(features)  # a weight of 0 leaves unused layers unchanged
    running = [layer.running_mean for layer in layers] + [layer.running_var for layer in layers]
    torch._foreach_lerp_(running, [*means, *variances], [*weights, *weights])
    torch._foreach_zero_([tensor for tensors in seen for tensor in tensors])


def set_momentum(module: nn.Module, momentum: float) -> None:
    """Set the weight of new values in the running statistics of every BatchNorm in `module`."""
    for m in find_batch_norms(module):
        m.momentum = momentum


def set_views_per_batch(module: nn.Module, views: ViewsInBatch, usual: int) -> None:
    """Let every BatchNorm in `module` read the number of views from `views`; `usual` views need the fewest kernels."""
    for layer in find_batch_norms(module):
        layer.views = views
        for name in BATCH_STATISTICS:
            setattr(layer, name, getattr(layer, name).new_zeros(usual, layer.weight.numel()))


def set_process_group(module: nn.Module, group: dist.ProcessGroup | None) -> None:
    """Let the processes in `group` share the batch statistics of every BatchNorm in `module`; None ends the sharing."""
    for m in find_batch_norms(module):
        m.group = group
