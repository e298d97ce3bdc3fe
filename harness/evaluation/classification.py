"""Score classifiers on all images of a split, using the centre of each image, and read the labels of a split.

Scores are in percent: accuracies, or the average precision if images may have several classes.
"""

from collections.abc import Callable, Iterator
from fractions import Fraction
from typing import Protocol

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, centre_crop_params, largest_square_params
from harness.data.loading.batch import classifier_labels
from harness.data.loading.loader import Loader
from harness.data.storage.beton import Beton
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import DIFFICULT, PRESENT, decode_labels
from harness.evaluation.frozen_encoder import images_per_batch
from harness.evaluation.work_meter import WorkMeter
from harness.specs.base import Crop
from harness.specs.datasets import RecordType
from harness.specs.style import PAPER_STYLE, ViewStyle
from harness.training.batches import Prefetcher
from harness.training.distributed import Ranks

CROP_PARAMS = {"224/256": centre_crop_params, "largest": largest_square_params}

TOP_K = (1, 5)
RECALL_STEPS = 10  # precision is measured at eleven values of recall, from 0 to 1 in steps of 1/10


class Scorer:
    """Scores classifiers on a dataset; each process works on a part of the images, which `style` resizes."""

    def __init__(
        self, dataset: Dataset, size: int, ranks: Ranks, meter: WorkMeter | None = None, style: ViewStyle = PAPER_STYLE
    ) -> None:
        self._dataset = dataset
        self._style = style
        self._size = size
        self._device = ranks.device
        self._ranks = ranks
        self._threads = ranks.threads
        self._meter = meter or WorkMeter()

    def scores(
        self,
        split: str,
        classifiers: int,
        logits: Callable[[Tensor], Tensor],
        apart_from: str | None = None,
        crop: Crop = "224/256",
    ) -> list[dict[str, float]]:
        """Return a dictionary for each classifier, with its metrics on a split, such as `top1`.

        Args:
            split: The split to score.
            classifiers: Number of classifiers.
            logits: A function that returns the logits of all classifiers, (classifiers, B, C), for a batch of images.
            apart_from: The name of another split, whose images are left out of the score.
            crop: The central square of each image that is scored.

        """
        data = self._dataset
        indices = data.positions(split)
        if apart_from is not None:
            indices = np.setdiff1d(indices, data.positions(apart_from))
            if not len(indices):
                raise DataError(f"{data.folder}: every image of {split} is in {apart_from} too; none is left to score")
        tally = build_tally(data.facts.record, classifiers, len(indices), data.classes, self._device)
        self._meter.begin_phase(f"scores on {split}", len(indices))
        for rows, view, labels in self.batches(split, indices, crop):
            with torch.no_grad():
                tally.add(rows, logits(view), labels)
        tally.gather(self._ranks)
        return tally.results()

    def score_network(self, network: nn.Module, split: str, apart_from: str | None = None) -> dict[str, float]:
        """Return the metrics of one network that computes logits; the network is left in eval mode."""
        dtype = next(network.eval().parameters()).dtype
        (metrics,) = self.scores(split, 1, lambda view: network(view.to(dtype))[None], apart_from)
        return metrics

    def batches(self, split: str, indices: Integers, crop: Crop = "224/256") -> Iterator[tuple[Tensor, Tensor, Tensor]]:
        """Yield this process's part of the images in batches: their rows in `indices`, their pixels and their labels.

        `indices` holds the positions of the images in the file that contains `split`. Each finished batch is counted in
        the current phase of the meter, together with the batches of the other processes.
        """
        data, plan = self._dataset, self._ranks.plan
        rows = torch.arange(len(indices), device=self._device)[plan.rank :: plan.world]

        def draw_crop(_part: range, _index: Integers, height: Integers, width: Integers) -> tuple[ViewParams]:
            return (CROP_PARAMS[crop](height, width, self._style),)

        def make_batches(loader: Loader) -> Iterator[tuple[Tensor, Tensor, Tensor]]:
            for batch in loader.batches(indices[plan.rank :: plan.world], draw_crop):
                view = augment.make_views(batch.crops[0], batch.view_params[0], data.mean, data.std, self._threads)
                yield rows[batch.offset.start : batch.offset.stop], view, classifier_labels(batch, data.facts.record)

        images = images_per_batch(self._size, self._device)
        with Loader(data.beton_path(split), images, self._size, self._threads, self._device) as loader:
            for batch in Prefetcher(make_batches(loader), self._device):
                yield batch
                self._meter.count_images(plan.world * len(batch[0]))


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


def build_tally(record: RecordType, classifiers: int, images: int, classes: int, device: torch.device) -> Tally:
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
        self._hits = ranks.sum_counts(self._hits)
        self._images = ranks.sum_counts(self._images)

    def results(self) -> list[dict[str, float]]:
        images = self._images.tolist()
        return [_compute_accuracies(right, images) for right in self._hits.tolist()]


def _compute_accuracies(right: list[list[int]], images: list[int]) -> dict[str, float]:
    """Compute the metrics from the number of images of each class, and how many of these were classified correctly."""
    top1 = 100 * sum(in_top1 for in_top1, _ in right) / sum(images)
    top5 = 100 * sum(in_top5 for _, in_top5 in right) / sum(images)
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
        self._logits = ranks.sum_counts(self._logits)
        self._flags = ranks.sum_counts(self._flags)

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


def chance_score(dataset: Dataset, split: str) -> float:
    """Return the score of random guessing, in percent.

    If images may have several classes, the score is an average precision. Random guessing then gets the percentage of
    labels that are positive.
    """
    if dataset.facts.record == "class":
        return 100 / dataset.classes
    flags = read_flags(dataset, split)
    return 100 * float((flags == PRESENT).sum() / (flags != DIFFICULT).sum())


def check_every_class_occurs(dataset: Dataset, split: str) -> None:
    """Raise DataError if a class has no training images, because a classifier could never learn it."""
    absent = np.setdiff1d(np.arange(dataset.classes), present_classes(dataset, split))
    if absent.size:
        first = ", ".join(dataset.manifest.classes[number] for number in absent[:3])
        if absent.size > 3:
            first += ", ..."
        raise DataError(
            f"{dataset.folder}: the list {split} has no image of {absent.size} of the {dataset.classes} classes "
            f"({first}); train on a list with images of every class"
        )


def present_classes(dataset: Dataset, split: str) -> NDArray[np.int64]:
    """Return the class of each image in a split; if images may have several classes, return all classes that occur."""
    if dataset.facts.record != "labels":
        return Beton(dataset.beton_path(split)).labels[dataset.positions(split)]
    return np.flatnonzero((read_flags(dataset, split) == PRESENT).any(0))


def read_flags(dataset: Dataset, split: str) -> NDArray[np.int8]:
    """Return which classes each image of a split shows, as flags (images, classes)."""
    file = Beton(dataset.beton_path(split))
    positions = dataset.positions(split)
    file.verify(positions)
    return np.stack([decode_labels(file.target(position)) for position in positions.tolist()])
