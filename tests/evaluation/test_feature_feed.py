"""Test the batches of cached features on a GPU; tests/wiring compares whole probes with plain loops on a CPU."""

import pytest
import torch

from harness.data.storage.prepared_dataset import Dataset
from harness.evaluation.feature_cache import FeatureCache
from harness.evaluation.linear.feature_feed import FeatureFeed
from harness.models.resnet import ResNet
from harness.training.batch_plan import BatchPlan
from harness.training.distributed import Ranks
from tests.support.gpu import GPU, forbid_host_waits


@pytest.mark.gpu
def test_a_gpu_gets_the_features_of_its_images_without_waiting(digits: Dataset) -> None:
    ranks = Ranks(BatchPlan(8, 8), None, GPU, 1)
    cache = FeatureCache(None, ResNet("resnet_tiny"), digits, 8, ranks, pytest.fail)
    feed = FeatureFeed(cache, "valid", 0, ranks)
    prefetched = feed.batches(0, 2)
    with forbid_host_waits():
        batches = list(prefetched)

    whole = cache.take("valid")
    numbers = digits.image_numbers("valid")
    assert len(batches) == 2
    for step, batch in enumerate(batches):
        images = feed.expected_images(step)
        rows = numbers.searchsorted(images).tolist()
        ((features,),) = batch.microbatches
        assert batch.images.tolist() == images.tolist()
        assert torch.equal(batch.labels, whole.labels[rows])
        torch.testing.assert_close(features, whole.values[rows])
