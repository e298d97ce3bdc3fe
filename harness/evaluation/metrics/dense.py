"""Metrics of segmentation, depth estimation and detection.

Metrics over all pixels of a split: the mean intersection over union of masks, and the errors of predicted depths.

Masks are scored as in the VOC development kit, and depths as in Laina et al. (2016) for NYU Depth v2.

AP50, the average precision of detected boxes, as computed by the VOC 2007 development kit.
"""

from __future__ import annotations

import torch
from torch import Tensor
from torchvision.ops import box_iou

from harness.core.errors import DataError
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, VOID
from harness.evaluation.metrics.classification import average_precision
from harness.training.distributed import Ranks

OVERLAP = 0.5


class MaskTally:
    """Counts pixels by their true class (rows) and predicted class (columns); pixels with the value VOID are left out.

    If a logit of a pixel is not finite, the pixel is counted in an additional last column, which stands for no class.
    """

    def __init__(self, classes: int, device: torch.device) -> None:
        self._pixels = torch.zeros(classes, classes + 1, dtype=torch.int64, device=device)

    def add(self, logits: Tensor, masks: Tensor) -> None:
        """Add logits (B, classes, H, W) and the annotated masks (B, H, W) of a batch of images."""
        classes, columns = self._pixels.shape
        said = logits.argmax(1).where(torch.isfinite(logits).all(1), classes)
        counted = masks != VOID
        cells = masks[counted].long() * columns + said[counted]
        self._pixels += torch.bincount(cells, minlength=classes * columns).view(classes, columns)

    def gather(self, ranks: Ranks) -> None:
        """Add up the counts of all processes."""
        self._pixels = ranks.total(self._pixels)

    def results(self) -> dict[str, float]:
        """Return miou, the intersection over union averaged over all classes, in percent.

        A class that occurs neither in the masks nor in the predictions is left out.
        """
        pixels = self._pixels.cpu().double()
        both = pixels.diag()
        either = pixels.sum(1) + pixels[:, :-1].sum(0) - both
        shown = either > 0
        if not shown.any():
            raise DataError("no pixel of the masks has a class, so there is nothing to average")
        return {"miou": float(100 * (both[shown] / either[shown]).mean())}


POWERS = (1, 2, 3)  # the thresholds are the first, second and third power of 1.25


class DepthTally:
    """Collects depth errors over all pixels whose depth was measured (finite and positive); all pixels count equally.

    A predicted depth that is not positive counts as wrong at every threshold. If the prediction is NaN, its error is
    infinite.
    """

    def __init__(self, device: torch.device) -> None:
        self._sums = torch.zeros(len(POWERS) + 3, dtype=torch.float64, device=device)

    def add(self, predicted: Tensor, depth: Tensor) -> None:
        """Add predicted and true depths in metres, two tensors of the same shape."""
        known = torch.isfinite(depth) & (depth > 0)
        truth = depth[known].double()
        said = predicted[known].double().nan_to_num(torch.inf, torch.inf, -torch.inf)
        ratio = torch.maximum(truth / said, said / truth).where(said > 0, torch.inf)
        error = (said - truth).abs()
        parts = [*((ratio < 1.25**n).double() for n in POWERS), error.square(), error / truth, torch.ones_like(truth)]
        self._sums += torch.stack([part.sum() for part in parts])

    def gather(self, ranks: Ranks) -> None:
        """Add up the errors of all processes."""
        self._sums = ranks.total(self._sums)

    def results(self) -> dict[str, float]:
        """Map the short name of each depth metric to its value.

        pct_1.25, pct_1.25_2 and pct_1.25_3 are the percentages of pixels with max(truth / prediction, prediction /
        truth) below 1.25, 1.25^2 and 1.25^3. rms is the root mean square error in metres, rel the mean of the error
        divided by the truth.
        """
        *shares, squares, relative, pixels = self._sums.tolist()
        if not pixels:
            raise DataError("no pixel has a depth, so there is no error to average")
        names = ["pct_1.25", *(f"pct_1.25_{n}" for n in POWERS[1:])]
        within = {name: 100 * share / pixels for name, share in zip(names, shares, strict=True)}
        return within | {"rms": (squares / pixels) ** 0.5, "rel": relative / pixels}


class BoxTally:
    """Collects the detections of a split image by image, with at most `most` detections per image.

    Each detection is judged as correct or wrong when it is added. A detection is PRESENT if it finds an object, and
    ABSENT if it finds none. A detection that finds an object marked as difficult is DIFFICULT, and is ignored in the
    average precision.
    """

    def __init__(self, images: int, most: int, classes: int, device: torch.device) -> None:
        self._scores = torch.zeros(images, most, dtype=torch.float64, device=device)
        # numbers from 1 stand for classes, and 0 means that there is no detection
        self._classes = torch.zeros(images, most, dtype=torch.int64, device=device)
        self._verdicts = torch.zeros(images, most, dtype=torch.int8, device=device)
        self._objects = torch.zeros(classes, dtype=torch.int64, device=device)

    def add(self, row: int, boxes: Tensor, scores: Tensor, classes: Tensor, objects: Tensor) -> None:
        """Add the detections and the annotated objects of one image.

        Coordinates are in pixels from 0, and the right and bottom edges do not belong to a box. The VOC kit counts
        pixels from 1 and includes the right and bottom edges. Both conventions give a box the same width and height.

        Args:
            row: Position of the image in the split.
            boxes: Detected boxes, (n, 4).
            scores: (n,).
            classes: (n,), counted from 0.
            objects: Annotated objects, (m, BOX), in the format of `data/storage/targets.py`.

        """
        found = len(scores)
        self._scores[row, :found] = scores.double()
        self._classes[row, :found] = 1 + classes
        # detections are judged one after the other, which is faster on the CPU
        boxes, scores, classes, objects = (tensor.cpu() for tensor in (boxes, scores, classes, objects))
        self._verdicts[row, :found] = judge(boxes, scores, classes, objects).to(self._verdicts.device)
        easy = objects[objects[:, 5] == 0, 4].long()
        self._objects += torch.bincount(easy, minlength=len(self._objects)).to(self._objects.device)

    def gather(self, ranks: Ranks) -> None:
        """Add up the arrays of all processes; each array has zeros for the images of other processes."""
        self._scores, self._classes = ranks.total(self._scores), ranks.total(self._classes)
        self._verdicts, self._objects = ranks.total(self._verdicts), ranks.total(self._objects)

    def results(self) -> dict[str, float]:
        """Return ap50, the average precision at eleven values of recall, averaged over all classes, in percent.

        A class that has no objects is left out, and so is a class whose objects are all marked as difficult.
        """
        objects = self._objects.tolist()
        counted = [label for label, number in enumerate(objects) if number]
        if not counted:
            raise DataError("no image has an object that is not difficult, so there is no precision to average")
        return {"ap50": sum(self._precision(label, objects[label]) for label in counted) / len(counted)}

    def _precision(self, label: int, objects: int) -> float:
        """Return the average precision of one class, which has `objects` objects that are not difficult.

        Detections with equal scores are ranked in the order of their images. Objects that were not detected are added
        at the end of the ranking, because they lower the recall.
        """
        there = self._classes == 1 + label
        scores, verdicts = self._scores[there].cpu(), self._verdicts[there].cpu()
        missed = objects - int((verdicts == PRESENT).sum())
        flags = torch.cat([verdicts, verdicts.new_full((missed,), PRESENT)])
        found = torch.cat([torch.isfinite(scores), torch.zeros(missed, dtype=torch.bool)])
        return average_precision(torch.cat([scores, scores.new_zeros(missed)]), flags, found)


def judge(boxes: Tensor, scores: Tensor, classes: Tensor, objects: Tensor) -> Tensor:
    """Judge each of the n detections in an image as PRESENT, DIFFICULT or ABSENT.

    `boxes` has the shape (n, 4), `scores` and `classes` have (n), and `objects` has (m, BOX).

    Detections are processed in the order of falling scores. Each detection is compared with the object of its class
    that overlaps it most. A detection finds an object only if the intersection over union of their boxes is at least
    0.5. An object can be found only once: a second detection of the object is a false positive, even if it overlaps
    other objects. Detections whose score is not finite are false positives.
    """
    verdicts = torch.full_like(scores, ABSENT, dtype=torch.int8)
    if not len(objects):
        return verdicts
    shares = box_iou(boxes.double(), objects[:, :4].double())
    shares = shares.where(classes[:, None] == objects[None, :, 4], 0).nan_to_num(0, 0, 0)
    best, nearest = shares.max(1)
    taken: set[int] = set()
    for i in scores.argsort(descending=True, stable=True).tolist():
        which = int(nearest[i])
        if best[i] < OVERLAP or not torch.isfinite(scores[i]):
            continue
        if objects[which, 5]:
            verdicts[i] = DIFFICULT
        elif which not in taken:
            verdicts[i] = PRESENT
            taken.add(which)
    return verdicts
