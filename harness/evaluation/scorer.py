"""Score classifiers on all images of a split, using the centre of each image."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import numpy as np
import torch
from torch import Tensor, nn

from harness.core.array_types import Integers
from harness.core.errors import DataError
from harness.data.augmentation import augment
from harness.data.augmentation.random_params import ViewParams, centre_crop_params, largest_square_params
from harness.data.loading.batch import classifier_labels
from harness.data.loading.loader import Loader
from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.frozen_encoder import images_per_batch
from harness.evaluation.metrics import classification
from harness.evaluation.work_meter import WorkMeter
from harness.specs.base import Crop
from harness.training.distributed import Ranks
from harness.training.prefetch import Prefetcher

CROP_PARAMS = {"224/256": centre_crop_params, "largest": largest_square_params}


class Scorer:
    """Scores classifiers on a dataset; each process works on a part of the images."""

    def __init__(self, dataset: Dataset, size: int, ranks: Ranks, meter: WorkMeter | None = None) -> None:
        self._dataset, self._size, self._device = dataset, size, ranks.device
        self._ranks, self._threads = ranks, ranks.threads
        self._meter = meter or WorkMeter()

    def scores(
        self,
        split: str,
        classifiers: int,
        logits: Callable[[Tensor], Tensor],
        apart_from: str | None = None,
    ) -> list[dict[str, float]]:
        """Return a dictionary for each classifier, with its metrics on a split, such as `top1`.

        Args:
            split: The split to score.
            classifiers: Number of classifiers.
            logits: A function that returns the logits of all classifiers, (classifiers, B, C), for a batch of images.
            apart_from: The name of another split, whose images are left out of the score.

        """
        data = self._dataset
        indices = data.positions(split)
        if apart_from is not None:
            indices = np.setdiff1d(indices, data.positions(apart_from))
            if not len(indices):
                raise DataError(f"{data.folder}: every image of {split} is in {apart_from} too; none is left to score")
        tally = classification.new_tally(data.facts.record, classifiers, len(indices), data.classes, self._device)
        self._meter.begin_phase(f"scores on {split}", len(indices))
        for rows, view, labels in self.batches(split, indices):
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
            return (CROP_PARAMS[crop](height, width),)

        def make_batches(loader: Loader) -> Iterator[tuple[Tensor, Tensor, Tensor]]:
            for batch in loader.batches(indices[plan.rank :: plan.world], draw_crop):
                view = augment.make_views(batch.crops[0], batch.view_params[0], data.mean, data.std, self._threads)
                yield rows[batch.offset.start : batch.offset.stop], view, classifier_labels(batch, data.facts.record)

        images = images_per_batch(self._size, self._device)
        with Loader(data.beton_path(split), images, self._size, self._threads, self._device) as loader:
            for batch in Prefetcher(make_batches(loader), self._device):
                yield batch
                self._meter.count_images(plan.world * len(batch[0]))
