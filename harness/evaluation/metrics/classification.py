"""Metrics of classification in percent: accuracies, and average precision if images may have several classes."""

from __future__ import annotations

from fractions import Fraction
from typing import Protocol

import torch
from torch import Tensor

from harness.core.errors import DataError
from harness.data.storage.targets import DIFFICULT, PRESENT
from harness.specs.datasets import RecordType
from harness.training.distributed import Ranks

TOP_K = (1, 5)
RECALL_STEPS = 10  # precision is measured at eleven values of recall, from 0 to 1 in steps of 1/10


class Tally(Protocol):
    """Collects predictions for the images of a split, batch by batch; each image must be added exactly once."""

    def add(self, rows: Tensor, logits: Tensor, labels: Tensor) -> None:
        """Add a batch of images.

        Args:
            rows: Positions of the images in the split, (B,).
            logits: (classifiers, B, classes).
            labels: The class of each image, (B,), or a flag for each image and class, (B, classes).

        """

    def gather(self, ranks: Ranks) -> None:
        """Add up the results of all processes."""

    def results(self) -> list[dict[str, float]]:
        """Return a dictionary for each classifier, with its metrics over all images, such as `top1`."""


def new_tally(record: RecordType, classifiers: int, images: int, classes: int, device: torch.device) -> Tally:
    """Return an empty tally for `images` images; `record` says whether an image has one class or several."""
    if record == "labels":
        return MultilabelTally(classifiers, images, classes, device)
    return AccuracyTally(classifiers, classes, device)


class AccuracyTally:
    """Computes top1, top5 and mean_per_class.

    top1 and top5 are the percentages of images whose class is among the 1 or the 5 highest logits. For mean_per_class,
    the top1 accuracy is computed separately for the images of each class, and averaged over all classes that have
    images.
    """

    def __init__(self, classifiers: int, classes: int, device: torch.device) -> None:
        self._hits = torch.zeros(classifiers, classes, len(TOP_K), dtype=torch.int64, device=device)
        self._images = torch.zeros(classes, dtype=torch.int64, device=device)

    # `rows` is not used, because accuracies do not depend on the order of the images
    def add(self, rows: Tensor, logits: Tensor, labels: Tensor) -> None:
        self._hits.index_add_(1, labels, top_k_hits(logits, labels).long())
        self._images += torch.bincount(labels, minlength=len(self._images))

    def gather(self, ranks: Ranks) -> None:
        self._hits, self._images = ranks.sum_counts(self._hits), ranks.sum_counts(self._images)

    def results(self) -> list[dict[str, float]]:
        images = self._images.tolist()
        return [_accuracies(right, images) for right in self._hits.tolist()]


def _accuracies(right: list[list[int]], images: list[int]) -> dict[str, float]:
    """Compute the metrics from the number of images of each class, and how many of these were classified correctly."""
    top1, top5 = (100 * sum(column) / sum(images) for column in zip(*right, strict=True))
    # fractions are exact, so that candidates with equal means are recognised as equally good
    shares = [Fraction(correct, total) for (correct, _), total in zip(right, images, strict=True) if total]
    return {"top1": top1, "top5": top5, "mean_per_class": float(100 * sum(shares) / len(shares))}


class MultilabelTally:
    """Computes map11, the average precision at eleven values of recall, averaged over all classes."""

    def __init__(self, classifiers: int, images: int, classes: int, device: torch.device) -> None:
        self._logits = torch.zeros(classifiers, images, classes, dtype=torch.float64, device=device)
        self._flags = torch.zeros(images, classes, dtype=torch.int8, device=device)

    def add(self, rows: Tensor, logits: Tensor, labels: Tensor) -> None:
        self._logits[:, rows] = logits.double()
        self._flags[rows] = labels

    def gather(self, ranks: Ranks) -> None:
        # on each process, the rows of images that other processes scored are zero, so the sum contains every image
        self._logits, self._flags = ranks.sum_counts(self._logits), ranks.sum_counts(self._flags)

    def results(self) -> list[dict[str, float]]:
        flags = self._flags.cpu()
        return [{"map11": map11(logits, flags)} for logits in self._logits.cpu()]


def top_k_hits(logits: Tensor, labels: Tensor) -> Tensor:
    """Return whether each image's class is among its 1 and its 5 highest logits: (..., B, C), (B) -> (..., B, 2).

    If a logit of an image is not finite, the image counts as wrong, so a diverged classifier scores 0.
    """
    ranked = torch.nan_to_num(logits, nan=-torch.inf, posinf=-torch.inf)
    k = min(max(TOP_K), logits.shape[-1])
    right = ranked.topk(k, dim=-1).indices == labels.unsqueeze(-1)
    finite = torch.isfinite(logits).all(dim=-1, keepdim=True)
    right = right & finite
    return torch.stack([right[..., : min(top, k)].any(-1) for top in TOP_K], dim=-1)


def map11(logits: Tensor, flags: Tensor) -> float:
    """Return the average precision at eleven values of recall, averaged over all classes, in percent.

    The rules are the same as in the VOC 2007 development kit. If a class is marked as difficult in an image, the image
    is ignored for this class. Images with equal logits are ranked in their original order. A class that no image shows
    is left out.

    Args:
        logits: (images, classes).
        flags: (images, classes), with the values PRESENT, ABSENT and DIFFICULT of `data/storage/targets.py`.

    """
    counted = (flags == PRESENT).any(0).nonzero().flatten().tolist()
    if not counted:
        raise DataError("no image shows any class, so there is no precision to average")
    finite = torch.isfinite(logits).all(1)
    return sum(average_precision(logits[:, each], flags[:, each], finite) for each in counted) / len(counted)


def average_precision(logits: Tensor, flags: Tensor, finite: Tensor) -> float:
    """Return the average precision in percent: 1/11 sum_t max(precision at recall >= t) over t = 0, 0.1 ... 1.

    All arguments have the shape (images,). If `finite` is False for an image, the class counts as not recognised in
    this image, whatever the logit is.
    """
    ranked = torch.where(finite, logits, -torch.inf).argsort(descending=True, stable=True)
    ranked = ranked[flags[ranked] != DIFFICULT]
    present = (flags[ranked] == PRESENT).long()
    true_positives = (present * finite[ranked]).cumsum(0)
    precision = true_positives.double() / torch.arange(1, len(ranked) + 1)
    # compare whole numbers, because 3 of 10 images are a recall of 0.3, but 3 * 0.1 > 0.3 in floating point
    reached = [RECALL_STEPS * true_positives >= tenth * present.sum() for tenth in range(RECALL_STEPS + 1)]
    best = [float(precision[there].max()) for there in reached if there.any()]
    return 100 * sum(best) / (RECALL_STEPS + 1)
