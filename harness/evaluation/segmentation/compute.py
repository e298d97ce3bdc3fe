"""Train and score a network for semantic segmentation, which consists of an encoder and a fully convolutional head.

The score is the mean intersection over union over all pixels of a split, as the VOC development kit computes it.
"""

from collections.abc import Callable

import torch
from torch import Tensor
from torch.nn import functional as F

from harness.core.errors import DataError
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import VOID
from harness.evaluation.end_to_end import DenseTask, NetworkMethod
from harness.evaluation.segmentation.crops import MaskBatch, SegmentationTestTransform, SegmentationTrainTransform
from harness.evaluation.segmentation.network import FCN
from harness.evaluation.segmentation.spec import SegmentationSpec
from harness.evaluation.selection import selection_metric
from harness.evaluation.work_meter import WorkMeter
from harness.methods.base import Outputs
from harness.models.resnet import ResNet
from harness.training.batches import DenseFeed
from harness.training.distributed import Ranks
from harness.training.schedules import step_decay


class PixelClassification(NetworkMethod[FCN]):
    """Trains a network to predict the class of every pixel that has one."""

    def loss(self, images: Tensor, masks: Tensor) -> tuple[Tensor, Outputs]:
        logits = self.network(images)
        # VOID pixels are never correct, because no predicted class has this value
        counts = {"pixels": (masks != VOID).sum((1, 2)), "correct": (logits.argmax(1) == masks).sum((1, 2))}
        return pixel_cross_entropy(logits, masks, gather=self.gather), counts


class SegmentationTraining(DenseTask[FCN]):
    """Trains a segmentation network on masks.

    Batch norm uses the statistics of the whole batch in training, and the running statistics for scores.
    """

    name = "segmentation"

    def __init__(
        self, spec: SegmentationSpec, encoder: ResNet, dataset: Dataset, ranks: Ranks, meter: WorkMeter | None = None
    ) -> None:
        self.spec = spec
        crop = SegmentationTrainTransform(spec.crop, spec.scales, spec.flip_prob, spec.seed)
        feed = DenseFeed(dataset, spec.data.train, spec.seed, crop, MaskBatch.stack, ranks)
        torch.manual_seed(spec.seed)
        network = FCN(encoder, dataset.classes)
        super().__init__(spec, feed, PixelClassification(network), dataset, ranks, meter)

    def learning_rate(self, step: int) -> float:
        return step_decay(step, self.total, self.spec.learning_rate, self.spec.drops)

    def update(self, step: int, batch: MaskBatch) -> None:
        self.train_on(step, [(self._normalise_images(batch), batch.masks)], batch.numbers)

    def output_metrics(self, outputs: Outputs) -> dict[str, float]:
        pixels = float(self.ranks.average(outputs["pixels"].sum().double()))
        correct = float(self.ranks.average(outputs["correct"].sum().double()))
        return {"train_pixels": 100 * correct / max(pixels, 1.0)}

    def results(self) -> dict[str, float]:
        """Return the score on the validation split."""
        metric = self.dataset.facts.metric
        return {selection_metric(self.spec): self.scores(self.spec.data.select)[metric]}

    @torch.no_grad()
    def scores(self, split: str) -> dict[str, float]:
        """Return the network's metrics on a split, computed from the central square of each image.

        Pixels outside the central square are not scored. Each process works on a part of the images.
        """
        device = self.ranks.device
        tally = IouTally(self.dataset.classes, device)
        for crops in self.scored_batches(split, SegmentationTestTransform(self.spec.crop)):
            batch = MaskBatch.stack(crops, device)
            tally.add(self.network(self._normalise_images(batch)), batch.masks)
        tally.gather(self.ranks)
        return tally.results()

    def _normalise_images(self, batch: MaskBatch) -> Tensor:
        """Return the images of a batch, normalised for the network."""
        return batch.normalized_images(self.dataset.mean, self.dataset.std, self.network.classifier.weight.dtype)


def pixel_cross_entropy(logits: Tensor, mask: Tensor, *, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return -1/P sum_p ln softmax(logits_p)[mask_p] over the P pixels that are not `VOID`.

    The sum contains only the pixels of this process. P is the mean number of pixels per process that are not `VOID`, so
    the losses of the processes must be averaged.

    Args:
        logits: The logits of each class for each pixel, (B, C, H, W).
        mask: The class of each pixel, (B, H, W).
        gather: A function that concatenates a tensor over the processes.

    """
    total = F.cross_entropy(logits, mask.long(), ignore_index=VOID, reduction="sum")
    pixels = gather((mask != VOID).sum()[None].to(total.dtype)).mean()
    return total / pixels.clamp_min(1)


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
