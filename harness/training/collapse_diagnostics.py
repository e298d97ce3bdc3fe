"""Measure whether an encoder has collapsed, which means that it gives almost the same output for every image."""

from __future__ import annotations

import math

import torch
import torch.nn.functional as F
from torch import Tensor


def projection_spread(projections: Tensor) -> float:
    """Return the standard deviation of z/|z| for projections z, averaged over the d dimensions, times sqrt(d).

    The result is 1 if the projections point evenly in all directions, and 0 if all point in the same direction.
    """
    z = F.normalize(projections.detach().double(), dim=1)
    return float(z.std(dim=0, correction=0).mean() * z.shape[1] ** 0.5)


def effective_rank(projections: Tensor) -> float:
    """Return the effective number of dimensions in which projections vary, computed from singular values.

    The result is the exponential of the entropy of the singular values, which are computed from z/|z| minus its mean.
    The result is 1 if all z/|z| lie on a line, and d if they vary equally in all d dimensions.
    """
    z = F.normalize(projections.detach().double(), dim=1)
    values = torch.linalg.svdvals(z - z.mean(dim=0))
    total = values.sum()
    if total <= 1e-12:  # all projections are equal
        return 1.0
    p = values / total
    return float(torch.exp(-(p * torch.log(p.clamp_min(1e-300))).sum()))


def mean_norm(vectors: Tensor) -> Tensor:
    """Return the mean length of the vectors, as a tensor on their device; Figure 7 shows the length of projections."""
    return vectors.detach().double().norm(dim=1).mean()


def alignment(first: Tensor, second: Tensor) -> Tensor:
    """Return E|u1 - u2|^2 / d for the unit vectors of two views: 0 if they are equal, 2 / d if they are independent.

    The RAFT paper defines alignment without dividing by the dimension d, but the values in its tables are divided by
    d = 128: the worst rows show 0.0156 = 2 / 128.
    """
    u1, u2 = (F.normalize(vectors.detach().double(), dim=1) for vectors in (first, second))
    return (u1 - u2).square().mean()


def uniformity(vectors: Tensor, t: float = 2.0) -> Tensor:
    """Return the logarithm of the mean of exp(-t |u_i - u_j|^2) over all pairs i != j of vectors of length 1.

    The result is 0 if all vectors are equal, and close to -2t if they point in very different directions.
    """
    distances = torch.pdist(F.normalize(vectors.detach().double(), dim=1))
    return (-t * distances.square()).logsumexp(0) - math.log(len(distances))
