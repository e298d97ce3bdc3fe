"""VICReg (Bardes, Ponce and LeCun, 2022, arXiv:2105.04906)."""

import torch
from torch.nn import functional as F

from harness.methods import method


@method(
    predictor=False,
    target="online",
    bounds={"invariance": (0, None), "variance": (0, None), "covariance": (0, None)},
    loss_range=(0, None),
    recipe={
        "data.augmentation_style": "torchvision",
        "model.init": "torchvision",
        "model.projector": (8192, 8192, 8192),
        "model.residual_scale": 0.0,
        "optimizer.base_lr": 0.2,
        "optimizer.weight_decay": 1e-6,
        "schedule.batch_size": 2048,
        "schedule.bn_batch_size": 2048,
        "linear.learning_rates": (0.1, 0.05, 0.02, 0.01, 0.005),  # released: 0.02
        "linear.weight_decay": 1e-6,
        "linear.epochs": 100,
        "linear.batch_size": 256,
        "note": "unlike its release, with Nesterov momentum and bicubic resizing in the linear probe",
    },
)
def vicreg(batch, invariance: float = 25.0, variance: float = 25.0, covariance: float = 1.0):
    """Return the three weighted terms; as in the official code, the variance term averages both views."""
    first, second = batch.projections
    terms = {"invariance": invariance * F.mse_loss(first, second), "variance": 0, "covariance": 0}
    for view in (first, second):
        centred = view - view.mean(0)
        between = centred.T @ centred / (len(view) - 1)
        others = between - torch.diag(between.diagonal())
        terms["variance"] += variance * F.relu(1 - (between.diagonal() + 1e-4).sqrt()).mean() / 2
        terms["covariance"] += covariance * others.square().sum() / view.shape[1]
    return terms
