"""Normalisation layers: group norm, and batch norm with statistics for each view, which is also a SyncBatchNorm.

The running statistics of batch norm change once per step, when `update_running_stats` is called. torch's batch norm
knows nothing of views or of other processes, and changes them in every forward pass. `adopt_batch_norms` therefore
replaces it in a foreign network that is trained here, and keeps the names of all tensors. A network that leaves the
harness gets torch's batch norms, because other code finds them by their class.
"""

import copy
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Literal

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch.distributed import _functional_collectives as collectives
from torch.nn import functional as F
from torch.nn.modules.batchnorm import _BatchNorm

from harness.core.devices import is_accelerator
from harness.specs.costs import check_trainable

Norm = Literal["batch", "group"]
BATCH_STATISTICS = ("seen_means", "seen_variances", "seen_count")

_PLAIN_FORWARDS = (_BatchNorm.forward, nn.SyncBatchNorm.forward)
# timm's batch norms that go on with `drop` and `act`; they are known by name, because importing timm takes seconds
_TIMM_FORWARDS = ("BatchNormAct2d.forward", "SyncBatchNormAct.forward")


class ViewsInBatch:
    """The number of views in the batch that is passing through a network, which all its batch norms read."""

    def __init__(self) -> None:
        self.count = 1

    @contextmanager
    def set_to(self, count: int) -> Iterator[None]:
        """Return a context in which a batch consists of `count` views, one after the other."""
        before = self.count
        self.count = count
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
    per step, with the mean of all batch statistics since its last call.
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
        # For each view, these tensors hold the sum of the batch means, the sum of the batch variances, and the number
        # of batches since the last call of `update_running_stats`. The variances are biased, as in haiku, while torch
        # uses unbiased variances. The number of batches is a tensor too, because torch would otherwise compile the code
        # again for each new number.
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
                return self._normalise_view(x, 0)
            rows = len(self.seen_count)
            return torch.cat([self._normalise_view(part, view % rows) for view, part in enumerate(x.chunk(views))])
        y, mean, variance = normalise_views(x, self.weight, self.bias, self.eps, views, self.group)
        with torch.no_grad():
            # `isfinite(mean)` serves as a 1 that torch.compile can add in the kernel that already reads the mean
            counted = torch.isfinite(mean)
            rows = len(self.seen_count)
            if views != rows:  # the running statistics need only the sum over all rows
                mean = _sum_into_first_row(mean, rows)
                variance = _sum_into_first_row(variance, rows)
                counted = _sum_into_first_row(counted, rows)
            self.seen_means += mean
            self.seen_variances += variance
            self.seen_count += counted
        return y

    def _normalise_view(self, x: Tensor, view: int) -> Tensor:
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


def _sum_into_first_row(values: Tensor, rows: int) -> Tensor:
    return F.pad(values.sum(0, keepdim=True), (0, 0, 0, rows - 1))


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
    return [layer for layer in module.modules() if isinstance(layer, BatchNorm)]


def copy_network[N: nn.Module](network: N) -> N:
    """Return a deep copy whose batch norms use the original's groups of processes, which cannot be copied."""
    return copy.deepcopy(network, {id(layer.group): layer.group for layer in find_batch_norms(network)})


@torch.no_grad()
def update_running_stats(modules: Sequence[nn.Module], across: dist.ProcessGroup | None = None) -> None:
    """Update the running statistics of every BatchNorm with the mean of its batch statistics since the last call.

    Call this function once per step. To average over processes that do not share statistics, pass a process group
    that contains all processes as `across`. To save the search through a network, pass its layers as `modules`.
    """
    layers = []
    for module in modules:
        found = [module] if isinstance(module, BatchNorm) else find_batch_norms(module)
        layers += [layer for layer in found if layer.training]
    if not layers:
        return
    (momentum,) = {layer.momentum for layer in layers}
    seen_means = [layer.seen_means for layer in layers]
    seen_variances = [layer.seen_variances for layer in layers]
    seen_counts = [layer.seen_count for layer in layers]
    # the statistics of all layers are concatenated, so that a few GPU kernels are enough for any number of layers
    totals = torch.stack([torch.cat(seen, dim=1).sum(0) for seen in (seen_means, seen_variances, seen_counts)])
    if across is not None:
        dist.all_reduce(totals, group=across)
    mean_sums, variance_sums, counts = totals.unbind()
    features = [seen.shape[1] for seen in seen_means]
    means = (mean_sums / counts.clamp_min(1)).split(features)
    variances = (variance_sums / counts.clamp_min(1)).split(features)
    weights = (momentum * counts.clamp_max(1)).split(features)  # a weight of 0 leaves unused layers unchanged
    running = [layer.running_mean for layer in layers] + [layer.running_var for layer in layers]
    torch._foreach_lerp_(running, [*means, *variances], [*weights, *weights])
    torch._foreach_zero_([*seen_means, *seen_variances, *seen_counts])


def discard_batch_statistics(layers: Sequence[BatchNorm]) -> None:
    """Forget the batch statistics of a skipped step, so that they never reach the running statistics."""
    for layer in layers:
        for name in BATCH_STATISTICS:
            layer.get_buffer(name).zero_()


def set_momentum(module: nn.Module, momentum: float) -> None:
    """Set the weight of new values in the running statistics of every BatchNorm in `module`."""
    for layer in find_batch_norms(module):
        layer.momentum = momentum


def set_views_per_batch(module: nn.Module, views: ViewsInBatch, usual: int) -> None:
    """Let every BatchNorm in `module` read the number of views from `views`; `usual` views need the fewest kernels."""
    for layer in find_batch_norms(module):
        layer.views = views
        for name in BATCH_STATISTICS:
            setattr(layer, name, getattr(layer, name).new_zeros(usual, layer.weight.numel()))


def set_process_group(module: nn.Module, group: dist.ProcessGroup | None) -> None:
    """Let the processes in `group` share the batch statistics of every BatchNorm in `module`; None ends the sharing."""
    for layer in find_batch_norms(module):
        layer.group = group


class AdoptedBatchNorm(BatchNorm):
    """Our batch norm with the tensors and the epsilon of a foreign one, followed by the activation that it may have.

    The momentum is ours, because it belongs to the training protocol and not to the network.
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
        if not isinstance(layer, _BatchNorm):
            continue
        if problem := _find_obstacle(layer):
            return f"its batch norm {name!r} {problem}"
    return ""


def _find_obstacle(layer: _BatchNorm) -> str | None:
    """Return why our batch norm cannot replace a layer; None if it can."""
    forward = type(layer).forward
    is_from_timm = forward.__module__.startswith("timm.") and forward.__qualname__ in _TIMM_FORWARDS
    if forward not in _PLAIN_FORWARDS and not is_from_timm:
        return "has a custom forward method"
    if layer.running_mean is None:
        return "keeps no running statistics"
    return None


def use_torch_batch_norms(network: nn.Module) -> None:
    """Replace our batch norms inside `network`, which has adopted none, by torch's batch norms with the same tensors.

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


def normalise_views(
    x: Tensor, weight: Tensor, bias: Tensor | None, eps: float, views: int, group: dist.ProcessGroup | None
) -> tuple[Tensor, Tensor, Tensor]:
    """Return y = weight u + bias with u = (x - m) / sqrt(v + eps), and the means m and biased variances v.

    `x` contains `views` views of equal size, one after the other along the batch. Each view has its own mean m and
    variance v per channel, computed over the view's images on all processes of the group. The means m and the variances
    v have the shape (views, C). Every process must have the same number of images.

    Each step is implemented twice. Under torch.compile, it uses simple tensor operations, which the compiler combines
    with the operations before and after them. Otherwise it calls torch's batch-norm kernels, because simple operations
    would read and write the data several times.
    """
    y, mean, variance = _Normalise.apply(x, weight, bias, eps, views, group)
    return y, mean, variance


class _Normalise(torch.autograd.Function):
    """Computes the output and the gradient of the function `normalise_views`.

    The gradient of x is weight / sqrt(v + eps) (dy - E[dy] - u E[u dy]), where u is the normalised x, and E is the mean
    over a view's images on all processes. The gradients of weight and bias are computed from the images of this process
    only, and averaged over the processes later, like all other gradients.
    """

    @staticmethod
    def forward(
        ctx: Any,
        x: Tensor,
        weight: Tensor,
        bias: Tensor | None,
        eps: float,
        views: int,
        group: dist.ProcessGroup | None,
    ) -> tuple[Tensor, Tensor, Tensor]:
        mean, variance = _compute_moments(x, views)
        if group is not None:
            # Chan's formula combines the variances of the processes more precisely than E[x^2] - E[x]^2 would
            means, variances = _all_gather(torch.stack([mean, variance]), group).unbind(1)
            mean = means.mean(0)
            variance = (variances + (means - mean).square()).mean(0)
        inverse_std = torch.rsqrt(variance + eps)
        scale = weight * inverse_std
        offset = -mean * scale if bias is None else bias - mean * scale
        y = _scale_and_shift(x, scale, offset)
        ctx.save_for_backward(x, weight, mean, inverse_std)
        ctx.views = views
        ctx.group = group
        ctx.has_bias = bias is not None
        ctx.mark_non_differentiable(mean, variance)
        return y, mean, variance

    @staticmethod
    def backward(ctx: Any, dy: Tensor, _mean: None, _variance: None) -> tuple[Tensor | None, ...]:
        x, weight, mean, inverse_std = ctx.saved_tensors
        sums = torch.stack(_sum_gradients(dy, x, mean, inverse_std, ctx.views))
        own_bias, own_weight = sums.sum(1).unbind(0)
        count = x.numel() // x.shape[1] // ctx.views
        if ctx.group is not None:
            sums = _all_reduce(sums, ctx.group)
            count *= dist.get_world_size(ctx.group)
        dx = _compute_input_gradient(dy, x, mean, inverse_std, weight, sums, count)
        return dx, own_weight, (own_bias if ctx.has_bias else None), None, None, None


def _all_gather(local: Tensor, group: dist.ProcessGroup) -> Tensor:
    """Return the `local` tensors of all processes: (processes, ...)."""
    if torch.compiler.is_compiling():
        return collectives.all_gather_tensor(local[None], 0, group)
    gathered = local.new_empty(dist.get_world_size(group), *local.shape)
    dist.all_gather_into_tensor(gathered, local[None], group=group)
    return gathered


def _all_reduce(local: Tensor, group: dist.ProcessGroup) -> Tensor:
    """Return the sum of the `local` tensors of all processes; `local` may be overwritten."""
    if torch.compiler.is_compiling():
        return collectives.all_reduce(local, "sum", group)
    dist.all_reduce(local, group=group)
    return local


def _compute_moments(x: Tensor, views: int) -> tuple[Tensor, Tensor]:
    """Return the mean and biased variance of each view in this process, in single precision or higher: (views, C)."""
    if torch.compiler.is_compiling():
        wide = _at_least_float32(x.unflatten(0, (views, -1)))
        variance, mean = torch.var_mean(wide, [1, *range(3, wide.ndim)], correction=0)
        return mean, variance
    # torch's kernel for CPUs rounds the statistics to the precision of its input; the one for GPUs does not
    parts = (x if is_accelerator(x.device) else _at_least_float32(x)).chunk(views)
    each = [torch.batch_norm_update_stats(part, None, None, 0.0) for part in parts]
    return torch.stack([mean for mean, _ in each]), torch.stack([variance for _, variance in each])


def _sum_gradients(dy: Tensor, x: Tensor, mean: Tensor, inverse_std: Tensor, views: int) -> tuple[Tensor, Tensor]:
    """Return the sums of dy and of u dy over each view in this process, (views, C), where u is the normalised x."""
    if torch.compiler.is_compiling():
        wide = _at_least_float32(x.unflatten(0, (views, -1)))
        gradient = _at_least_float32(dy.unflatten(0, (views, -1)))
        over = [1, *range(3, wide.ndim)]
        u = (wide - _broadcast_over_views(mean, wide)) * _broadcast_over_views(inverse_std, wide)
        return gradient.sum(over), (gradient * u).sum(over)
    ones = torch.ones_like(mean[0])
    sums_dy, sums_u_dy = [], []
    for part, gradient, m, d in zip(x.chunk(views), dy.chunk(views), mean, inverse_std, strict=True):
        # torch's kernel returns the sums of dy and of u dy as the gradients of bias and weight
        arguments = (part, ones, None, None, m, d, True, 0.0, [False, True, True])
        _, sum_u_dy, sum_dy = torch.ops.aten.native_batch_norm_backward(gradient, *arguments)
        sums_dy.append(sum_dy)
        sums_u_dy.append(sum_u_dy)
    return torch.stack(sums_dy), torch.stack(sums_u_dy)


def _scale_and_shift(x: Tensor, factor: Tensor, offset: Tensor) -> Tensor:
    """Return factor * x + offset, where `factor` and `offset` have the shape (views, C)."""
    return _to_dtype_of(x, torch.addcmul(_repeat_per_image(offset, x), x, _repeat_per_image(factor, x)))


def _compute_input_gradient(
    dy: Tensor, x: Tensor, mean: Tensor, inverse_std: Tensor, weight: Tensor, sums: Tensor, count: int
) -> Tensor:
    """Compute the gradient of x by the formula in `_Normalise`, from the sums of dy and u dy over `count` values."""
    sum_dy, sum_u_dy = sums.unbind(0)
    # torch.compile makes a single kernel from the next operations, in which repeated multiplications take little time
    if torch.compiler.is_compiling():
        u = (_at_least_float32(x) - _repeat_per_image(mean, x)) * _repeat_per_image(inverse_std, x)
        dx = _at_least_float32(dy) - _repeat_per_image(sum_dy, x) / count - u * (_repeat_per_image(sum_u_dy, x) / count)
        return _to_dtype_of(x, dx * _repeat_per_image(weight * inverse_std, x))
    a = weight * inverse_std
    b = -a * inverse_std * sum_u_dy / count
    c = -a * sum_dy / count - b * mean
    dx = torch.addcmul(_repeat_per_image(c, x), x, _repeat_per_image(b, x))  # dx = c + b x + a dy
    dx = torch.addcmul(dx, dy, _repeat_per_image(a, x))
    return _to_dtype_of(x, dx)


def _to_dtype_of(x: Tensor, result: Tensor) -> Tensor:
    """Convert `result` to the dtype of `x`.

    If the dtypes are equal, `Tensor.to` must not be called: it would return `result` itself, and torch.compile would
    then lose the gradient.
    """
    return result if result.dtype == x.dtype else result.to(x.dtype)


def _repeat_per_image(values: Tensor, x: Tensor) -> Tensor:
    """Repeat the `values` (views, C) of each view for all its images in `x`, as a tensor (B, C, 1, 1).

    Reshaping `x` instead would be simpler, but the output of `normalise_views` would then share the memory of another
    tensor, and autograd would not allow the following ReLU to overwrite the output.
    """
    views, channels = values.shape
    if views > 1:
        values = values[:, None].expand(-1, len(x) // views, -1).reshape(-1, channels)
    return values.view(-1, channels, *[1] * (x.ndim - 2))


def _broadcast_over_views(values: Tensor, parts: Tensor) -> Tensor:
    """Reshape `values` (views, C), so that they can be multiplied with `parts` (views, B, C, H, W)."""
    return values.view(len(values), 1, -1, *[1] * (parts.ndim - 3))


def _at_least_float32(x: Tensor) -> Tensor:
    """Convert `x` to single precision, unless it already has double precision."""
    return x if x.dtype == torch.float64 else x.float()
