"""Define the order of the training images: a long sequence of shuffled epochs, which is cut into batches.

A batch may contain the last images of one epoch and the first images of the next. The number of steps is therefore
epochs * images // batch, as in DeepMind's released code. The image at position p of the sequence belongs to epoch p //
images, and the order within an epoch depends only on the seed and the epoch. Every process can therefore compute which
image is at any position, and runs that are distributed or resumed use the same order.
"""

from functools import lru_cache, partial

import numpy as np

from harness.core.array_types import Integers
from harness.data.augmentation import philox

_SHUFFLE_KEY = 1  # part of the key of the random number generator; views use another value
_CACHED_EPOCHS = 2  # number of epochs whose order is cached; a batch usually contains images of at most two epochs


class ShuffledEpochs:
    """The order in which a training run uses the images of a split."""

    def __init__(self, images: int, seed: int) -> None:
        if images < 1:
            raise ValueError(f"a stream needs at least one image, got {images}")
        self.images = images
        self._order = lru_cache(_CACHED_EPOCHS)(partial(epoch_permutation, images, seed))

    def locate(self, positions: np.ndarray) -> tuple[Integers, Integers]:
        """Return for each position in the sequence the epoch and the index of the image in the split."""
        positions = np.asarray(positions, dtype=np.int64)
        epoch, rank = np.divmod(positions, self.images)
        offset = np.empty_like(positions)
        for number in np.unique(epoch):
            here = epoch == number
            offset[here] = self._order(int(number))[rank[here]]
        return epoch, offset


def epoch_permutation(images: int, seed: int, epoch: int) -> Integers:
    """Return the order of the images in an epoch, by sorting one random number per image.

    numpy's Generator.permutation is not used, because its result may change with the version of numpy.
    """
    block = np.arange((images + 3) // 4, dtype=np.uint64)
    zero = np.uint64(0)
    words = philox.random_words((block, np.full_like(block, epoch), zero, zero), (seed, _SHUFFLE_KEY))
    return np.argsort(words.reshape(-1)[:images], kind="stable")
