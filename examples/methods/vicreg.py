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
    recipe={
        "model.projector": (8192, 8192, 8192),
        "optimizer.base_lr": 0.2,
        "optimizer.weight_decay": 1e-6,
        "schedule.update_batch": 2048,
        "schedule.statistics_batch": 2048,
    },
)
def vicreg(
    first: Tensor, second: Tensor, invariance: float = 25.0, variance: float = 25.0, covariance: float = 1.0
) -> tuple[Tensor, dict]:
    """Return the weighted sum of the paper's three terms, as in its Algorithm 1, which averages over features."""
    terms = {"invariance": F.mse_loss(first, second), "variance": 0, "covariance": 0}
    for view in (first, second):
        centred = view - view.mean(0)
        deviation = (centred.square().sum(0) / (len(view) - 1) + 1e-4).sqrt()
        between = centred.T @ centred / (len(view) - 1)
        others = between - torch.diag(between.diagonal())
        terms["variance"] += F.relu(1 - deviation).mean()
        terms["covariance"] += others.square().sum() / view.shape[1]
    return invariance * terms["invariance"] + variance * terms["variance"] + covariance * terms["covariance"], terms
