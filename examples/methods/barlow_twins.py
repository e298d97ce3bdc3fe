"""Barlow Twins (Zbontar et al., 2021, arXiv:2103.03230)."""

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.methods import method


@method(predictor=False, target="online", bounds={"weight": (0, None)}, loss_range=(0, None))
def barlow_twins(first: Tensor, second: Tensor, weight: float = 0.005) -> Tensor:
    """Return sum_i (1 - C_ii)^2 + weight * sum_i sum_(j != i) C_ij^2.

    C_ij is the correlation over the batch between feature i of the first view and feature j of the second view.
    """
    first, second = (F.normalize(view - view.mean(0), dim=0) for view in (first, second))
    correlation = first.T @ second
    errors = (correlation - torch.eye(len(correlation), device=first.device)).square()
    diagonal = errors.diagonal().sum()
    return diagonal + weight * (errors.sum() - diagonal)
