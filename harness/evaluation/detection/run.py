"""Execute an object detection."""

import math

import torch
from torch import Tensor, nn

from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import decode_boxes
from harness.evaluation.detection.compute import DetectionTally, DetectionTraining
from harness.evaluation.detection.faster_rcnn import ROI_POOL_SIDE, FasterRCNN
from harness.evaluation.detection.spec import DetectionSpec
from harness.evaluation.running import Run
from harness.evaluation.selection import EvaluationResult
from harness.evaluation.trivial_baseline import MEAN_IMAGES, read_examples
from harness.models.pass_cost import count_multiply_adds, count_parameters
from harness.models.resnet import ResNet
from harness.specs.costs import DenseNetworkCost

VOC_CLASSES = 20  # without the background; other numbers hardly change the cost


def execute(run: Run, spec: DetectionSpec) -> EvaluationResult:
    """Train a detector and test it."""
    task = DetectionTraining(spec, run.load_resnet(), run.dataset, run.ranks, run.expect_scoring(spec.data.test))
    run.train(task)
    return task.score(run.seal)


def score_trivial_baseline(spec: DetectionSpec, dataset: Dataset, split: str, threads: int) -> dict[str, float]:
    """Return AP50 on a split if every class is detected in the mean training box, relative to the image's size."""

    def read_objects(_place: int, _number: int, pixels: Tensor, target: bytes) -> tuple[Tensor, Tensor]:
        height, width = pixels.shape[:2]
        return torch.from_numpy(decode_boxes(target)), torch.tensor([width, height] * 2, dtype=torch.float64)

    training = read_examples(dataset, spec.data.train, read_objects, threads, MEAN_IMAGES)
    mean_box = torch.cat([objects[:, :4] / size for objects, size in training]).mean(0)
    examples = list(read_examples(dataset, split, read_objects, threads))
    classes = dataset.classes
    tally = DetectionTally(len(examples), classes, classes, mean_box.device)
    for row, (objects, size) in enumerate(examples):
        tally.add(row, (mean_box * size).expand(classes, 4), torch.ones(classes), torch.arange(classes), objects)
    return tally.results()


def count_network(encoder: ResNet, height: int, width: int) -> DenseNetworkCost:
    """Return the cost of a detector for a whole image, which it pads to a multiple of the stride, and for a region."""
    detector = FasterRCNN(encoder, VOC_CLASSES)
    padded = [math.ceil(side / encoder.stride) * encoder.stride for side in (height, width)]
    channels = encoder.get_parameter(f"{encoder.stages[-1]}.0.conv1.weight").shape[1]
    return DenseNetworkCost(
        parameters=count_parameters(detector),
        multiply_adds={f"{height}x{width}": count_multiply_adds(_WholeImagePass(detector), (1, 3, *padded))},
        region=count_multiply_adds(_RegionPass(detector), (1, channels, ROI_POOL_SIDE, ROI_POOL_SIDE)),
    )


class _WholeImagePass(nn.Module):
    """The part of a detector that processes the whole image, before any region."""

    def __init__(self, detector: FasterRCNN) -> None:
        super().__init__()
        self.detector = detector

    def forward(self, x: Tensor) -> object:
        encoder = self.detector.encoder
        return self.detector.proposals.head([encoder.maps(x, encoder.stages[:-1])])


class _RegionPass(_WholeImagePass):
    """The part of a detector that processes the features of one region."""

    def forward(self, x: Tensor) -> object:
        return self.detector.regions.box_predictor(self.detector.regions.box_head(x))
