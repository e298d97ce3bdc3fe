"""Train and test an object detector: Faster R-CNN, which contains the encoder and is trained on boxes.

The score is AP50, the average precision of detected boxes, as the VOC 2007 development kit computes it.
"""

from enum import IntEnum, unique
from itertools import chain
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor
from torchvision.ops import box_iou

from harness.core.devices import copy_arrays_to_device
from harness.core.errors import DataError
from harness.data.augmentation import augment
from harness.data.loading.dense import draw_uniforms
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import ABSENT, DIFFICULT, PRESENT, decode_boxes
from harness.evaluation.classification import average_precision
from harness.evaluation.detection.faster_rcnn import MAX_DETECTIONS, FasterRCNN
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.end_to_end import DenseTask, NetworkMethod
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult, score_only_candidate
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Outputs
from harness.models.resnet import ResNet
from harness.training.batches import DenseFeed
from harness.training.distributed import Ranks
from harness.training.schedules import step_decay

# torchvision's names of the losses
LOSS_NAMES = ("loss_objectness", "loss_rpn_box_reg", "loss_classifier", "loss_box_reg")
IOU_THRESHOLD = 0.5


@unique
class DrawIndex(IntEnum):
    """Names the random numbers that are drawn for each image; add new members at the end, and never renumber them."""

    EDGE = 0  # the length to which the longest edge of the image is resized
    SAMPLES = 1  # the seed of torch's random numbers, which select anchors and regions for training


class DetectionExample(NamedTuple):
    """A training image (H, W, 3) in uint8, its objects (n, BOX), and the random values drawn for it."""

    number: int
    pixels: Tensor
    objects: Tensor
    edge: int
    seed: int


class BoxDetection(NetworkMethod[FasterRCNN]):
    """Trains Faster R-CNN on one image at a time, with the sum of its four losses."""

    def loss(self, image: Tensor, example: DetectionExample) -> tuple[Tensor, Outputs]:
        torch.manual_seed(example.seed)
        boxes, classes = example.objects[:, :4], example.objects[:, 4]
        by_name = self.network.losses(image, example.edge, boxes, classes)
        losses = torch.stack([by_name[name] for name in LOSS_NAMES])
        return losses.sum(), {"losses": losses[None]}


class DetectionTraining(DenseTask[FasterRCNN]):
    """Trains Faster R-CNN on boxes, and tests it once after the last step.

    The loss of a step is the mean of the losses of its images, which pass through the network one at a time. Batch
    norm keeps the statistics of pretraining. The random numbers of an image depend only on the seed, the epoch and the
    image's number. An image's loss therefore depends neither on the other images in the batch, nor on the number of
    processes. `ranks` must come from Ranks.join(batch, 1), so that images do not share batch statistics. Objects that
    are marked as difficult are used in training, but ignored in the test.
    """

    name = "detection"

    def __init__(
        self, spec: DetectionSpec, encoder: ResNet, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
    ) -> None:
        assert ranks.plan.bn_batch_size == 1, "images must not share batch statistics"
        # images differ in size, and cuDNN would search for the fastest algorithm again for each new size
        torch.backends.cudnn.benchmark = False
        self.spec = spec
        self.device = ranks.device
        feed = DenseFeed(dataset, spec.data.train, spec.seed, self._draw_example, examples_to_device, ranks)
        torch.manual_seed(spec.seed)
        network = FasterRCNN(encoder, dataset.classes, frozen=spec.frozen, anchors=spec.anchors, sampled=spec.samples)
        network.to(torch.get_default_dtype())
        super().__init__(spec, feed, BoxDetection(network), dataset, ranks, meter)
        # With fixed statistics, batch norm does not scale growing activations back. One step that is too large then
        # makes the next gradient larger still, and the loss overflows within a few steps.
        self.state.clip_norm = spec.max_gradient_norm

    def learning_rate(self, step: int) -> float:
        spec = self.spec
        rising = min(1.0, step / spec.warmup_steps) if spec.warmup_steps else 1.0
        return rising * step_decay(step, self.total, spec.learning_rate, spec.drops)

    def update(self, step: int, batch: list[DetectionExample]) -> None:
        numbers = np.array([example.number for example in batch])
        images = copy_arrays_to_device({"images": numbers}, self.device)["images"]
        self.train_on(step, [(self._normalise_image(example.pixels), example) for example in batch], images)

    def output_metrics(self, outputs: Outputs) -> dict[str, float]:
        """Return the four losses of which the loss is the sum."""
        return dict(zip(LOSS_NAMES, self.ranks.average(outputs["losses"].mean(0)).tolist(), strict=True))

    def score(self, seal: Seal) -> EvaluationResult:
        """Open the test split, and return the scores of the network after the last step."""
        return score_only_candidate(self.spec, self._score_test_split, seal, self.ranks)

    def _draw_example(self, epoch: int, number: int, pixels: Tensor, target: bytes) -> DetectionExample:
        drawn = draw_uniforms(self.spec.seed, epoch, number, len(DrawIndex))
        edge = longest_edge(float(drawn[DrawIndex.EDGE]), self.spec.edges)
        seed = int(drawn[DrawIndex.SAMPLES] * 2**53)  # keep all 53 bits of the random number
        return DetectionExample(number, pixels, torch.from_numpy(decode_boxes(target)), edge, seed)

    def _normalise_image(self, pixels: Tensor) -> Tensor:
        """Return the normalised image, (3, H, W)."""
        image = pixels.to(self.device).permute(2, 0, 1).to(torch.get_default_dtype()) / 255
        return augment.normalize(image[None], self.dataset.mean, self.dataset.std)[0]

    def _score_test_split(self) -> dict[str, float]:
        """Return the metrics on the test split; each process works on a part of the images."""
        plan = self.ranks.plan
        split = self.spec.data.test
        tally = DetectionTally(len(self.dataset.positions(split)), MAX_DETECTIONS, self.dataset.classes, self.device)
        batches = self.scored_batches(split, lambda place, _, pixels, target: (place, pixels, target))
        for place, pixels, target in chain.from_iterable(batches):
            detections = self.network.detections(self._normalise_image(pixels), self.spec.test_edge)
            tally.add(plan.rank + place * plan.world, *detections, torch.from_numpy(decode_boxes(target)))
        tally.gather(self.ranks)
        return tally.results()


def examples_to_device(examples: list[DetectionExample], device: torch.device) -> list[DetectionExample]:
    """Copy images and objects to a device; each image is copied separately, because images differ in size."""
    copies = []
    for example in examples:
        arrays = copy_arrays_to_device({"pixels": example.pixels.numpy(), "objects": example.objects.numpy()}, device)
        copies.append(example._replace(pixels=arrays["pixels"], objects=arrays["objects"]))
    return copies


def longest_edge(u: float, edges: tuple[int, int]) -> int:
    """Convert a random number `u` from [0, 1) to a whole number of pixels in the range `edges`, both ends included."""
    low, high = edges
    return low + int(u * (high - low + 1))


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
        self._scores = ranks.sum_counts(self._scores)
        self._classes = ranks.sum_counts(self._classes)
        self._verdicts = ranks.sum_counts(self._verdicts)
        self._objects = ranks.sum_counts(self._objects)

    def results(self) -> dict[str, float]:
        """Return ap50, the average precision at eleven values of recall, averaged over all classes, in percent.

        A class that has no objects is left out, and so is a class whose objects are all marked as difficult.
        """
        objects = self._objects.tolist()
        counted = [label for label, number in enumerate(objects) if number]
        if not counted:
            raise DataError(
                "all objects are marked as difficult, or there are none, so there is no precision to average"
            )
        return {"ap50": sum(self._average_precision(label, objects[label]) for label in counted) / len(counted)}

    def _average_precision(self, label: int, objects: int) -> float:
        """Return the average precision of one class, which has `objects` objects that are not difficult.

        Detections with equal scores are ranked in the order of their images. Objects that were not detected are added
        at the end of the ranking, because they lower the recall.
        """
        of_class = self._classes == 1 + label
        scores = self._scores[of_class].cpu()
        verdicts = self._verdicts[of_class].cpu()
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
