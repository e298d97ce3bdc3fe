"""Rotate features to their principal axes, which does not change the L2 penalty of a linear classifier."""

from __future__ import annotations

from dataclasses import dataclass

import torch
from torch import Tensor

CHUNK_ROWS = 4096  # number of rows from which the mean is subtracted at a time, to avoid a second copy of all features


@dataclass(frozen=True)
class RotatedFeatures:
    """Features rotated to their principal axes, with an additional column of ones for the bias.

    The best weights of a class are a combination w = axes u of the principal axes, and |w| = |u|. Fitting the weights u
    on the rotated features therefore gives the same classifier as fitting w on the original features. Subtracting the
    mean only changes the bias, which is not penalised.

    Attributes:
        mean: Mean of the original features, (D,).
        axes: Orthonormal principal axes, (D, r).
        rotated: (f_i - mean)' axes for each image, followed by a column of ones: (N, r + 1).
        squares: Sum over the images of each squared column of `rotated`, (r + 1,).

    """

    mean: Tensor
    axes: Tensor
    rotated: Tensor
    squares: Tensor

    def weight(self, parameters: Tensor) -> Tensor:
        """Convert parameters (C, r + 1) to weights (C, D) on the original features."""
        return parameters[:, :-1] @ self.axes.T

    def bias(self, parameters: Tensor) -> Tensor:
        """Convert parameters (C, r + 1) to biases (C,) on the original features."""
        return parameters[:, -1] - parameters[:, :-1] @ (self.mean @ self.axes)

    def original_gradient(self, gradient: Tensor) -> Tensor:
        """Convert a gradient (C, r + 1) to the gradient (C, D + 1) for weights and biases on the original features."""
        bias = gradient[:, -1:]
        return torch.cat([gradient[:, :-1] @ self.axes.T + bias * self.mean, bias], dim=1)


@torch.no_grad()
def rotate_to_principal_axes(features: Tensor) -> RotatedFeatures:
    """Rotate features (N, D) to their r = min(N, D) principal axes, in float64."""
    images, width = features.shape
    mean = torch.zeros(width, dtype=torch.float64, device=features.device)
    for rows in features.split(CHUNK_ROWS):
        mean += rows.sum(0, dtype=torch.float64) / images
    if images < width:  # with fewer images than features, the axes can be computed from the images, which is faster
        centred = features.double() - mean
        span = torch.linalg.qr(centred.T).Q
        axes = span @ torch.linalg.eigh(_covariance(centred @ span, torch.zeros_like(mean[:images]))).eigenvectors
    else:
        axes = torch.linalg.eigh(_covariance(features, mean)).eigenvectors
    rotated = torch.ones(images, axes.shape[1] + 1, dtype=torch.float64, device=features.device)
    for rows, target in zip(features.split(CHUNK_ROWS), rotated.split(CHUNK_ROWS), strict=True):
        target[:, :-1] = (rows.double() - mean) @ axes
    return RotatedFeatures(mean, axes, rotated, torch.linalg.vector_norm(rotated, dim=0).square())


def _covariance(features: Tensor, mean: Tensor) -> Tensor:
    """Return the covariance matrix multiplied by the number of images."""
    width = features.shape[1]
    total = torch.zeros(width, width, dtype=torch.float64, device=features.device)
    for rows in features.split(CHUNK_ROWS):
        centred = rows.double() - mean
        total.addmm_(centred.T, centred)
    return total
