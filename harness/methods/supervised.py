"""Loss functions for training with labels: a class, several classes, segmentation masks, and depth maps."""

from __future__ import annotations

import math

from torch import Tensor
from torch.nn import functional as F


def smoothed_cross_entropy(logits: Tensor, labels: Tensor, smoothing: float) -> Tensor:
    """Return the cross-entropy -1/B sum_i sum_c q_ic ln p_ic with p = softmax(logits) and smoothed labels q.

    q spreads the weight `smoothing` evenly over all classes, and gives the rest to the label. The sum over i contains
    only the images of this process, so the losses of the processes must be averaged.
    """
    return F.cross_entropy(logits, labels, label_smoothing=smoothing)


def multilabel_bce(logits: Tensor, flags: Tensor) -> Tensor:
    """Return the binary cross-entropy 1/B sum_i sum_c ln(1 + exp(-y_ic x_ic)) of the logits x.

    The flag y_ic is 1 if image i contains class c, and -1 if not. A flag of 0 is ignored; it means that all objects of
    the class in the image are marked as difficult to recognise.

    The sum over i contains only the images of this process, so the losses of the processes must be averaged.
    """
    counted, present = (flags != 0).to(logits.dtype), (flags > 0).to(logits.dtype)
    return F.binary_cross_entropy_with_logits(logits, present, counted, reduction="sum") / len(logits)


def smoothed_label_entropy(classes: int, smoothing: float) -> float:
    """Return the entropy of a smoothed label, which is the lowest value that `smoothed_cross_entropy` can have."""
    other = smoothing / classes
    label = 1 - smoothing + other
    return -sum(n * q * math.log(q) for n, q in ((1, label), (classes - 1, other)) if q > 0)
