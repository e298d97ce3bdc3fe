"""Define the objective of a regularised logistic regression, with its gradient and an estimate of its curvature."""

from __future__ import annotations

from dataclasses import dataclass

import torch
from torch import Tensor

from harness.evaluation.logistic_regression.losses import ConvexLoss, LossAtLogits
from harness.evaluation.logistic_regression.pca import RotatedFeatures

MIN_CURVATURE = 1e-12  # lower limit for the curvature of a logit, which would be 0 if every prediction were certain


@dataclass(frozen=True)
class Iterate:
    """A classifier in principal axes: its parameters (C, r + 1) with the bias last, its logits, and its loss."""

    parameters: Tensor
    logits: Tensor
    point: LossAtLogits


class LogisticProblem:
    """The features and the loss, which are the same for all regularisation strengths."""

    def __init__(self, features: RotatedFeatures, loss: ConvexLoss) -> None:
        self.features, self.loss = features, loss

    def initial_iterate(self) -> Iterate:
        """Return the classifier whose weights are 0, with the biases that minimise its loss."""
        bias = self.loss.initial_biases()
        parameters = torch.zeros(len(bias), len(self.features.squares), dtype=bias.dtype, device=bias.device)
        parameters[:, -1] = bias
        return self.evaluate_at(parameters, bias.repeat(len(self.features.rotated), 1))

    def evaluate_at(self, parameters: Tensor, logits: Tensor) -> Iterate:
        """Return the classifier with these parameters and logits, and compute its loss."""
        return Iterate(parameters, logits, self.loss.evaluate_at(logits))

    def objective(self, strength: float, iterate: Iterate) -> float:
        """Return the value to minimise: the loss plus the penalty on the weights."""
        return iterate.point.value + strength / 2 * float(iterate.parameters[:, :-1].square().sum())

    def gradient(self, strength: float, iterate: Iterate) -> Tensor:
        """Return the gradient (C, r + 1) of the objective, which takes one matrix product with the features."""
        gradient = iterate.point.residual.T @ self.features.rotated
        gradient[:, :-1] += strength * iterate.parameters[:, :-1]
        return gradient

    def diagonal(self, strength: float, iterate: Iterate) -> Tensor:
        """Return the diagonal estimate of the inverse Hessian, 1 / (v_c * sum_i x_ij^2 + lambda).

        v_c is the mean curvature of the loss in the logit of class c. The estimate is exact for the parameters of a
        single class if the loss has the same curvature for all images.
        """
        curvature = (
            self.loss.mean_hessian_diagonal(iterate.point).clamp_min(MIN_CURVATURE)[:, None] * self.features.squares
        )
        curvature[:, :-1] += strength
        return 1 / curvature

    def is_stationary(self, gradient: Tensor, tolerance: float) -> bool:
        """Return whether no component of the gradient exceeds `tolerance`.

        `tolerance` limits the gradient of the mean loss per image with respect to the weights and biases for the
        original features.
        """
        return bool((self.features.original_gradient(gradient).abs() <= tolerance * len(self.features.rotated)).all())
