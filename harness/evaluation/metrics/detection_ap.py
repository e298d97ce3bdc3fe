"""Compute AP50, the average precision of detected boxes, as the VOC 2007 development kit does."""

from __future__ import annotations

import torch
from torch import Tensor
from torchvision.ops import box_iou

from harness.core.errors import DataError
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT
from harness.evaluation.metrics.classification import average_precision
from harness.training.distributed import Ranks

IOU_THRESHOLD = 0.5


class DetectionTally:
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
        count = len(scores)
        self._scores[row, :count] = scores.double()
        self._classes[row, :count] = 1 + classes
        # detections are judged one after the other, which is faster on the CPU
        boxes, scores, classes, objects = (tensor.cpu() for tensor in (boxes, scores, classes, objects))
        self._verdicts[row, :count] = match_detections(boxes, scores, classes, objects).to(self._verdicts.device)
        easy = objects[objects[:, 5] == 0, 4].long()
        self._objects += torch.bincount(easy, minlength=len(self._objects)).to(self._objects.device)

    def gather(self, ranks: Ranks) -> None:
        """Add up the arrays of all processes; each array has zeros for the images of other processes."""
        self._scores, self._classes = ranks.sum_counts(self._scores), ranks.sum_counts(self._classes)
        self._verdicts, self._objects = ranks.sum_counts(self._verdicts), ranks.sum_counts(self._objects)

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
        of_class = self._classes == 1 + label
        scores, verdicts = self._scores[of_class].cpu(), self._verdicts[of_class].cpu()
        missed = objects - int((verdicts == PRESENT).sum())
        flags = torch.cat([verdicts, verdicts.new_full((missed,), PRESENT)])
        detected = torch.cat([torch.isfinite(scores), torch.zeros(missed, dtype=torch.bool)])
        return average_precision(torch.cat([scores, scores.new_zeros(missed)]), flags, detected)


def match_detections(boxes: Tensor, scores: Tensor, classes: Tensor, objects: Tensor) -> Tensor:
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
        if best[i] < IOU_THRESHOLD or not torch.isfinite(scores[i]):
            continue
        if objects[which, 5]:
            verdicts[i] = DIFFICULT
        elif which not in taken:
            verdicts[i] = PRESENT
            taken.add(which)
    return verdicts
