"""RAFT."""

from __future__ import annotations

from torch import Tensor

from harness.methods.byol import regression_loss


def align_loss(p1: Tensor, p2: Tensor, z1: Tensor, z2: Tensor, *, cross_model: float) -> Tensor:
    """Return E|p1 - p2|^2 + cross_model (E|p1 - z1|^2 + E|p2 - z2|^2) / 2, where all vectors have length 1.

    The formula combines Definitions 4.1 to 4.3 of the RAFT paper. p1 and p2 are the predictions for the two views or,
    without a predictor, the online projections; z1 and z2 are the target projections. Each prediction is compared with
    the target projection of the same view. `cross_model` is -1 for RAFT, and +1 for BYOL', a variant of BYOL in the
    RAFT paper.
    """
    return regression_loss(p1, p2) + cross_model / 2 * (regression_loss(p1, z1) + regression_loss(p2, z2))
