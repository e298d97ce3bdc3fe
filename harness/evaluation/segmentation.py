"""Train and score a network for semantic segmentation, which consists of an encoder and a fully convolutional head."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from harness.data.loading.dense_loader import DenseLoader
from harness.data.loading.segmentation_crops import MaskBatch, SegmentationTestTransform, SegmentationTrainTransform
from harness.data.storage.prepared_dataset import Dataset
from harness.data.storage.targets import VOID
from harness.evaluation.metrics.mean_iou import IouTally
from harness.evaluation.seal import Seal
from harness.evaluation.selection import EvaluationResult, selection_metric
from harness.models import norm
from harness.models.pixel_networks import FCN
from harness.models.resnet import ResNet
from harness.specs.segmentation import SegmentationSpec
from harness.training import invariants
from harness.training.batches import SceneFeed
from harness.training.distributed import Ranks
from harness.training.finetune_task import FinetuneTask
from harness.training.schedules import step_decay
from harness.training.step import descend
from harness.training.supervised import descended

SCORE_BATCH = 16


class SegmentationTraining(FinetuneTask[FCN]):
    """Trains a segmentation network on masks.

    Batch norm uses the statistics of the whole update batch in training, and the running statistics for scores.
    """

    name = "segmentation"

    def __init__(self, spec: SegmentationSpec, encoder: ResNet, dataset: Dataset, ranks: Ranks) -> None:
        self.spec, self.ranks, self.total = spec, ranks, spec.steps
        self._dataset, self._device = dataset, ranks.device
        crop = SegmentationTrainTransform(spec.crop, spec.scales, spec.flip, spec.seed)
        self._feed = SceneFeed(dataset, spec.data.train, spec.seed, crop, MaskBatch.stack, ranks)
        torch.manual_seed(spec.seed)
        network = FCN(encoder, dataset.classes)
        network.to(self._device).train()
        norm.set_process_group(network, ranks.group)
        head = nn.ModuleList([network.head, network.classifier])
        super().__init__(spec, self._feed, network, network.encoder, head)
        self.compile_for(ranks.plan.microbatch, spec.crop, spec.crop, spec.precision)
        self._first = invariants.FirstUpdatesCheck(self._feed.expected_images, ranks)
        # of the last update: the loss, the number of pixels that have a class, and how many were classified correctly
        self._last: tuple[Tensor, Tensor, Tensor] | None = None

    def learning_rate(self, step: int) -> float:
        return step_decay(step, self.total, self.spec.learning_rate, self.spec.drops)

    def feed(self, first: int) -> Iterator[MaskBatch]:
        return self._feed.batches(first, self.total)

    def update(self, step: int, batch: MaskBatch) -> None:
        seen = []

        def losses() -> Iterator[Tensor]:
            logits = self.network(self._images(batch))
            seen.append(logits.detach())
            yield pixel_cross_entropy(logits, batch.masks, void=VOID, gather=self.ranks.gather)

        loss = descend(self, self, step, losses(), self.ranks)
        # VOID pixels are not counted, because no predicted class has this value
        named = (seen[0].argmax(1) == batch.masks).sum().double()
        self._last = loss, (batch.masks != VOID).sum().double(), named
        self._first.keep(step, batch.numbers, loss)

    def last_metrics(self) -> dict[str, float]:
        assert self._last is not None, "diagnostics follow an update"
        self._first.look()
        loss, pixels, named = self._last
        numbers = descended(loss, self, self.updates, self.ranks)
        shown, right = (float(self.ranks.average(each)) for each in (pixels, named))
        return {**numbers, "train_pixels": 100 * right / max(shown, 1.0)}

    def results(self) -> dict[str, float]:
        """Return the score on the held-out split."""
        metric = self._dataset.facts.metric
        return {selection_metric(self.spec): self.scores(self.spec.data.select)[metric]}

    def score(self, _seal: Seal) -> EvaluationResult:
        """Return the score on the held-out split; the test split is not opened."""
        return EvaluationResult(self.results(), {})

    @torch.no_grad()
    def scores(self, split: str) -> dict[str, float]:
        """Return the network's metrics on a split, computed from the central square of each image.

        Pixels outside the central square are not scored. Each process works on a part of the images.
        """
        scenes, plan = DenseLoader(self._dataset, split, self.ranks.threads), self.ranks.plan
        tally = IouTally(self._dataset.classes, self._device)
        network = self.network.eval()
        order = np.arange(len(scenes))[plan.rank :: plan.world]
        try:
            for crops in scenes.batches(order, SCORE_BATCH, SegmentationTestTransform(self.spec.crop)):
                batch = MaskBatch.stack(crops, self._device)
                tally.add(network(self._images(batch)), batch.masks)
        finally:
            scenes.close()
            network.train()
        tally.gather(self.ranks)
        return tally.results()

    def _images(self, batch: MaskBatch) -> Tensor:
        """Return the images of a batch, normalised for the network."""
        return batch.normalized_images(self._dataset.mean, self._dataset.std, self.network.classifier.weight.dtype)


def pixel_cross_entropy(logits: Tensor, mask: Tensor, *, void: int, gather: Callable[[Tensor], Tensor]) -> Tensor:
    """Return -1/P sum_p ln softmax(logits_p)[mask_p] over the P pixels that are not `void`.

    The sum contains only the pixels of this process. P is the mean number of pixels per process that are not `void`, so
    the losses of the processes must be averaged.

    Args:
        logits: The logits of each class for each pixel, (B, C, H, W).
        mask: The class of each pixel, (B, H, W).
        void: The mask value of pixels that are ignored.
        gather: A function that concatenates a tensor over the processes.

    """
    total = F.cross_entropy(logits, mask.long(), ignore_index=void, reduction="sum")
    pixels = gather((mask != void).sum()[None].to(total.dtype)).mean()
    return total / pixels.clamp_min(1)
