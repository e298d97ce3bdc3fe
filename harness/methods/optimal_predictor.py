"""The best linear predictor for a batch, which can replace the trained predictor (BYOL's Appendix J.2)."""

from __future__ import annotations

from collections.abc import Callable

import torch
from torch import Tensor

# singular values below this fraction of the largest are ignored, because 1 / s would amplify their rounding errors
SINGULAR_VALUE_CUTOFF = 1e-5


@torch.no_grad()
def fit_optimal_predictor(z: Tensor, target: Tensor) -> Tensor:
    """Return the smallest matrix Q that minimises |Z Q - Z'|, where Z is `z` and Z' is `target`.

    If Z^T Z is invertible, Q is (Z^T Z)^-1 Z^T Z'. Q is computed in float64 from the singular values of Z, because
    computing Z^T Z would lose precision.
    """
    # set NaN and infinity to 0, because torch.linalg.pinv rejects them; the prediction Z Q will still contain them
    finite = z.double().nan_to_num(0, 0, 0)
    return (torch.linalg.pinv(finite, rtol=SINGULAR_VALUE_CUTOFF) @ target.double()).to(z.dtype)


def least_squares_prediction(z: Tensor, target: Tensor, *, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return Z Q, the best linear prediction of one view's target projections from the other view's online projections.

    The matrix Q is fitted to the projections of all processes, which `gather` concatenates, and is treated as a
    constant in the gradient.
    """
    return z @ fit_optimal_predictor(gather(z.detach()), gather(target.detach()))
