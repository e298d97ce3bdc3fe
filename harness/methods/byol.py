"""BYOL."""

from __future__ import annotations

import torch
from torch import Tensor

# as in the released code, a vector with a squared length below EPSILON is divided by a constant, so that 0 stays 0
MIN_SQUARED_LENGTH = 1e-12


def l2_normalize(x: Tensor) -> Tensor:
    """Divide every row by its length, so that its new length is 1."""
    return x * torch.rsqrt(x.square().sum(1, keepdim=True).clamp_min(MIN_SQUARED_LENGTH))


def regression_loss(p: Tensor, z: Tensor) -> Tensor:
    """Return Equation 2: the mean over the batch of |unit(p) - unit(z)|^2 = 2 - 2 cos(p, z), between 0 and 4."""
    return (2 - 2 * (l2_normalize(p) * l2_normalize(z)).sum(1)).mean()
