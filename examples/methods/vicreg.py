"""VICReg (Bardes, Ponce and LeCun, 2022, arXiv:2105.04906)."""

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.methods import method


@method(
    predictor=False,
    target="online",
    bounds={"invariance": (0, None), "variance": (0, None), "covariance": (0, None)},
    loss_range=(0, None),
)
def vicreg(
    first: Tensor, second: Tensor, invariance: float = 25.0, variance: float = 25.0, covariance: float = 1.0
) -> Tensor:
    """Return the weighted sum of the paper's three terms, as in its Algorithm 1, which averages over features."""
    loss = invariance * F.mse_loss(first, second)
    for view in (first, second):
        centred = view - view.mean(0)
        deviation = (centred.square().sum(0) / (len(view) - 1) + 1e-4).sqrt()
        between = centred.T @ centred / (len(view) - 1)
        others = between - torch.diag(between.diagonal())
        loss = loss + variance * F.relu(1 - deviation).mean() + covariance * others.square().sum() / view.shape[1]
    return loss
