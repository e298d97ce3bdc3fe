"""Loss functions for training with labels: a class, several classes, segmentation masks, and depth maps."""

from __future__ import annotations

import math
from collections.abc import Callable

import torch
from torch import Tensor
from torch.nn import functional as F


def supervised_loss(logits: Tensor, labels: Tensor, smoothing: float) -> Tensor:
    """Return the cross-entropy -1/B sum_i sum_c q_ic ln p_ic with p = softmax(logits) and smoothed labels q.

    q spreads the weight `smoothing` evenly over all classes, and gives the rest to the label. The sum over i contains
    only the images of this process, so the losses of the processes must be averaged.
    """
    return F.cross_entropy(logits, labels, label_smoothing=smoothing)


def flags_loss(logits: Tensor, flags: Tensor) -> Tensor:
    """Return the binary cross-entropy 1/B sum_i sum_c ln(1 + exp(-y_ic x_ic)) of the logits x.

    The flag y_ic is 1 if image i contains class c, and -1 if not. A flag of 0 is ignored; it means that all objects of
    the class in the image are marked as difficult to recognise.

    The sum over i contains only the images of this process, so the losses of the processes must be averaged.
    """
    counted, present = (flags != 0).to(logits.dtype), (flags > 0).to(logits.dtype)
    return F.binary_cross_entropy_with_logits(logits, present, counted, reduction="sum") / len(logits)


def least_loss(classes: int, smoothing: float) -> float:
    """Return the entropy of a smoothed label, which is the lowest value that `supervised_loss` can have."""
    other = smoothing / classes
    label = 1 - smoothing + other
    return -sum(n * q * math.log(q) for n, q in ((1, label), (classes - 1, other)) if q > 0)


def pixel_loss(logits: Tensor, mask: Tensor, *, void: int, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return -1/P sum_p ln softmax(logits_p)[mask_p] over the P pixels that are not `void`.

    The sum contains only the pixels of this process. P is the mean number of pixels per process that are not `void`, so
    the losses of the processes must be averaged.

    Args:
        logits: The logits of each class for each pixel, (B, C, H, W).
        mask: The class of each pixel, (B, H, W).
        void: The mask value of pixels that are ignored.
        gather: A function that concatenates a tensor over the processes.

    """
    total = F.cross_entropy(logits, mask.long(), ignore_index=void, reduction="sum")
    pixels = gather((mask != void).sum()[None].to(total.dtype)).mean()
    return total / pixels.clamp_min(1)


SHARE = 0.2  # errors above this fraction of the largest error in the batch are squared


def reverse_huber(predicted: Tensor, depth: Tensor, *, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return the reverse Huber loss of the depth errors x = predicted - depth, which is 1/P sum_p b(x_p).

    b(x) = |x| if |x| <= c, else (x^2 + c^2) / (2 c), with c = 0.2 max |x|, which is treated as a constant in the
    gradient. Only pixels whose depth was measured (finite and positive) count. The sum contains the pixels of this
    process, but the maximum is computed over the pixels of all processes. P is the mean number of pixels per process,
    so the losses of the processes must be averaged. `gather` concatenates a tensor over the processes.
    """
    known = torch.isfinite(depth) & (depth > 0)
    x = (predicted - depth.where(known, predicted.detach())).where(known, 0).abs()
    c = SHARE * gather(x.detach().max()[None]).max()
    # a positive c avoids 0 / 0 if all errors are 0; the loss and its gradient are then 0
    c = c.clamp_min(torch.finfo(x.dtype).tiny)
    loss = torch.where(x <= c, x, (x.square() + c.square()) / (2 * c)).sum()
    pixels = gather(known.sum()[None].to(x.dtype)).mean()
    return loss / pixels.clamp_min(1)
