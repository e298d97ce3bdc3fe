"""Check that segmentation, detection and depth runs read the right images on any number of ranks, also if resumed."""

from __future__ import annotations

import numpy as np
import pytest
from torch import Tensor

from harness.data.loading.sampler import ShuffledEpochs
from harness.data.preparation.prepare import prepare_dataset
from harness.data.storage.prepared_dataset import Dataset, open_dataset
from harness.training import batches
from harness.training.batch_plan import BatchPlan
from harness.training.batches import DenseFeed
from harness.training.distributed import Ranks

BATCH, TOTAL = 8, 20  # 20 updates of 8 images are more than one epoch of 120 images


@pytest.fixture(scope="module")
def voc2012(tmp_path_factory: pytest.TempPathFactory) -> Dataset:
    directory = tmp_path_factory.mktemp("scenes")
    prepare_dataset("voc2012-stand-in", directory, lambda _: None)
    return open_dataset("voc2012-stand-in", directory)


def seen(dataset: Dataset, plan: BatchPlan, first: int = 0) -> list[list[tuple[int, int]]]:
    """Return the epoch and the index of each image in each update."""

    def make(epoch: int, number: int, _pixels: Tensor, _target: bytes) -> tuple[int, int]:
        return epoch, number

    feed = DenseFeed(dataset, "train", 5, make, lambda images, _device: images, Ranks(plan, threads=2))
    assert feed.images == 120
    found = list(feed.batches(first, TOTAL))
    for step, batch in enumerate(found, start=first):
        assert {number for _, number in batch} <= set(feed.expected_images(step).tolist())
    feed.close()
    return found


def test_every_image_appears_once_per_epoch(voc2012: Dataset) -> None:
    """Check that every image appears once per epoch, in the order that the sampler defines."""
    found = [one for batch in seen(voc2012, BatchPlan(BATCH, BATCH)) for one in batch]
    epochs, places = ShuffledEpochs(120, 5).locate(np.arange(TOTAL * BATCH))
    assert found == list(zip(epochs.tolist(), voc2012.image_numbers("train")[places].tolist(), strict=True))
    assert {number for epoch, number in found if epoch == 0} == set(voc2012.image_numbers("train").tolist())


@pytest.mark.parametrize("statistics", [BATCH, 2, 1])
def test_two_ranks_read_the_images_of_one(voc2012: Dataset, statistics: int) -> None:
    """Check that two ranks together read the same images as a single rank, and each image only once."""
    alone = seen(voc2012, BatchPlan(BATCH, statistics))
    two = [seen(voc2012, BatchPlan(BATCH, statistics, 2, rank)) for rank in range(2)]
    assert [first + second for first, second in zip(*two, strict=True)] == alone


def test_resumptions_and_chunks_do_not_change_the_images(voc2012: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that neither a resumption nor the number of images planned at a time changes the images of an update."""
    whole = seen(voc2012, BatchPlan(BATCH, BATCH))
    assert seen(voc2012, BatchPlan(BATCH, BATCH), first=13) == whole[13:]
    monkeypatch.setattr(batches, "CHUNK_IMAGES", 3 * BATCH)
    assert seen(voc2012, BatchPlan(BATCH, BATCH)) == whole
