"""Test the order in which images are read over all epochs."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.data.loading import sampler
from harness.data.loading.sampler import ShuffledEpochs


@given(images=st.integers(1, 200), seed=st.integers(0, 2**63), epoch=st.integers(0, 1000))
def test_every_epoch_has_every_image_once(images: int, seed: int, epoch: int) -> None:
    epochs, offsets = ShuffledEpochs(images, seed).locate(np.arange(images) + epoch * images)
    assert (epochs == epoch).all()
    assert sorted(offsets) == list(range(images))


def test_positions_can_be_requested_in_any_order() -> None:
    """Check that positions in the training order can be looked up in any order, even if they span several epochs."""
    positions = np.random.default_rng(0).permutation(100)
    epochs, offsets = ShuffledEpochs(30, 1).locate(np.arange(100))
    scattered = ShuffledEpochs(30, 1).locate(positions)
    np.testing.assert_array_equal(scattered[0], epochs[positions])
    np.testing.assert_array_equal(scattered[1], offsets[positions])


def test_the_order_never_changes() -> None:
    """Check that the order of images never changes, since recorded runs depend on it."""
    assert sampler.epoch_permutation(10, 0, 0).tolist() == [2, 9, 7, 0, 6, 8, 5, 4, 3, 1]
    assert sampler.epoch_permutation(10, 7, 299).tolist() == [6, 5, 9, 8, 4, 2, 1, 7, 3, 0]


def test_the_orders_of_two_epochs_are_cached(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that the image order of each epoch is computed only once, even if batches contain images of two epochs."""
    made: list[int] = []
    shuffle = sampler.epoch_permutation
    monkeypatch.setattr(
        sampler, "epoch_permutation", lambda n, seed, epoch: (made.append(epoch), shuffle(n, seed, epoch))[1]
    )
    asked = ShuffledEpochs(10, 0)
    for start in range(0, 40, 4):
        asked.locate(np.arange(start, start + 4))
    assert made == [0, 1, 2, 3]
