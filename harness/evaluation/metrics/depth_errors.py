"""Compute the errors of predicted depths over all pixels of a split, as Laina et al. (2016) do for NYU Depth v2."""

from __future__ import annotations

import torch
from torch import Tensor

from harness.core.errors import DataError
from harness.training.distributed import Ranks

THRESHOLD_POWERS = (1, 2, 3)  # the thresholds are the first, second and third power of 1.25


class DepthTally:
    """Collects depth errors over all pixels whose depth was measured (finite and positive); all pixels count equally.

    A predicted depth that is not positive counts as wrong at every threshold. If the prediction is NaN, its error is
    infinite.
    """

    def __init__(self, device: torch.device) -> None:
        self._sums = torch.zeros(len(THRESHOLD_POWERS) + 3, dtype=torch.float64, device=device)

    def add(self, predicted: Tensor, depth: Tensor) -> None:
        """Add predicted and true depths in metres, two tensors of the same shape."""
        measured = torch.isfinite(depth) & (depth > 0)
        truth = depth[measured].double()
        estimate = predicted[measured].double().nan_to_num(torch.inf, torch.inf, -torch.inf)
        ratio = torch.maximum(truth / estimate, estimate / truth).where(estimate > 0, torch.inf)
        error = (estimate - truth).abs()
        parts = [
            *((ratio < 1.25**n).double() for n in THRESHOLD_POWERS),
            error.square(),
            error / truth,
            torch.ones_like(truth),
        ]
        self._sums += torch.stack([part.sum() for part in parts])

    def gather(self, ranks: Ranks) -> None:
        """Add up the errors of all processes."""
        self._sums = ranks.sum_counts(self._sums)

    def results(self) -> dict[str, float]:
        """Map the short name of each depth metric to its value.

        pct_1.25, pct_1.25_2 and pct_1.25_3 are the percentages of pixels with max(truth / prediction, prediction /
        truth) below 1.25, 1.25^2 and 1.25^3. rms is the root mean square error in metres, rel the mean of the error
        divided by the truth.
        """
        *shares, squares, relative, pixels = self._sums.tolist()
        if not pixels:
            raise DataError("no pixel has a depth, so there is no error to average")
        names = ["pct_1.25", *(f"pct_1.25_{n}" for n in THRESHOLD_POWERS[1:])]
        within = {name: 100 * share / pixels for name, share in zip(names, shares, strict=True)}
        return within | {"rms": (squares / pixels) ** 0.5, "rel": relative / pixels}
