"""Compute the mean intersection over union of masks over all pixels of a split, as the VOC development kit does."""

from __future__ import annotations

import torch
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.targets import VOID
from harness.training.distributed import Ranks


class IouTally:
    """Counts pixels by their true class (rows) and predicted class (columns); pixels with the value VOID are left out.

    If a logit of a pixel is not finite, the pixel is counted in an additional last column, which stands for no class.
    """

    def __init__(self, classes: int, device: torch.device) -> None:
        self._pixels = torch.zeros(classes, classes + 1, dtype=torch.int64, device=device)

    def add(self, logits: Tensor, masks: Tensor) -> None:
        """Add logits (B, classes, H, W) and the annotated masks (B, H, W) of a batch of images."""
        classes, columns = self._pixels.shape
        predicted = logits.argmax(1).where(torch.isfinite(logits).all(1), classes)
        counted = masks != VOID
        cells = masks[counted].long() * columns + predicted[counted]
        self._pixels += torch.bincount(cells, minlength=classes * columns).view(classes, columns)

    def gather(self, ranks: Ranks) -> None:
        """Add up the counts of all processes."""
        self._pixels = ranks.sum_counts(self._pixels)

    def results(self) -> dict[str, float]:
        """Return miou, the intersection over union averaged over all classes, in percent.

        A class that occurs neither in the masks nor in the predictions is left out.
        """
        pixels = self._pixels.cpu().double()
        intersection = pixels.diag()
        union = pixels.sum(1) + pixels[:, :-1].sum(0) - intersection
        occurs = union > 0
        if not occurs.any():
            raise DataError("no pixel of the masks has a class, so there is nothing to average")
        return {"miou": float(100 * (intersection[occurs] / union[occurs]).mean())}
