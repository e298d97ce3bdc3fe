"""Provide batches of cached features to a linear probe that does not augment its images."""

from collections.abc import Iterator
from functools import reduce

import numpy as np

from harness.core.devices import copy_arrays_to_device
from harness.evaluation.feature_cache import FeatureCache, LabelledFeatures
from harness.training.batches import BatchFeed, TrainingBatch
from harness.training.distributed import Ranks


class FeatureFeed(BatchFeed[TrainingBatch]):
    """Provides features in place of a view, in the order in which `ViewFeed` provides the images of the split.

    The cache keeps the parts of a split such as `train+valid` apart, so that other evaluations can use them too.
    """

    def __init__(self, cache: FeatureCache, split: str, seed: int, ranks: Ranks) -> None:
        super().__init__(cache.dataset.image_numbers(split), seed, ranks)
        self._cache = cache
        self._parts = split.split("+")
        numbers = np.concatenate([cache.dataset.image_numbers(part) for part in self._parts])
        self._rows = np.argsort(numbers)  # for each image of the split, its row in the concatenated parts

    def batches(self, first: int, total: int) -> Iterator[TrainingBatch]:
        """Read or compute the features, and return an iterator over the batches; every process must call this."""
        self._features = reduce(LabelledFeatures.concatenate, map(self._cache.take, self._parts))
        return super().batches(first, total)

    def close(self) -> None:
        """Do nothing, because this feed has no threads."""

    def _load(self, first: int, total: int) -> Iterator[TrainingBatch]:
        values, labels = self._features.values, self._features.labels
        for _, offsets in self._locate_chunks(first, total):
            chunk = copy_arrays_to_device(
                {"rows": self._rows[offsets], "numbers": self._numbers[offsets]}, self._device
            )
            rows = chunk["rows"].split(self._images_per_update)
            numbers = chunk["numbers"].split(self._images_per_update)
            for batch_rows, images in zip(rows, numbers, strict=True):
                yield TrainingBatch([(values[batch_rows],)], images, labels[batch_rows])
