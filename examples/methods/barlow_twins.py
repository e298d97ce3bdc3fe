"""Barlow Twins (Zbontar et al., 2021, arXiv:2103.03230)."""

import torch
from torch.nn import functional as F

from harness.methods import method


@method(
    predictor=False,
    target="online",
    bounds={"weight": (0, None), "scale": (0, None)},
    loss_range=(0, None),
    recipe={
        "data.augmentation_style": "torchvision",
        "model.init": "torchvision",
        "model.projector": (8192, 8192, 8192),
        "model.residual_scale": 0.0,
        "optimizer.base_lr": 0.2,
        "optimizer.weight_decay": 2.4e-8,  # the official 1e-6, multiplied by `scale` like the gradient
        "schedule.batch_size": 2048,
        "schedule.bn_batch_size": 2048,
        "linear.learning_rates": (1.0, 0.5, 0.3, 0.2, 0.1),  # released: 0.3
        "linear.weight_decay": 1e-6,
        "linear.epochs": 100,
        "linear.batch_size": 256,
        "note": "unlike its release, with Nesterov momentum and bicubic resizing in the linear probe",
    },
)
def barlow_twins(batch, weight: float = 0.0051, scale: float = 0.024):
    """Return the two terms of scale * (sum_i (1 - C_ii)^2 + weight * sum_i sum_(j != i) C_ij^2).

    C_ij is the correlation over the batch between feature i of the first view and feature j of the second view.
    LARS cancels `scale` for the weights. Biases and norm parameters get the paper's lower learning rate, 0.0048 instead
    of 0.2.
    """
    first, second = (F.normalize(view - view.mean(0), dim=0) for view in batch.projections)
    correlation = first.T @ second
    errors = (correlation - torch.eye(len(correlation), device=first.device)).square()
    diagonal = errors.diagonal().sum()
    return {"invariance": scale * diagonal, "redundancy": scale * weight * (errors.sum() - diagonal)}
