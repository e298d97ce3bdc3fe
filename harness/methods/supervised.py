"""Supervised training of a classifier on one view of each image: the baseline of the paper, and its fine-tuning."""

import math

from torch import Tensor, nn
from torch.nn import functional as F

from harness.methods.base import Method, Outputs
from harness.models.heads import Classifier


class Supervised(Method):
    """Trains a network that returns logits; labels are a class for each image, or a flag for each image and class."""

    uses_labels = True

    def __init__(self, network: nn.Module, classes: int, label_smoothing: float = 0.0) -> None:
        super().__init__()
        self.network = network
        self.classes = classes
        self.label_smoothing = label_smoothing

    def loss(self, view: Tensor, labels: Tensor) -> tuple[Tensor, Outputs]:
        outputs: Outputs = {}
        if isinstance(self.network, Classifier):  # run the encoder separately to log its output
            (representations,) = self.run_network(self.network.encoder, view)
            (logits,) = self.run_network(self.network.classifier, representations)
            outputs["representations"] = representations
        else:
            (logits,) = self.run_network(self.network, view)
        if labels.ndim == 1:
            loss = smoothed_cross_entropy(logits, labels, self.label_smoothing)
        else:
            loss = multilabel_bce(logits, labels)
        return loss, outputs | {"correct": is_top1_correct(logits, labels)}

    def loss_range(self) -> tuple[float, float]:
        return smoothed_label_entropy(self.classes, self.label_smoothing), math.inf


def is_top1_correct(logits: Tensor, labels: Tensor) -> Tensor:
    """Return, for each image, whether the class with the highest logit is correct."""
    best = logits.argmax(1)
    if labels.ndim == 1:
        return best == labels
    return labels.gather(1, best[:, None])[:, 0] > 0


def smoothed_cross_entropy(logits: Tensor, labels: Tensor, smoothing: float) -> Tensor:
    """Return the cross-entropy -1/B sum_i sum_c q_ic ln p_ic with p = softmax(logits) and smoothed labels q.

    q spreads the weight `smoothing` evenly over all classes, and gives the rest to the label. The sum over i contains
    only the images of this process, so the losses of the processes must be averaged.
    """
    return F.cross_entropy(logits, labels, label_smoothing=smoothing)


def multilabel_bce(logits: Tensor, flags: Tensor) -> Tensor:
    """Return the binary cross-entropy 1/B sum_i sum_c ln(1 + exp(-y_ic x_ic)) of the logits x.

    The flag y_ic is 1 if image i contains class c, and -1 if not. A flag of 0 is ignored; it means that all objects of
    the class in the image are marked as difficult to recognise.

    The sum over i contains only the images of this process, so the losses of the processes must be averaged.
    """
    counted = (flags != 0).to(logits.dtype)
    present = (flags > 0).to(logits.dtype)
    return F.binary_cross_entropy_with_logits(logits, present, counted, reduction="sum") / len(logits)


def smoothed_label_entropy(classes: int, smoothing: float) -> float:
    """Return the entropy of a smoothed label, which is the lowest value that `smoothed_cross_entropy` can have."""
    if smoothing == 0:
        return 0.0
    other = smoothing / classes
    label = 1 - smoothing + other
    return -(label * math.log(label) + (classes - 1) * other * math.log(other))
