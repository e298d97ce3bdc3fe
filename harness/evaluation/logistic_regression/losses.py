"""Loss functions of logistic regression, with formulas for their values, gradients and curvatures."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT

# used in place of an infinite bias; this number is finite in float32 too, so predictions can still be ranked
INFINITE_BIAS = 1e30


@dataclass(frozen=True)
class LossAtLogits:
    """The value of a loss for given logits, with its gradient in the logits (N, C), and the probabilities (N, C)."""

    value: float
    residual: Tensor
    probability: Tensor


class ConvexLoss(Protocol):
    """A loss that is summed over the images and is a convex function of their logits (N, C).

    Attributes:
        minimum: For each class, whether the loss has a minimum at a finite logit. The logits have no column for a class
            whose loss has no minimum.
        limits: The bias that each class gets if its loss has no minimum; the weights of this class are then 0.

    """

    has_minimum: Tensor
    limit_biases: Tensor

    def initial_biases(self) -> Tensor:
        """Return the biases (C,) that minimise the loss when all weights are 0."""

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        """Return the value, gradient and probabilities for these logits."""

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        """Return the second derivative of the loss in the direction `change` of the logits."""

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        """Return the second derivative with respect to the logit of each class, averaged over the images: (C,)."""


class SoftmaxLoss:
    """Softmax cross-entropy: - sum_i log softmax(z_i)[y_i].

    For a class without images, the loss has no minimum, because a lower logit is always better.
    """

    def __init__(self, labels: Tensor, classes: int) -> None:
        counts = torch.bincount(labels, minlength=classes)
        self.has_minimum = counts > 0
        self.limit_biases = torch.full((classes,), -INFINITE_BIAS, dtype=torch.float64, device=labels.device)
        self._counts = counts[self.has_minimum].double()
        # renumber the classes for which the loss has a minimum
        self._labels = (self.has_minimum.cumsum(0) - 1)[labels].unsqueeze(1)

    def initial_biases(self) -> Tensor:
        return (self._counts / self._counts.sum()).log()

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        logs = F.log_softmax(logits, dim=1)
        value = -float(logs.gather(1, self._labels).sum())
        probability = logs.exp_()
        residual = probability.scatter_add(1, self._labels, torch.full_like(self._labels, -1, dtype=logits.dtype))
        return LossAtLogits(value, residual, probability)

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        first = point.probability * change
        return float((first * change).sum() - first.sum(1).square().sum())

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        return point.probability.mean(0) - point.probability.square().mean(0)


class SigmoidLoss:
    """Binary cross-entropy of sigmoid(z_ic), summed over images and classes.

    If a class is marked as difficult in an image, the image is ignored for this class.

    If a class is present in every image, or absent from every image, the loss has no minimum, because a more extreme
    bias is always better.
    """

    def __init__(self, flags: Tensor) -> None:
        present, absent = (flags == PRESENT).sum(0), (flags == ABSENT).sum(0)
        self.has_minimum = (present > 0) & (absent > 0)
        self.limit_biases = torch.where(present > 0, INFINITE_BIAS, -INFINITE_BIAS).double()
        self._odds = (present / absent)[self.has_minimum].double()
        learnable = flags[:, self.has_minimum]
        self._counted, self._present = (learnable != DIFFICULT).double(), (learnable == PRESENT).double()

    def initial_biases(self) -> Tensor:
        return self._odds.log()

    def evaluate_at(self, logits: Tensor) -> LossAtLogits:
        # this formula is accurate even if the loss is very small
        value = float((self._counted * F.softplus((1 - 2 * self._present) * logits)).sum())
        probability = self._counted * torch.sigmoid(logits)
        return LossAtLogits(value, probability - self._present, probability)

    def curvature(self, point: LossAtLogits, change: Tensor) -> float:
        return float((point.probability * (1 - point.probability) * change.square()).sum())

    def mean_hessian_diagonal(self, point: LossAtLogits) -> Tensor:
        return (point.probability * (1 - point.probability)).mean(0)
