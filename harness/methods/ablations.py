"""Compute the loss that a run's spec defines for a pair of views, such as the loss of BYOL, SimCLR or RAFT.

The best linear predictor for a batch (BYOL's Appendix J.2) can replace the trained predictor.

RAFT's loss brings the predictions of the two views closer together, and moves the online network away from its target.
Variants of BYOL's loss normalise projections as in Table 20 (Appendix G.6) of the BYOL paper, instead of dividing them
by their length.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.methods.byol import l2_normalize
from harness.methods.raft import align_loss
from harness.methods.simclr import infonce_loss
from harness.specs.pretraining import ObjectiveSpec

VARIANCE_EPSILON = (
    1e-5  # this number is added to variances, as in the networks' batch norm; the paper does not mention it
)


def pair_loss(
    objective: ObjectiveSpec,
    predictions: tuple[Tensor, Tensor],
    targets: tuple[Tensor, Tensor],
    *,
    gather: Callable[[Tensor], Tensor],
    offset: int,
) -> Tensor:
    """Return the loss of this process; the total loss is the mean over all processes that share batch statistics.

    Args:
        objective: The loss that the run's spec defines. If `scaled` is false, the result is (loss - 4) / (2
            temperature). For beta = 1, this is the loss of SimCLR's released code, which is twice the mean of NT-Xent
            over 2B views.
        predictions: Predictions of both views or, without a predictor, their online projections.
        targets: Target projections of both views.
        gather: A function that concatenates a tensor over the processes that share batch statistics, and passes
            gradients back.
        offset: Position of this process's images in the result of `gather`.

    """
    p1, p2 = predictions
    if objective.tangential:
        p1, p2 = keep_tangential_gradient(p1), keep_tangential_gradient(p2)
    if objective.name == "align":
        assert objective.cross_model is not None, "align has a weight of the cross-model loss"
        return align_loss(p1, p2, *targets, cross_model=objective.cross_model)
    if objective.normalization != "l2":
        return distance_loss(p1, p2, *targets, normalization=objective.normalization, gather=gather)
    beta, temperature = objective.beta, objective.temperature
    loss = infonce_loss(p1, p2, *targets, beta=beta, temperature=temperature, gather=gather, offset=offset)
    if objective.scaled or temperature is None:
        return loss
    return (loss - 4) / (2 * temperature)


def distance_loss(
    p1: Tensor,
    p2: Tensor,
    z1: Tensor,
    z2: Tensor,
    *,
    normalization: Literal["layer", "batch", "none"],
    gather: Callable[[Tensor], Tensor],
) -> Tensor:
    """Return 1/B sum_i |n(p_i) - n(z'_i)|^2, summed over both directions; `normalization` determines n.

    If `normalization` is `none`, n(x) = x. For `layer` and `batch`, n is layer norm or batch norm without parameters,
    divided by sqrt(d), where d is the number of features. With `layer`, every vector then has the length 1. With
    `batch`, the root mean square of all lengths in the batch is 1.

    Batch statistics are computed separately for each tensor. For this, `gather` concatenates a tensor over all
    processes that share batch statistics, and passes gradients back. The total loss is the mean of the losses of all
    processes.
    """

    def n(x: Tensor) -> Tensor:
        if normalization == "none":
            return x
        width = x.shape[1]
        if normalization == "layer":
            return F.layer_norm(x, (width,), eps=VARIANCE_EPSILON) / width**0.5
        variance, mean = torch.var_mean(gather(x), 0, correction=0)
        return (x - mean) * torch.rsqrt(width * (variance + VARIANCE_EPSILON))

    return _mean_squared_distance(n(p1), n(z2)) + _mean_squared_distance(n(p2), n(z1))


def _mean_squared_distance(p: Tensor, z: Tensor) -> Tensor:
    return (p - z).square().sum(1).mean()


def keep_tangential_gradient(x: Tensor) -> Tensor:
    """Return `x` unchanged, but remove the part of its gradient that would change the length of `x`.

    A gradient g becomes g - <g, u> u with u = unit(x). For vectors of length 1, this function replaces the gradient of
    |z - x|^2 by that of the RAFT paper's |z - a x|^2 / a with a = stop_gradient(<z, x>). If a loss depends on `x` only
    through unit(x), this function does not change its gradient.
    """
    still = x.detach()
    u = l2_normalize(still)
    moving = x - still  # the value of `moving` is 0, but its gradient is that of x
    return still + moving - (moving * u).sum(1, keepdim=True) * u
