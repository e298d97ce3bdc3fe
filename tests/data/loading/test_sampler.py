"""Test the order in which images are read over all epochs."""

from __future__ import annotations

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.data.loading import sampler
from harness.data.loading.sampler import ShuffledEpochs


@given(images=st.integers(1, 200), seed=st.integers(0, 2**63), epoch=st.integers(0, 1000))
def test_every_epoch_has_every_image_once(images: int, seed: int, epoch: int) -> None:
    """Check that every epoch contains every image once."""
    epochs, offsets = ShuffledEpochs(images, seed).locate(np.arange(images) + epoch * images)
    assert (epochs == epoch).all()
    assert sorted(offsets) == list(range(images))


@given(images=st.integers(1, 30), cuts=st.lists(st.integers(0, 150), max_size=8))
def test_positions_give_the_same_images_however_they_are_requested(images: int, cuts: list[int]) -> None:
    """Check that the image at a position of the training order does not depend on how many positions are requested."""
    whole = ShuffledEpochs(images, 3).locate(np.arange(150))
    asked = ShuffledEpochs(images, 3)
    parts = [asked.locate(part) for part in np.split(np.arange(150), sorted(cuts))]
    for number in range(2):
        np.testing.assert_array_equal(whole[number], np.concatenate([part[number] for part in parts]))


def test_positions_can_be_requested_in_any_order() -> None:
    """Check that positions in the training order can be looked up in any order, even if they span several epochs."""
    positions = np.random.default_rng(0).permutation(100)
    epochs, offsets = ShuffledEpochs(30, 1).locate(np.arange(100))
    scattered = ShuffledEpochs(30, 1).locate(positions)
    np.testing.assert_array_equal(scattered[0], epochs[positions])
    np.testing.assert_array_equal(scattered[1], offsets[positions])


def test_orders_differ_between_epochs_and_seeds() -> None:
    """Check that the order of images depends on both the seed and the epoch."""
    orders = {tuple(sampler.epoch_permutation(50, seed, epoch)) for seed in range(3) for epoch in range(3)}
    assert len(orders) == 9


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


def test_an_empty_stream_is_refused() -> None:
    """Check that an empty dataset is refused."""
    with pytest.raises(ValueError, match="at least one image"):
        ShuffledEpochs(0, 0)
